//! The socket of a link. One thread polls it together with a [`Wakeup`], through which the link's owner wakes the thread.
//! The owner can also take the socket, and poll it itself.

use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use idem_link::{LinkError, Progress, Refusal};
use idem_protocol::repl::{self, Message};
use idem_protocol::{Address, Lsn};
use idem_transport::{Dialer, Stream};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::log_stream::Socket;
use crate::platform::Wakeup;

/// The minimum free space for one read.
const READ_BYTES: usize = 256 << 10;

const UNDECIDED: u8 = 0;
const NOT_COUNTED: u8 = 1;
const COUNTED: u8 = 2;

/// Connects a link's thread with its owner. Clones share the state, and no method blocks.
#[derive(Clone, Debug)]
pub struct LinkHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    position: AtomicU64,
    read_index: AtomicU64,
    lacks_space: AtomicBool,
    /// One of the three verdicts above.
    is_counted: AtomicU8,
    stopped: AtomicBool,
    /// The event is signalled. This saves a system call per commit while the thread is busy.
    woken: AtomicBool,
    event: Wakeup,
}

impl LinkHandle {
    /// Creates a handle at lsn 0. Fails if the process has no free file descriptor.
    pub fn new() -> io::Result<LinkHandle> {
        Ok(LinkHandle(Arc::new(Shared {
            position: AtomicU64::new(0),
            read_index: AtomicU64::new(0),
            lacks_space: AtomicBool::new(false),
            is_counted: AtomicU8::new(UNDECIDED),
            stopped: AtomicBool::new(false),
            woken: AtomicBool::new(false),
            event: Wakeup::new()?,
        })))
    }

    /// Raises the position. A primary passes the lsn that it may send up to. A replica passes its synced lsn.
    pub fn advance(&self, lsn: Lsn) {
        if self.0.position.fetch_max(lsn.get(), SeqCst) < lsn.get() {
            self.wake();
        }
    }

    /// Makes the sender of a cluster's primary send the heartbeat of `read_index`.
    pub fn send_read_index(&self, read_index: u64) {
        if self.0.read_index.fetch_max(read_index, SeqCst) < read_index {
            self.wake();
        }
    }

    /// The lsn and the read index up to which the owner lets a sender send.
    pub(crate) fn send_limit(&self) -> Progress {
        Progress {
            read_index: self.0.read_index.load(SeqCst),
            lsn: self.position(),
        }
    }

    /// Makes a replica tell its primary whether its disk is nearly full, before its next ack.
    pub fn report_space(&self, lacks_space: bool) {
        self.0.lacks_space.store(lacks_space, SeqCst);
    }

    pub(crate) fn lacks_space(&self) -> bool {
        self.0.lacks_space.load(SeqCst)
    }

    /// Makes a primary tell its replica whether it counts.
    pub fn tell_counted(&self, is_counted: bool) {
        let verdict = if is_counted { COUNTED } else { NOT_COUNTED };
        self.0.is_counted.store(verdict, SeqCst);
        self.wake();
    }

    pub(crate) fn is_counted(&self) -> Option<bool> {
        let verdict = self.0.is_counted.load(SeqCst);
        (verdict != UNDECIDED).then_some(verdict == COUNTED)
    }

    /// Ends the link with [`LinkError::Stopped`].
    pub fn stop(&self) {
        self.0.stopped.store(true, SeqCst);
        self.wake();
    }

    /// Whether [`LinkHandle::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.0.stopped.load(SeqCst)
    }

    pub(crate) fn position(&self) -> Lsn {
        Lsn::new(self.0.position.load(SeqCst))
    }

    fn wake(&self) {
        if !self.0.woken.swap(true, SeqCst) {
            self.0.event.signal();
        }
    }

    /// The thread must read the position after this call, or it could miss an update.
    fn reset(&self) {
        self.0.event.clear();
        self.0.woken.store(false, SeqCst);
    }
}

/// Whether [`Link::wait`] reads. A link that cannot use input leaves it in the socket, which slows the other node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    Read,
    Leave,
}

/// A non-blocking socket with its two buffers.
pub struct Link {
    /// Input may have arrived. An owner that polls the socket itself sets this.
    pub is_readable: bool,
    stream: Stream,
    pub(crate) handle: LinkHandle,
    input: Vec<u8>,
    consumed: usize,
    output: Vec<u8>,
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl Socket for Link {
    fn queue(&mut self, message: &Message<'_>) {
        Link::queue(self, message);
    }

    fn flush(&mut self) -> io::Result<bool> {
        Link::flush(self)
    }
}

impl Link {
    /// `input` holds bytes that were already read from `stream`.
    pub(crate) fn new(stream: Stream, input: Vec<u8>, handle: LinkHandle) -> io::Result<Link> {
        stream.socket().set_nonblocking(true)?;
        stream.socket().set_nodelay(true)?;
        Ok(Link {
            is_readable: false,
            stream,
            handle,
            input,
            consumed: 0,
            output: Vec::new(),
        })
    }

    /// Connects and logs in. `timeout` limits the wait for each reply.
    pub(crate) fn connect(
        address: &Address,
        dialer: &Dialer,
        timeout: Duration,
        handle: LinkHandle,
    ) -> Result<Link, LinkError> {
        match dialer.open_link(address, timeout, &|| handle.is_stopped()) {
            _ if handle.is_stopped() => Err(LinkError::Stopped),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Err(LinkError::Refused(error.to_string()))
            }
            opened => Ok(Link::new(opened?, Vec::new(), handle)?),
        }
    }

    pub(crate) fn input(&self) -> &[u8] {
        &self.input[self.consumed..]
    }

    pub(crate) fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }

    /// Takes the next message if it is complete.
    pub(crate) fn next_message(&mut self) -> Result<Option<Message<'_>>, LinkError> {
        let Some((message, length)) = repl::decode(&self.input[self.consumed..])? else {
            return Ok(None);
        };
        self.consumed += length;
        Ok(Some(message))
    }

    pub(crate) fn queue(&mut self, message: &Message<'_>) {
        repl::encode(message, &mut self.output);
    }

    pub(crate) fn queue_raw(&mut self, bytes: &[u8]) {
        self.output.extend_from_slice(bytes);
    }

    /// Writes as much as the socket accepts. Returns true if no output is left.
    pub(crate) fn flush(&mut self) -> io::Result<bool> {
        // A TLS stream takes only a part of a large message, even if the socket has room.
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if must_wait(&error) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(self.output.is_empty())
    }

    /// Sends the reason for closing the link, if the socket accepts it without waiting.
    pub(crate) fn refuse(&mut self, code: Refusal, text: String, primary_address: String) {
        self.queue(&Message::Refuse {
            code: code as u8,
            text,
            primary_address,
        });
        let _ = self.flush();
    }

    /// Tells the other node the `error` that ends the link, and returns it.
    pub(crate) fn fail(&mut self, error: LinkError) -> LinkError {
        self.refuse(Refusal::Other, error.to_string(), String::new());
        error
    }

    /// Waits for wanted input, for room for pending output, for the owner, or for `timeout`. Returns true if
    /// input arrived.
    pub(crate) fn wait(&mut self, input: Input, timeout: Duration) -> Result<bool, LinkError> {
        let wants_input = input == Input::Read;
        // The poll cannot see input that TLS has already decrypted.
        let is_buffered = wants_input && self.stream.has_buffered_input();
        let timeout = if is_buffered { Duration::ZERO } else { timeout };
        let mut interest = PollFlags::empty();
        interest.set(PollFlags::IN, wants_input);
        interest.set(PollFlags::OUT, !self.output.is_empty());
        let mut polled = [
            PollFd::new(&self.stream, interest),
            PollFd::new(&self.handle.0.event, PollFlags::IN),
        ];
        match poll(&mut polled, Timespec::try_from(timeout).ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(io::Error::from(errno).into()),
        }
        let [socket, event] = polled.map(|entry| entry.revents());
        if !event.is_empty() {
            self.handle.reset();
        }
        if self.handle.is_stopped() {
            return Err(LinkError::Stopped);
        }
        // A read also reports an error or the end of the connection.
        let has_input_or_error = !(socket - PollFlags::OUT).is_empty();
        if is_buffered || has_input_or_error {
            return Ok(self.read()?);
        }
        Ok(false)
    }

    /// Whether output waits for room in the socket.
    pub fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// Reads without a wait, if the link is readable. Returns true if input arrived.
    pub(crate) fn read_ready(&mut self) -> io::Result<bool> {
        let before = self.input().len();
        while self.is_readable && self.input().len() - before < READ_BYTES {
            match self.read() {
                // The caller first handles the input. The next read fails again.
                Err(_) if self.input().len() > before => break,
                result => self.is_readable = result?,
            }
        }
        Ok(self.input().len() > before)
    }

    fn read(&mut self) -> io::Result<bool> {
        self.input.drain(..std::mem::take(&mut self.consumed));
        self.input.reserve(READ_BYTES);
        match self.stream.read_spare(&mut self.input) {
            Ok(0) => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the other node closed the connection",
            )),
            Ok(_) => Ok(true),
            Err(error) if must_wait(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn must_wait(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use idem_protocol::Lsn;

    use super::{Input, Link, LinkHandle};

    /// Without this wake-up, a write on an idle link would wait for the next heartbeat.
    #[test]
    fn each_new_position_and_read_index_ends_a_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let handle = LinkHandle::new().unwrap();
        let mut link = Link::new(socket.into(), Vec::new(), handle.clone()).unwrap();
        let (woken, wake_ups) = channel();
        std::thread::spawn(move || {
            while link.wait(Input::Read, Duration::from_secs(3600)).is_ok() && woken.send(()).is_ok() {}
        });
        for number in 1..=3 {
            handle.advance(Lsn::ZERO.plus(number));
            wake_ups.recv_timeout(Duration::from_secs(20)).unwrap();
            handle.send_read_index(number);
            wake_ups.recv_timeout(Duration::from_secs(20)).unwrap();
        }
        handle.stop();
    }
}
