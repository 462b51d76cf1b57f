//! The part of a connection that its task shares with the core.
//!
//! The core wakes a client or marks it for disconnection. Only the connection's own task touches the socket.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use idem_engine::Session;
use idem_replica::Progress;

use super::login::Login;
use super::redirects::Redirects;
use super::waits::{Slots, Wait};
use crate::pubsub::Subscriber;

/// A client that reads none of its pending output for this long is dropped.
pub const STUCK_AFTER: Duration = Duration::from_secs(60);

/// A client above `client-output-buffer-limit` that reads nothing for this long is dropped.
pub const FULL_AFTER: Duration = Duration::from_secs(10);

/// A client whose command stays incomplete for this long is dropped.
pub const PARTIAL_AFTER: Duration = Duration::from_secs(60);

/// The reason why the server closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// The client read nothing for [`FULL_AFTER`] while its replies exceeded `client-output-buffer-limit`.
    OutputFull,
    /// `client-buffers-total` was exceeded, and this client used the most memory.
    BuffersTotal,
    /// The client read nothing for [`STUCK_AFTER`].
    Stuck,
    /// A command stayed unfinished for [`PARTIAL_AFTER`].
    Partial,
    /// Idle for longer than `timeout`.
    Idle,
    /// The client sent an HTTP request.
    Http,
    /// The members of the cluster, or the replicas, did not confirm a reply before the failover timeout or a change of the role.
    NotCommitted,
    /// The client's library looks for the new primary only after its connection has closed.
    PrimaryLost,
    /// The client keeps getting `MOVED` or `READONLY`.
    Redirected,
    /// The client did not log in within ten seconds, or has been a guest for that long.
    NoLogin,
    /// The client had not logged in, or was a guest, when a new connection arrived at `maxclients`.
    Displaced,
    /// The client's user was deleted, was switched off, or lost a subscribed channel.
    Revoked,
    /// `CLIENT KILL`.
    Killed,
    /// The client did not read its last replies before the shutdown deadline.
    Stopping,
}

impl fmt::Display for DropReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            DropReason::OutputFull => {
                "unsent replies exceed client-output-buffer-limit, and the client read nothing for 10 seconds; \
                 shorten its pipeline or raise the limit"
            }
            DropReason::BuffersTotal => "client-buffers-total exceeded; this client used the most memory",
            DropReason::Stuck => "no replies were read for 60 seconds",
            DropReason::Partial => "a command stayed unfinished for 60 seconds",
            DropReason::Idle => "idle for longer than timeout",
            DropReason::Http => "received an HTTP request (POST or Host:), possibly a cross-protocol attack",
            DropReason::NotCommitted => {
                "the other nodes did not confirm a reply; the command's outcome is unknown"
            }
            DropReason::PrimaryLost => "the primary has changed or cannot commit; the client must reconnect",
            DropReason::Redirected => {
                "it got only MOVED or READONLY for 3 seconds; its next connection may reach the right node"
            }
            DropReason::NoLogin => "no login within 10 seconds, or 10 seconds above maxclients",
            DropReason::Displaced => "maxclients is reached, and this client had not logged in, or was above that limit",
            DropReason::Revoked => "the client's user was deleted, was switched off, or lost a subscribed channel",
            DropReason::Killed => "killed by CLIENT KILL",
            DropReason::Stopping => "the last replies were not read before the shutdown deadline",
        })
    }
}

/// The outcome of a command that replies later, such as SAVE or FAILOVER: `OK`, or the text after `ERR`.
pub type BackgroundResult = Result<(), String>;

/// The socket details that `CLIENT LIST` shows.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint {
    /// The remote address.
    pub address: SocketAddr,
    /// The local address, if the operating system reports it.
    pub local: Option<SocketAddr>,
    /// The file descriptor, or -1 without a socket.
    pub descriptor: i32,
}

impl From<SocketAddr> for Endpoint {
    /// A client without a socket.
    fn from(address: SocketAddr) -> Self {
        Endpoint {
            address,
            local: None,
            descriptor: -1,
        }
    }
}

/// A client's name, settings and subscriptions. The state of data commands is in [`Session`].
#[derive(Debug, Default)]
pub struct ClientState {
    /// `CLIENT SETNAME`; empty if unset.
    pub name: String,
    /// `CLIENT SETINFO LIB-NAME`.
    pub library_name: String,
    /// `CLIENT SETINFO LIB-VER`.
    pub library_version: String,
    /// The full name of the last command. `None` before the first command and after an unknown one.
    pub last_command: Option<&'static str>,
    /// `READONLY`: the replica of a shard answers reads instead of redirecting them.
    pub reads_from_replica: bool,
    /// The replies that sent the client to another node.
    pub(crate) redirects: Redirects,
    /// The client's subscriptions.
    pub subscriber: Subscriber,
}

/// The shared part of one connection.
pub struct Client {
    /// Unique within the process.
    pub id: u64,
    /// The remote address.
    pub address: SocketAddr,
    pub(crate) local: Option<SocketAddr>,
    pub(crate) descriptor: i32,
    pub(crate) accepted: Instant,
    /// The engine's state for this client. It is mutably borrowed while one of the client's commands runs.
    pub session: RefCell<Session>,
    /// The state that server commands use.
    pub state: RefCell<ClientState>,
    /// The client's user.
    pub login: Login,
    waker: RefCell<Option<Waker>>,
    woken: Cell<bool>,
    dropped: Cell<Option<DropReason>>,
    background_result: RefCell<Option<Result<(), String>>>,
    depends_on: Cell<Progress>,
    pub(super) slots: Slots,
    /// The blocked command's place in the order of arrival. A retried command keeps it.
    pub(super) ticket: Cell<u64>,
    /// The client was chosen to be dropped for `client-buffers-total`.
    pub(super) evicted: Cell<bool>,
    /// Allocated bytes of the input and output buffers.
    pub(super) input_bytes: Cell<usize>,
    pub(super) output_bytes: Cell<usize>,
    /// Unprocessed and unsent bytes, as of the last time slice.
    query_bytes: Cell<usize>,
    unsent_bytes: Cell<usize>,
    /// Input arrived since the last timeout check.
    has_new_input: Cell<bool>,
    /// The last timeout check that saw new input.
    last_input: Cell<Instant>,
    partial_since: Cell<Option<Instant>>,
    stuck_since: Cell<Option<Instant>>,
    /// A client with unsent replies or a blocked command is not idle.
    has_output: Cell<bool>,
}

impl Client {
    /// A connection that has just been accepted.
    pub fn new(id: u64, endpoint: Endpoint, now: Instant) -> Client {
        Client {
            id,
            address: endpoint.address,
            local: endpoint.local,
            descriptor: endpoint.descriptor,
            accepted: now,
            session: RefCell::default(),
            state: RefCell::default(),
            login: Login::default(),
            waker: RefCell::new(None),
            woken: Cell::new(false),
            dropped: Cell::new(None),
            background_result: RefCell::new(None),
            depends_on: Cell::default(),
            slots: Slots::default(),
            ticket: Cell::new(0),
            evicted: Cell::new(false),
            input_bytes: Cell::new(0),
            output_bytes: Cell::new(0),
            query_bytes: Cell::new(0),
            unsent_bytes: Cell::new(0),
            has_new_input: Cell::new(false),
            last_input: Cell::new(now),
            partial_since: Cell::new(None),
            stuck_since: Cell::new(None),
            has_output: Cell::new(false),
        }
    }

    /// Wakes the connection's task.
    pub fn wake(&self) {
        if !self.woken.replace(true)
            && let Some(waker) = self.waker.borrow_mut().take()
        {
            waker.wake();
        }
    }

    /// Ready if [`Client::wake`] was called since the last poll.
    #[inline]
    pub fn poll_woken(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.woken.replace(false) {
            return Poll::Ready(());
        }
        let mut waker = self.waker.borrow_mut();
        match waker.as_mut() {
            Some(waker) => waker.clone_from(context.waker()),
            None => *waker = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// Marks the client for disconnection. The first reason wins.
    pub fn disconnect(&self, reason: DropReason) {
        if self.dropped.get().is_none() {
            self.dropped.set(Some(reason));
        }
        self.wake();
    }

    /// The reason, if the client is marked for disconnection.
    pub fn dropped(&self) -> Option<DropReason> {
        self.dropped.get()
    }

    pub(super) fn set_background_result(&self, result: Result<(), String>) {
        *self.background_result.borrow_mut() = Some(result);
        self.wake();
    }

    /// Takes the result that ends [`Wait::Background`]. An error includes its code.
    pub fn take_background_result(&self) -> Option<Result<(), String>> {
        self.background_result.borrow_mut().take()
    }

    /// Whether the client is on this wait list.
    #[inline]
    pub fn waits_for(&self, wait: Wait) -> bool {
        self.slots.contains(wait)
    }

    /// Whether INFO counts the client as blocked.
    pub fn is_blocked(&self) -> bool {
        Wait::BLOCKING.iter().any(|wait| self.waits_for(*wait))
    }

    /// The highest lsn and read index that any reply has depended on.
    pub fn depends_on(&self) -> Progress {
        self.depends_on.get()
    }

    /// Records the value of [`Client::depends_on`].
    pub fn note_depends_on(&self, position: Progress) {
        self.depends_on.set(position);
    }

    /// Whether the socket refuses released replies.
    pub fn is_stuck(&self) -> bool {
        self.stuck_since.get().is_some()
    }

    /// The allocated bytes of the input and the output buffer.
    pub fn buffers(&self) -> (usize, usize) {
        (self.input_bytes.get(), self.output_bytes.get())
    }

    /// The values of [`Client::note_sizes`].
    pub fn sizes(&self) -> (usize, usize) {
        (self.query_bytes.get(), self.unsent_bytes.get())
    }

    /// Records the buffer sizes and returns the previous total.
    pub(super) fn set_buffers(&self, input_bytes: usize, output_bytes: usize) -> usize {
        self.input_bytes.replace(input_bytes) + self.output_bytes.replace(output_bytes)
    }

    /// Records the unprocessed and unsent bytes for `CLIENT LIST`.
    pub fn note_sizes(&self, query_bytes: usize, unsent_bytes: usize) {
        self.query_bytes.set(query_bytes);
        self.unsent_bytes.set(unsent_bytes);
    }

    /// Whole seconds since the last input.
    pub fn idle_seconds(&self) -> u64 {
        if self.has_new_input.get() {
            0
        } else {
            self.last_input.get().elapsed().as_secs()
        }
    }

    /// Checks the timeouts. An `idle_after` of zero disables the idle timeout. As in Redis, subscribers are never idle.
    pub fn overdue(&self, now: Instant, idle_after: Duration) -> Option<DropReason> {
        if self.has_new_input.replace(false) {
            self.last_input.set(now);
        }
        let over = |since: Instant, limit: Duration| now.saturating_duration_since(since) > limit;
        if self.login.is_overdue(now) {
            Some(DropReason::NoLogin)
        } else if self
            .stuck_since
            .get()
            .is_some_and(|since| over(since, STUCK_AFTER))
        {
            Some(DropReason::Stuck)
        } else if self
            .partial_since
            .get()
            .is_some_and(|since| over(since, PARTIAL_AFTER))
        {
            Some(DropReason::Partial)
        } else if !idle_after.is_zero()
            && !self.has_output.get()
            && over(self.last_input.get(), idle_after)
            && !self.is_subscribed()
        {
            Some(DropReason::Idle)
        } else {
            None
        }
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        !self.state.borrow().subscriber.is_empty()
    }

    /// Records that input arrived. The next timeout check adds the timestamp, which saves a clock read per command.
    pub fn note_input(&self) {
        self.has_new_input.set(true);
    }

    /// Records whether the query buffer holds an incomplete command.
    pub fn note_partial(&self, partial: bool) {
        note_since(&self.partial_since, partial);
    }

    /// Records whether the socket refuses released replies.
    pub fn note_stuck(&self, stuck: bool) {
        note_since(&self.stuck_since, stuck);
    }

    /// Records whether the client has unsent replies or a blocked command.
    pub fn note_output(&self, has_output: bool) {
        self.has_output.set(has_output);
    }
}

/// Tracks since when a condition has been true.
fn note_since(cell: &Cell<Option<Instant>>, holds: bool) {
    match (holds, cell.get()) {
        (true, None) => cell.set(Some(Instant::now())),
        (false, Some(_)) => cell.set(None),
        (true, Some(_)) | (false, None) => {}
    }
}
