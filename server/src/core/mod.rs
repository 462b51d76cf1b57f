//! The core of a shard: the node, its log, and all other state of the shard's thread.
//!
//! ```text
//!            connections (local tasks)                      core loop (one local task)
//!   bytes ─▶ borrow core ─▶ execute ─▶ batch                 select one Event ─▶ Core::handle
//!            release core, send released replies             group open, wal thread free ─▶ gather ─▶ submit
//!                       ▲                                                 │                          │
//!                       └────────────── wake ◀── barrier moved ◀──────────┘          wal thread: write, sync
//! ```
//!
//! # Invariants
//!
//! * One thread owns the core. [`Shard::core`] is never borrowed across an await.
//! * Only the [`Node`] appends records, and it applies them in the same call.
//! * The core never writes to a socket. A connection sends a reply once [`Node::barrier`] reaches its lsn.
//!
//! There are no locks or globals, so a process could run a second [`Shard`] on another thread.

pub mod commit;
mod configure;
pub mod core_loop;
mod deliver;
pub mod events;
pub mod log;
pub mod space;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_engine::Node;
use idem_wal::batch::Batch;
use idem_wal::housekeeping::Housekeeping;
use idem_wal::storage::DiskStorage;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

use self::commit::Commit;
pub(crate) use self::configure::limit_memory;
pub use self::core_loop::CoreLoop;
use self::events::{Event, SWEEP_EVERY, TICK_EVERY};
use self::log::ServerLog;
use self::space::Space;
use crate::acl::Acl;
use crate::clients::Client;
use crate::clients::Clients;
use crate::os::clock::Clock;
use crate::commands::{Context, ServerState};
use crate::config::{Configuration, Options, SharedOptions};
use crate::clients::permits::ConnectionLimits;
use crate::clients::descriptors::client_bounds;
use crate::os::logging::{ClientLog, Levels};
use crate::snapshot::Snapshots;
use crate::stats::{Stats, Traffic};
use crate::stats::stopwatch::tick_length;

/// The mutable state of a shard.
pub struct Core {
    /// The keyspace and the barrier.
    pub node: Node,
    /// Pub/Sub, pause and monitoring.
    pub state: ServerState,
    /// The appending side of the log.
    pub log: ServerLog,
    /// The server's clock.
    pub clock: Clock,
    /// The handle to the wal thread.
    pub commit: Commit,
    /// The thread for spare segments, snapshot files and retention.
    pub housekeeping: Housekeeping,
    /// The data directory.
    pub storage: DiskStorage,
    /// The connected clients.
    pub clients: Clients,
    /// The snapshot schedule.
    pub snapshots: Snapshots,
    /// Statistics for INFO.
    pub stats: Stats,
    /// Rate limits for log lines that clients cause.
    pub client_log: ClientLog,
    /// The channel from background threads to the core loop.
    pub events: UnboundedSender<Event>,
    /// The current options.
    pub config: Configuration,
    /// The options as of the last [`Core::configure`]. They lag behind `config` only until a command has committed.
    applied_options: Rc<Options>,
    /// The handle that changes the log level.
    pub levels: Levels,
    /// Shutdown has begun, so no ticks or snapshots start.
    pub stopping: bool,
    tick_at: Instant,
    sweep_at: Instant,
    /// The resolution of the kernel's coarse clock.
    pub tick_length: Duration,
    pause_ends: Option<Instant>,
    /// The time at which shutdown drops the remaining clients.
    shutdown_deadline: Option<Instant>,
    log_size_wanted: bool,
}

/// The arguments of [`Core::new`].
pub struct Parts {
    /// The recovered and opened node.
    pub node: Node,
    /// An empty batch at the end of the log.
    pub batch: Batch,
    /// The server's clock.
    pub clock: Clock,
    /// The handle to the running wal thread.
    pub commit: Commit,
    /// The running housekeeping thread.
    pub housekeeping: Housekeeping,
    /// The data directory.
    pub storage: DiskStorage,
    /// Statistics for INFO.
    pub stats: Stats,
    /// The snapshot schedule.
    pub snapshots: Snapshots,
    /// The channel from background threads to the core loop.
    pub events: UnboundedSender<Event>,
    /// The users.
    pub acl: Acl,
    /// The startup options.
    pub config: Configuration,
    /// The handle that changes the log level.
    pub levels: Levels,
}

impl Core {
    /// A core that is ready to serve.
    pub fn new(parts: Parts) -> Core {
        let now = Instant::now();
        Core {
            node: parts.node,
            state: ServerState::new(parts.config.options(), parts.acl),
            applied_options: Rc::clone(parts.config.options()),
            log: ServerLog {
                batch: parts.batch,
                space: Space::default(),
                closed: Vec::new(),
                members_lack_space: false,
            },
            clock: parts.clock,
            commit: parts.commit,
            housekeeping: parts.housekeeping,
            storage: parts.storage,
            clients: Clients::new(parts.config.options().client_buffers_total),
            snapshots: parts.snapshots,
            stats: parts.stats,
            client_log: ClientLog::default(),
            events: parts.events,
            config: parts.config,
            levels: parts.levels,
            stopping: false,
            tick_at: now + TICK_EVERY,
            sweep_at: now + SWEEP_EVERY,
            tick_length: tick_length(),
            pause_ends: None,
            shutdown_deadline: None,
            log_size_wanted: true,
        }
    }

    /// Borrows the parts that one command of `client` needs.
    pub fn split<'a>(&'a mut self, client: &'a Client) -> (Context<'a>, &'a mut Node, &'a mut ServerLog) {
        let context = Context {
            client,
            state: &mut self.state,
            config: &mut self.config,
            clients: &mut self.clients,
            stats: &self.stats,
            snapshots: &self.snapshots,
            clock: &self.clock,
        };
        (context, &mut self.node, &mut self.log)
    }

    /// Whether a group is waiting and the wal thread can accept it.
    pub fn can_submit(&self) -> bool {
        self.commit.is_free() && self.log.has_group()
    }

    /// Submits the waiting groups and wakes the clients that wait for the log.
    pub fn submit(&mut self) {
        if self.commit.submit(&mut self.log, Instant::now()) {
            self.clients.log_moved();
        }
    }

    /// The time of the next [`Event::Timer`].
    pub fn next_deadline(&self, now: Instant) -> Instant {
        let tick = (!self.stopping).then_some(self.tick_at);
        let cluster = self
            .state
            .replication
            .cluster
            .as_ref()
            .map(|cluster| cluster.tick_at);
        // Overdue work waits for another event. Using its deadline would make the loop spin.
        let later = [
            self.commit.deadline(),
            self.log.space.retry_at(),
            self.shutdown_deadline,
            self.pause_ends,
        ];
        let later = later.into_iter().flatten().filter(|at| *at > now);
        tick.into_iter()
            .chain(cluster)
            .chain(later)
            .fold(self.sweep_at, Instant::min)
    }

    fn tick_is_due(&self) -> bool {
        !self.stopping && self.tick_at <= Instant::now()
    }

    /// Schedules a timer for the end of the current pause.
    pub fn start_pause_timer(&mut self) {
        let left = self.state.pause.until().map(|until| {
            let ms = until.get().saturating_sub(self.clock.now().get());
            // Add a millisecond, because the clock rounds down.
            Duration::from_millis(ms.saturating_add(1))
        });
        self.pause_ends = left.and_then(|left| Instant::now().checked_add(left));
    }

    /// Ends the pause and wakes the paused clients in arrival order.
    pub fn resume(&mut self) {
        self.state.pause.end();
        self.pause_ends = None;
        self.clients.resume();
    }

    /// Schedules a timer for the shutdown deadline.
    pub fn set_shutdown_deadline(&mut self, until: Instant) {
        self.shutdown_deadline = Some(until);
    }

    /// Measures the log directory on a blocking thread if its size may have changed.
    fn measure_log(&mut self) {
        if !std::mem::take(&mut self.log_size_wanted) {
            return;
        }
        let (storage, events) = (self.storage.clone(), self.events.clone());
        // On an error, INFO keeps the previous values.
        tokio::task::spawn_blocking(move || {
            if let Ok((segments, bytes)) = crate::stats::log_size(&storage) {
                let _ = events.send(Event::LogSize { segments, bytes });
            }
        });
    }
}

/// The state that the tasks of one shard share.
pub struct Shard {
    /// Never borrowed across an await.
    pub core: RefCell<Core>,
    /// The current options, readable without borrowing the core.
    pub options: SharedOptions,
    /// Permits for client sockets.
    pub connection_limits: ConnectionLimits,
    /// Network byte counters.
    pub traffic: Rc<Traffic>,
    /// [`Event::Work`] for the core loop.
    pub wake_core: Notify,
    /// Wakes [`Shard::wake_subscribers`].
    pub published: Notify,
    /// Stops the listener.
    pub stop: Notify,
    stopping: Cell<bool>,
}

impl Shard {
    /// Wraps `core` for sharing between tasks.
    pub fn new(core: Core) -> Rc<Shard> {
        let options = core.config.shared();
        Rc::new(Shard {
            traffic: Rc::clone(&core.stats.traffic),
            core: RefCell::new(core),
            connection_limits: ConnectionLimits::new(client_bounds(&options.get())),
            options,
            wake_core: Notify::new(),
            published: Notify::new(),
            stop: Notify::new(),
            stopping: Cell::new(false),
        })
    }

    /// The task that wakes subscribers in batches. Other clients run between two batches.
    pub async fn wake_subscribers(self: Rc<Shard>) {
        loop {
            self.published.notified().await;
            while self.core.borrow_mut().clients.wake_subscribers() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Whether shutdown has begun.
    pub fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    /// Begins shutdown. The listener stops. Connections answer the commands that have arrived, then close.
    pub fn begin_stop(&self) {
        self.stopping.set(true);
        self.stop.notify_one();
        let mut core = self.core.borrow_mut();
        core.stopping = true;
        if let Some(upstream) = &mut core.state.replication.upstream {
            upstream.close_link();
        }
        // Paused commands have arrived, so they are answered too.
        core.resume();
        core.clients.wake_all();
        // Wake a snapshot that waits for the disk, so that it can stop.
        core.snapshots.progress.notify_waiters();
    }
}
