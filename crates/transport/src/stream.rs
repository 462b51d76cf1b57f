//! The stream of a thread.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::certificates::Tls;
use crate::session::Session;

/// A TCP connection with or without TLS. It blocks if its socket does.
#[derive(Debug)]
pub struct Stream {
    pub(crate) socket: TcpStream,
    pub(crate) session: Option<Box<Session>>,
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Stream {
        Stream {
            socket,
            session: None,
        }
    }
}

impl Stream {
    /// With `tls`, runs a client's handshake on a blocking socket. The server's certificate must name `host`.
    ///
    /// # Errors
    /// The handshake fails or exceeds `timeout`. In TLS 1.3, only the first read reports a rejected client certificate.
    pub fn connect(
        mut socket: TcpStream,
        tls: Option<&Tls>,
        host: &str,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let Some(tls) = tls else {
            return Ok(socket.into());
        };
        let (mut session, began) = (tls.client_session(host)?, Instant::now());
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        while let Err(error) = session.handshake(&mut socket) {
            if error.kind() != ErrorKind::WouldBlock {
                return Err(error);
            }
            let Some(left) = timeout.checked_sub(began.elapsed()) else {
                return Err(io::Error::new(ErrorKind::TimedOut, "the TLS handshake timed out"));
            };
            let interest = if session.wants_write() {
                PollFlags::OUT
            } else {
                PollFlags::IN
            };
            match poll(
                &mut [PollFd::new(&socket, interest)],
                Timespec::try_from(left).ok().as_ref(),
            ) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        socket.set_nonblocking(false)?;
        Ok(Stream {
            socket,
            session: Some(session),
        })
    }

    /// The socket, for its options and addresses.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether a read succeeds without the socket. The caller must check this before it polls for input.
    pub fn has_buffered_input(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(|session| session.has_buffered_input())
    }

    /// Like [`Read::read`], into the spare capacity of `buffer`.
    pub fn read_spare(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let room = buffer.capacity() - buffer.len();
        match &mut self.session {
            None => Ok(rustix::io::read(&self.socket, spare_capacity(buffer))?),
            Some(session) => session.read(&mut self.socket, room, |bytes| buffer.extend_from_slice(bytes)),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &mut self.session else {
            return self.socket.read(buffer);
        };
        let mut filled = 0;
        session.read(&mut self.socket, buffer.len(), |bytes| {
            buffer[filled..][..bytes.len()].copy_from_slice(bytes);
            filled += bytes.len();
        })
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.session {
            None => self.socket.write(bytes),
            Some(session) => session.write(&mut self.socket, bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
