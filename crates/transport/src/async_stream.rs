//! The stream of a tokio task.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::certificates::Tls;
use crate::handshake_thread;
use crate::session::Session;
use crate::stream::Stream;

/// The largest TLS record. A session can hold one that is incomplete.
const RECORD_BYTES_MAX: usize = 18 << 10;

/// A TCP connection with or without TLS, or a connection on a Unix socket.
#[derive(Debug)]
pub struct AsyncStream(Kind);

#[derive(Debug)]
enum Kind {
    Tcp(TcpStream),
    Tls(TcpStream, Box<Session>),
    Unix(UnixStream),
}

impl From<TcpStream> for AsyncStream {
    fn from(socket: TcpStream) -> AsyncStream {
        AsyncStream(Kind::Tcp(socket))
    }
}

impl From<UnixStream> for AsyncStream {
    fn from(socket: UnixStream) -> AsyncStream {
        AsyncStream(Kind::Unix(socket))
    }
}

impl AsyncStream {
    fn new(socket: TcpStream, session: Option<Box<Session>>) -> AsyncStream {
        match session {
            Some(session) => AsyncStream(Kind::Tls(socket, session)),
            None => socket.into(),
        }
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
        let Kind::Tls(mut socket, mut session) = self.0 else {
            return (self, Ok(()));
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
        (AsyncStream(Kind::Tls(socket, session)), result)
    }

    /// Completes the TLS handshake, if any. The call has no timeout, and can be cancelled and repeated.
    pub async fn handshake(&mut self) -> io::Result<()> {
        let Kind::Tls(socket, session) = &mut self.0 else {
            return Ok(());
        };
        poll_fn(|context| to_poll(session.handshake(&mut Polled(socket, context)))).await
    }

    /// Registers `stream` with the current runtime.
    pub fn from_std(stream: Stream) -> io::Result<AsyncStream> {
        stream.socket.set_nonblocking(true)?;
        Ok(AsyncStream::new(
            TcpStream::from_std(stream.socket)?,
            stream.session,
        ))
    }

    /// Detaches the stream from the runtime. It stays non-blocking. Fails for a Unix socket.
    pub fn into_std(self) -> io::Result<Stream> {
        match self.0 {
            Kind::Tcp(socket) => Ok(socket.into_std()?.into()),
            Kind::Tls(socket, session) => Ok(Stream {
                socket: socket.into_std()?,
                session: Some(session),
            }),
            Kind::Unix(_) => Err(io::Error::other("a link cannot use a Unix socket")),
        }
    }

    /// The TCP socket, for its options and addresses.
    pub fn tcp(&self) -> Option<&TcpStream> {
        match &self.0 {
            Kind::Tcp(socket) | Kind::Tls(socket, _) => Some(socket),
            Kind::Unix(_) => None,
        }
    }

    /// Whether the stream is encrypted.
    pub fn is_tls(&self) -> bool {
        matches!(self.0, Kind::Tls(..))
    }

    /// The bytes in the TLS session's queues, without an incomplete record.
    pub fn buffered_bytes(&self) -> usize {
        match &self.0 {
            Kind::Tls(_, session) => session.plaintext_bytes + session.unreported_bytes,
            Kind::Tcp(_) | Kind::Unix(_) => 0,
        }
    }

    /// The bytes that have arrived and are not read yet. With TLS, this is an upper bound.
    pub fn arrived_bytes(&self) -> io::Result<usize> {
        let queued = usize::try_from(rustix::io::ioctl_fionread(self)?).map_err(io::Error::other)?;
        Ok(match &self.0 {
            Kind::Tls(_, session) if queued == 0 => session.plaintext_bytes,
            Kind::Tls(_, session) => session.plaintext_bytes + RECORD_BYTES_MAX + queued,
            Kind::Tcp(_) | Kind::Unix(_) => queued,
        })
    }

    /// Ready when a read may make progress.
    pub fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Kind::Tls(_, session) if session.has_buffered_input() => Poll::Ready(Ok(())),
            Kind::Tcp(socket) | Kind::Tls(socket, _) => socket.poll_read_ready(context),
            Kind::Unix(socket) => socket.poll_read_ready(context),
        }
    }

    /// Ready when a write may make progress.
    pub fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Kind::Tcp(socket) | Kind::Tls(socket, _) => socket.poll_write_ready(context),
            Kind::Unix(socket) => socket.poll_write_ready(context),
        }
    }

    /// Writes without waiting, if the runtime considers the socket writable.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            Kind::Tcp(socket) => socket.try_write(bytes),
            Kind::Tls(socket, session) => socket.try_io(tokio::io::Interest::WRITABLE, || {
                session.write(&mut Direct(socket.as_fd()), bytes)
            }),
            Kind::Unix(socket) => socket.try_write(bytes),
        }
    }

    /// Writes without waiting, even if the runtime considers the socket full.
    pub fn force_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            Kind::Tls(socket, session) => session.write(&mut Direct(socket.as_fd()), bytes),
            Kind::Tcp(_) | Kind::Unix(_) => Direct(self.as_fd()).write(bytes),
        }
    }

    /// Ends the TLS session, if any, and returns the bare socket. Sends `close_notify` if the socket has room for it.
    pub fn end_tls(self) -> AsyncStream {
        let Kind::Tls(socket, mut session) = self.0 else {
            return self;
        };
        let _ = session.close(&mut Direct(socket.as_fd()));
        socket.into()
    }
}

impl AsFd for AsyncStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.0 {
            Kind::Tcp(socket) | Kind::Tls(socket, _) => socket.as_fd(),
            Kind::Unix(socket) => socket.as_fd(),
        }
    }
}

impl AsyncRead for AsyncStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Kind::Tcp(socket) => Pin::new(socket).poll_read(context, buffer),
            Kind::Tls(socket, session) => {
                let socket = &mut Polled(socket, context);
                to_poll(session.read(socket, buffer.remaining(), |bytes| buffer.put_slice(bytes)))
                    .map_ok(drop)
            }
            Kind::Unix(socket) => Pin::new(socket).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for AsyncStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Kind::Tcp(socket) => Pin::new(socket).poll_write(context, bytes),
            Kind::Tls(socket, session) => to_poll(session.write(&mut Polled(socket, context), bytes)),
            Kind::Unix(socket) => Pin::new(socket).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Kind::Tcp(socket) => Pin::new(socket).poll_shutdown(context),
            Kind::Tls(socket, session) => {
                ready!(to_poll(session.close(&mut Polled(socket, context))))?;
                Pin::new(socket).poll_shutdown(context)
            }
            Kind::Unix(socket) => Pin::new(socket).poll_shutdown(context),
        }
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
