//! The task that serves one connection.
//!
//! ```text
//!   loop: execute the complete commands in the query buffer
//!         send the replies that the barrier has released
//!         wait until the socket is ready or the core wakes the task
//! ```
//!
//! # Invariants
//!
//! * Only `socket` writes to a socket, and only bytes that the [`OutputBuffer`] has released.
//! * The core is never borrowed across an await.
//! * A connection never waits for another client's socket. A slow reader only delays its own commands.
//! * A command that cannot run yet stays in the query buffer and is retried. SAVE has run, and only its reply
//!   is due. Later commands wait behind both kinds.

mod actions;
mod backpressure;
mod closing;
mod execute;
mod limits;
mod listener;
mod query_buffer;
mod read_ahead;
mod read_indexes;
mod socket;
mod time_slice;
mod tls;

use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use idem_protocol::resp::decode::Decoder;
use idem_replica::Progress;
use tokio::io::AsyncReadExt;
use tokio::time::timeout_at;

use self::backpressure::Backpressure;
use self::limits::ClientLimits;
pub(crate) use self::listener::{Listener, accept};
use self::query_buffer::QueryBuffer;
use self::read_ahead::ReadAhead;
use self::read_indexes::ReadIndexes;
use self::time_slice::TimeSlice;
use crate::clients::{Client, DropReason, OutputBuffer, Socket, Wait};
use crate::core::Shared;

/// Maximum decoder memory retained between commands. A command with a million arguments needs much more.
const DECODER_BYTES_MAX: usize = 16 << 10;

/// The reason why command execution stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stopped {
    /// No complete command is left in the buffer.
    NeedsInput,
    /// The client is on a wait list, and its next command waits.
    Blocked,
    /// The client must read some replies first.
    Backpressure,
    /// The time slice is used up.
    Yield,
    /// QUIT, a protocol error or a limit closes the connection.
    Closing,
}

/// The event that ended a wait.
enum Ready {
    Woken,
    Readable,
    Writable,
}

struct Connection {
    shared: Rc<Shared>,
    socket: Socket,
    client: Rc<Client>,
    limits: ClientLimits,
    decoder: Decoder,
    input: QueryBuffer,
    /// Decoding resumes when the query buffer has this many bytes.
    input_needed: usize,
    /// Exists from a wait for the disk until all received commands have run.
    read_ahead: Option<Box<ReadAhead>>,
    output: OutputBuffer,
    backpressure: Backpressure,
    stopped: Stopped,
    slice: TimeSlice,
    read_indexes: ReadIndexes,
    /// `IDEMREPL` has ended the commands. A sender thread gets the socket.
    becomes_link: bool,
    /// The wait of the current command.
    blocked: Option<Wait>,
    /// The socket stays open until the process exits.
    has_sent_shutdown: bool,
    /// The client has closed its sending side.
    eof: bool,
    /// During shutdown: the unread bytes that had arrived before shutdown began.
    arrived: Option<usize>,
    /// Discard remaining input before closing, so that the client can read the last reply.
    lingers: bool,
    /// The client may still be writing a command that exceeds a size limit.
    is_oversized: bool,
}

/// Serves one connection until it ends.
async fn serve(shared: Rc<Shared>, socket: Socket, client: Rc<Client>) {
    let options = Rc::clone(shared.core.borrow().state.config.options());
    let limits = ClientLimits::new(options, client.login.is_required());
    let mut connection = Connection {
        shared,
        socket,
        client,
        limits,
        decoder: Decoder::new(),
        input: QueryBuffer::default(),
        input_needed: 1,
        read_ahead: None,
        output: OutputBuffer::default(),
        backpressure: Backpressure::default(),
        stopped: Stopped::NeedsInput,
        slice: TimeSlice::default(),
        read_indexes: ReadIndexes::default(),
        becomes_link: false,
        blocked: None,
        has_sent_shutdown: false,
        eof: false,
        arrived: None,
        lingers: false,
        is_oversized: false,
    };
    let (id, address) = (connection.client.id, connection.client.address);
    tracing::debug!(id, %address, "client connected");
    match connection.run().await {
        Ok(None) if connection.is_oversized || connection.delays_shutdown() => {
            connection.socket = connection.socket.end_tls();
            // The socket closes next, so errors do not matter.
            let _ = Box::pin(connection.discard_until_quiet()).await;
        }
        Ok(None) => tracing::debug!(id, %address, "client closed"),
        Ok(Some(reason)) => {
            let mut core = connection.shared.core.borrow_mut();
            if reason == DropReason::OutputFull {
                core.state.stats.count_output_limit();
            }
            core.state.client_log.dropped(&connection.client, reason);
        }
        Err(error) => tracing::debug!(id, %address, "client lost: {error}"),
    }
    {
        let mut core = connection.shared.core.borrow_mut();
        core.node
            .discard_transaction(&mut connection.client.session.borrow_mut());
        core.state.clients.remove(&connection.client);
    }
    if connection.becomes_link
        && connection.output.is_empty()
        && let Some(user) = connection.client.login.user()
    {
        let input = connection.input.bytes().to_vec();
        let shared = &connection.shared;
        if let Ok(stream) = connection.socket.stream.into_std() {
            shared
                .core
                .borrow_mut()
                .serving()
                .accept_link(stream, input, user.name());
        }
        // The next tick lets the link send.
        shared.wake_core();
        return;
    }
    connection.shared.wake_core();
    if connection.has_sent_shutdown {
        // As with Redis, `redis-cli SHUTDOWN` returns when the process exits. A script can then use the directory.
        return std::mem::forget(connection.socket);
    }
    let Connection {
        shared,
        socket,
        lingers,
        input,
        decoder,
        read_ahead,
        output,
        ..
    } = connection;
    // Free the buffers before lingering, because they no longer count toward the limit.
    drop((input, decoder, read_ahead, output));
    let socket = socket.end_tls();
    if shared.is_stopping() {
        socket::end_replies(&socket.stream);
    }
    if lingers && let Some(socket) = shared.permits.linger(socket) {
        // A lingering socket does not count toward `maxclients`. Without a permit, it closes immediately.
        socket::linger(socket).await;
    }
}

impl Connection {
    /// Runs until the connection ends. Returns the reason if the server dropped the client.
    async fn run(&mut self) -> io::Result<Option<DropReason>> {
        loop {
            if let Some(reason) = self.client.dropped() {
                return Ok(Some(reason));
            }
            if self.over_buffer_limit() {
                self.yield_now().await;
                continue;
            }
            self.limits.refresh(
                self.shared.core.borrow().state.config.options(),
                &self.client.login,
                self.input_needed <= 1,
            );
            if self.has_input_in_flight() {
                self.read_in_flight().await?;
            }
            self.execute();
            self.advance_read_ahead();
            // If a command caused a disconnect, earlier replies are not sent either.
            if let Some(reason) = self.client.dropped() {
                return Ok(Some(reason));
            }
            self.send()?;
            if let Some(reason) = self.limit_reached() {
                return Ok(Some(reason));
            }
            match self.stopped {
                Stopped::Yield => {
                    self.yield_now().await;
                    continue;
                }
                Stopped::Backpressure if self.has_room() => continue,
                Stopped::NeedsInput | Stopped::Closing if self.ends() && self.output.is_empty() => {
                    return Box::pin(self.finish_transmitting()).await;
                }
                // The client left during a pause, so its blocked command is discarded.
                Stopped::Blocked
                    if self.blocked.is_some_and(Wait::is_unbounded)
                        && self.has_left()
                        && self.output.is_empty() =>
                {
                    return Ok(None);
                }
                // Shutdown has more input to read, and no event would wake this task for it.
                _ if self.has_input_in_flight() => continue,
                _ => {}
            }
            if self.slice.has_read_enough() {
                self.yield_now().await;
            }
            let deadlines = [self.backpressure.deadline(), self.hang_up_deadline()];
            let ready = match deadlines.into_iter().flatten().min() {
                None => self.ready().await,
                // The box keeps the timer out of the memory of every other connection.
                Some(at) => Box::pin(timeout_at(at.into(), self.ready()))
                    .await
                    .unwrap_or(Ok(Ready::Woken)),
            };
            match ready? {
                Ready::Readable if self.discards_input() => self.discard().await?,
                Ready::Readable if !self.over_buffer_limit() => self.read().await?,
                Ready::Readable | Ready::Writable | Ready::Woken => {}
            }
        }
    }

    /// Whether this connection must yield until evicted clients have freed their buffers.
    fn over_buffer_limit(&self) -> bool {
        self.shared.core.borrow().state.clients.are_over_limit()
    }

    /// Whether the output buffer has room for the next reply.
    fn has_room(&self) -> bool {
        let (unsent, query) = (self.output.unsent_bytes(), self.input.bytes().len());
        self.backpressure.has_room(unsent, query, &self.limits)
    }

    /// Yields to the other ready tasks and starts a new time slice.
    async fn yield_now(&mut self) {
        self.slice.begin();
        tokio::task::yield_now().await;
    }

    /// Tells the core what the unreleased replies wait for, so that it can drop the client if that never comes.
    fn note_depends_on(&self) {
        self.client.note_depends_on(Progress {
            lsn: self.output.depends_on(),
            read_index: self.read_indexes.newest(),
        });
    }

    /// Sends the replies that the barrier has released.
    fn send(&mut self) -> io::Result<()> {
        if !self.output.is_empty() {
            let mut core = self.shared.core.borrow_mut();
            self.output.release(core.node.barrier());
            if let Some(lsn) = self.output.waits_for() {
                core.state.clients.wait_for_barrier(&self.client, lsn);
            }
        }
        if !self.read_indexes.is_empty() {
            let state = &mut self.shared.core.borrow_mut().state;
            self.read_indexes
                .release(state.role.confirmed_read_index(), &mut self.output);
            if !self.read_indexes.is_empty() {
                state.clients.waits.add(Wait::ReadIndex, &self.client, 0);
            }
        }
        self.note_depends_on();
        let sent = self
            .backpressure
            .send(&mut self.socket.stream, &mut self.output, &self.limits)?;
        if sent > 0 {
            self.client.note_stuck(false);
            self.shared.core.borrow_mut().state.stats.count_traffic(0, sent);
        }
        self.client.note_stuck(!self.output.sendable().is_empty());
        self.client
            .note_output(!self.output.is_empty() || self.blocked.is_some());
        Ok(())
    }

    /// Records the buffer sizes and checks the output limit.
    fn limit_reached(&mut self) -> Option<DropReason> {
        if self.input.bytes().is_empty() && self.decoder.held_bytes() > DECODER_BYTES_MAX {
            // The decoder frees the last command's memory only on its next step.
            self.decoder.step(&[], &self.limits.decoder);
        }
        let other_bytes = self.client.session.borrow().memory_bytes()
            + self.client.state.borrow().subscriber.memory_bytes()
            + self.read_ahead.as_ref().map_or(0, |ahead| ahead.memory_bytes())
            + self.socket.stream.buffered_bytes();
        self.client
            .note_sizes(self.input.bytes().len(), self.output.unsent_bytes());
        let input_bytes = self.input.memory_bytes() + self.decoder.held_bytes() + other_bytes;
        self.record_buffers(input_bytes, self.output.memory_bytes());
        self.backpressure
            .has_timed_out()
            .then_some(DropReason::OutputFull)
    }

    fn record_buffers(&self, input_bytes: usize, output_bytes: usize) {
        if self.client.buffers() == (input_bytes, output_bytes) {
            return;
        }
        self.shared
            .core
            .borrow_mut()
            .state
            .clients
            .set_buffers(&self.client, input_bytes, output_bytes);
    }

    /// Waits until the socket is ready or the core wakes this task.
    async fn ready(&mut self) -> io::Result<Ready> {
        // When the server stops reading, TCP flow control slows the client down.
        let may_read = !self.eof && !self.shared.is_stopping();
        let reads_ahead = may_read && self.input.bytes().len() < self.limits.query_bytes;
        let reads = match self.stopped {
            _ if self.discards_input() => true,
            Stopped::NeedsInput => may_read,
            // The client may be unable to read before it has written its whole pipeline.
            Stopped::Backpressure => reads_ahead,
            Stopped::Blocked if self.may_wait_forever() => reads_ahead,
            // Further commands can start their disk reads.
            Stopped::Blocked if self.blocked == Some(Wait::Load) => {
                reads_ahead && self.input.bytes().len() < read_ahead::INPUT_BYTES_MAX
            }
            Stopped::Blocked | Stopped::Yield | Stopped::Closing => false,
        };
        let writes = !self.output.sendable().is_empty();
        poll_fn(|context| {
            if self.client.poll_woken(context).is_ready() {
                return Poll::Ready(Ok(Ready::Woken));
            }
            if reads && let Poll::Ready(result) = self.socket.stream.poll_read_ready(context) {
                return Poll::Ready(result.map(|()| Ready::Readable));
            }
            if writes && let Poll::Ready(result) = self.socket.stream.poll_write_ready(context) {
                return Poll::Ready(result.map(|()| Ready::Writable));
            }
            // Waiting ends the time slice.
            self.slice.begin();
            Poll::Pending
        })
        .await
    }

    /// Reads once without waiting.
    ///
    /// `read_buf` clears the readiness flag after a short read. `try_read_buf` would need another system call to find
    /// the socket empty: one in three for a request-reply client.
    async fn read(&mut self) -> io::Result<()> {
        let missing = self.input_needed.saturating_sub(self.input.bytes().len());
        let count = {
            let mut room = self.input.room(missing);
            let mut reading = pin!(self.socket.stream.read_buf(&mut room));
            poll_fn(|context| match reading.as_mut().poll(context) {
                Poll::Ready(count) => Poll::Ready(count),
                Poll::Pending => Poll::Ready(Err(io::ErrorKind::WouldBlock.into())),
            })
            .await
        };
        if let Ok(count) = count {
            self.input.note_read(count);
        }
        match count {
            Ok(0) => self.eof = true,
            Ok(count) => {
                self.slice.note_read(count);
                self.client.note_input();
                self.shared.core.borrow_mut().state.stats.count_traffic(count, 0);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
