//! The stream of a tokio task.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::certificates::Tls;
use crate::handshake_thread;
use crate::session::Session;
use crate::stream::Stream;

/// The largest TLS record. A session can hold one that is incomplete.
const RECORD_BYTES_MAX: usize = 18 << 10;

/// A TCP connection with or without TLS.
#[derive(Debug)]
pub struct AsyncStream {
    socket: TcpStream,
    session: Option<Box<Session>>,
}

impl From<TcpStream> for AsyncStream {
    fn from(socket: TcpStream) -> AsyncStream {
        AsyncStream::new(socket, None)
    }
}

impl AsyncStream {
    fn new(socket: TcpStream, session: Option<Box<Session>>) -> AsyncStream {
        AsyncStream { socket, session }
    }

    /// Wraps an accepted socket. [`AsyncStream::handshake`] must follow. Fails if `tls` has no certificate.
    pub fn accept(socket: TcpStream, tls: Option<&Tls>) -> io::Result<AsyncStream> {
        Ok(AsyncStream::new(
            socket,
            tls.map(|tls| tls.server_session(false)).transpose()?,
        ))
    }

    /// Like [`AsyncStream::accept`], but a TLS client always needs a certificate.
    pub fn accept_peer(socket: TcpStream, tls: Option<&Tls>) -> io::Result<AsyncStream> {
        let session = tls.map(|tls| tls.server_session(true)).transpose()?;
        Ok(AsyncStream::new(socket, session))
    }

    /// Like [`AsyncStream::handshake`], but another thread does the computation. After an error, the stream can only
    /// be closed.
    pub async fn handshake_elsewhere(self) -> (AsyncStream, io::Result<()>) {
        let mut socket = self.socket;
        let Some(mut session) = self.session else {
            return (socket.into(), Ok(()));
        };
        let result = loop {
            match poll_fn(|context| to_poll(session.exchange_handshake(&mut Polled(&mut socket, context))))
                .await
            {
                Ok(true) => {}
                ended => break ended.map(drop),
            }
            let processed;
            (processed, session) = match handshake_thread::run(move || (session.process(), session)).await {
                Ok(returned) => returned,
                Err(error) => return (socket.into(), Err(error)),
            };
            if let Err(error) = session.check(processed, &mut Direct(socket.as_fd())) {
                break Err(error);
            }
        };
        (AsyncStream::new(socket, Some(session)), result)
    }

    /// Completes the TLS handshake, if any. The call has no timeout, and can be cancelled and repeated.
    pub async fn handshake(&mut self) -> io::Result<()> {
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        poll_fn(|context| to_poll(session.handshake(&mut Polled(&mut self.socket, context)))).await
    }

    /// Registers `stream` with the current runtime.
    pub fn from_std(stream: Stream) -> io::Result<AsyncStream> {
        stream.socket.set_nonblocking(true)?;
        Ok(AsyncStream::new(
            TcpStream::from_std(stream.socket)?,
            stream.session,
        ))
    }

    /// Detaches the stream from the runtime. It stays non-blocking.
    pub fn into_std(self) -> io::Result<Stream> {
        Ok(Stream {
            socket: self.socket.into_std()?,
            session: self.session,
        })
    }

    /// The TCP socket, for its options and addresses.
    pub fn tcp(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether the stream is encrypted.
    pub fn is_tls(&self) -> bool {
        self.session.is_some()
    }

    /// The bytes in the TLS session's queues, without an incomplete record.
    pub fn buffered_bytes(&self) -> usize {
        match &self.session {
            Some(session) => session.plaintext_bytes + session.unreported_bytes,
            None => 0,
        }
    }

    /// The bytes that have arrived and are not read yet. With TLS, this is an upper bound.
    pub fn arrived_bytes(&self) -> io::Result<usize> {
        let queued = usize::try_from(rustix::io::ioctl_fionread(self)?).map_err(io::Error::other)?;
        Ok(match &self.session {
            Some(session) if queued == 0 => session.plaintext_bytes,
            Some(session) => session.plaintext_bytes + RECORD_BYTES_MAX + queued,
            None => queued,
        })
    }

    /// Ready when a read may make progress.
    pub fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.session {
            Some(session) if session.has_buffered_input() => Poll::Ready(Ok(())),
            _ => self.socket.poll_read_ready(context),
        }
    }

    /// Ready when a write may make progress.
    pub fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_write_ready(context)
    }

    /// Writes without waiting, if the runtime considers the socket writable.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let AsyncStream { socket, session } = self;
        match session {
            Some(session) => socket.try_io(tokio::io::Interest::WRITABLE, || {
                session.write(&mut Direct(socket.as_fd()), bytes)
            }),
            None => socket.try_write(bytes),
        }
    }

    /// Writes without waiting, even if the runtime considers the socket full.
    pub fn force_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut socket = Direct(self.socket.as_fd());
        match &mut self.session {
            Some(session) => session.write(&mut socket, bytes),
            None => socket.write(bytes),
        }
    }

    /// Ends the TLS session, if any, and returns the bare socket. Sends `close_notify` if the socket has room for it.
    pub fn end_tls(self) -> AsyncStream {
        if let Some(mut session) = self.session {
            let _ = session.close(&mut Direct(self.socket.as_fd()));
        }
        self.socket.into()
    }
}

impl AsFd for AsyncStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AsyncRead for AsyncStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let AsyncStream { socket, session } = self.get_mut();
        match session {
            Some(session) => {
                let socket = &mut Polled(socket, context);
                to_poll(session.read(socket, buffer.remaining(), |bytes| buffer.put_slice(bytes)))
                    .map_ok(drop)
            }
            None => Pin::new(socket).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for AsyncStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let AsyncStream { socket, session } = self.get_mut();
        match session {
            Some(session) => to_poll(session.write(&mut Polled(socket, context), bytes)),
            None => Pin::new(socket).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let AsyncStream { socket, session } = self.get_mut();
        if let Some(session) = session {
            ready!(to_poll(session.close(&mut Polled(socket, context))))?;
        }
        Pin::new(socket).poll_shutdown(context)
    }
}

/// A socket that returns `WouldBlock` after it has registered the task's waker.
struct Polled<'a, 'b>(&'a mut TcpStream, &'a mut Context<'b>);

impl Read for Polled<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        from_poll(Pin::new(&mut *self.0).poll_read(self.1, &mut buffer))?;
        Ok(buffer.filled().len())
    }
}

impl Write for Polled<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        from_poll(Pin::new(&mut *self.0).poll_write(self.1, bytes))
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        from_poll(Pin::new(&mut *self.0).poll_write_vectored(self.1, slices))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn from_poll<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

fn to_poll<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

/// Writes to a socket without asking a runtime whether it is writable.
struct Direct<'a>(BorrowedFd<'a>);

impl Write for Direct<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::io::write(self.0, bytes)?)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(rustix::io::writev(self.0, slices)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
