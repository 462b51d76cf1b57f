//! The core: the owner of all state of one run, and the loop that turns events into effects.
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
//! * One thread owns the core. It is never borrowed across an await.
//! * Only the [`Node`] appends records, and it applies them in the same call.
//! * The core never writes to a client's socket. A connection sends a reply once [`Node::barrier`] reaches its lsn.
//! * Until the log is open, the node is empty, and the [`Phase`] keeps commands away from it.

mod action;
mod backend;
mod commit;
mod configure;
mod core_loop;
mod damage;
pub(crate) mod discovery;
mod downtime;
mod effects;
mod events;
pub(crate) mod figures;
pub(crate) mod loads;

mod moves;
mod pending;

mod serving;
mod settle;
mod settle_waiter;
pub(crate) mod shards;
mod shared;
mod snapshot_task;
mod state;
mod store;
mod timers;

use std::task::{Context, Poll};
use std::time::Instant;

use idem_cluster::role::Event as RoleEvent;
use idem_engine::Node;

pub use self::action::ServerAction;
pub(crate) use self::backend::Backend;
pub(crate) use self::configure::configure_node;
pub(crate) use self::core_loop::CoreLoop;
pub(crate) use self::downtime::{LongDowntime, utc_date};
use self::events::Event;
pub(crate) use self::moves::Moves;
pub(crate) use self::serving::Ending;
use self::serving::Serving;
pub(crate) use self::shared::Shared;
pub use self::state::{Phase, ShutdownState, State};
use self::timers::Timers;
use crate::clients::Wait;
use idem_store::StoreLog;

/// The mutable state of a run.
pub(crate) struct Core {
    /// The keyspace and the barrier.
    pub(crate) node: Node,
    /// The appending side of the log.
    pub(crate) log: StoreLog,
    pub(crate) state: State,
    /// `None` until the log is open.
    backend: Option<Backend>,
    timers: Timers,
    ending: Option<Ending>,
}

impl Core {
    /// A core whose log is still loading. `node` is empty.
    pub(crate) fn new(state: State, mut node: Node) -> Core {
        configure_node(&mut node, state.config.options());
        Core {
            node,
            log: StoreLog::unopened(),
            state,
            backend: None,
            timers: Timers::new(),
            ending: None,
        }
    }

    /// Begins to serve. The state already has the role and the clock of this log.
    pub(crate) fn open(&mut self, node: Node, log: StoreLog, backend: Backend) {
        self.node = node;
        self.log = log;
        self.backend = Some(backend);
        configure::limit_memory(&mut self.node, &self.state);
        self.state.phase = Phase::Serving;
        self.timers.start_ticks(self.state.role.is_cluster_node());
        // The first effects make the engine a replica. Before them, the store would append records to a replica's log.
        self.serving().perform_effects();
        self.serving().drive(RoleEvent::Start);
        self.serving().advance_store();
        self.handle(Event::Work);
    }

    /// Gives up the data and the threads of a run whose log is closed.
    pub(crate) fn retire(self) -> (Node, Option<Backend>) {
        (self.node, self.backend)
    }

    /// Borrows the parts of a core whose log is open. Only such a core has links or runs commands that need the disk.
    pub(crate) fn serving(&mut self) -> Serving<'_> {
        Serving {
            node: &mut self.node,
            log: &mut self.log,
            state: &mut self.state,
            backend: self.backend.as_mut().expect("the log is open"),
            timers: &mut self.timers,
            ending: &mut self.ending,
        }
    }

    /// Handles one event. The caller then checks [`Core::can_submit`].
    fn handle(&mut self, event: Event) {
        let now = Instant::now();
        let is_timer = matches!(event, Event::Timer);
        if is_timer {
            self.check_timeouts(now);
        }
        if self.backend.is_some() {
            let is_tick = is_timer && self.timers.is_tick_due(now);
            let mut serving = self.serving();
            serving.handle(event, now);
            serving.advance_settling(is_tick, now);
        }
    }

    fn check_timeouts(&mut self, now: Instant) {
        if self.state.pause.has_expired(self.state.clock.now()) {
            self.end_pause();
        }
        if self.timers.take_sweep(now) {
            let state = &mut self.state;
            state.clients.sweep(now, state.config.options().timeout);
            state.client_log.report(now);
            state.audit.report();
        }
    }

    /// The time of the next [`Event::Timer`].
    fn next_deadline(&self, now: Instant) -> Instant {
        let backend = self.backend.as_ref();
        let proof_at = backend.and_then(|backend| backend.commit.deadline());
        let heartbeat_at = backend.and_then(|backend| backend.links.heartbeat_at());
        if self.state.store.is_busy() {
            return now;
        }
        // A connection that opens a delayed group does not wake the core, so the timer is set beforehand.
        let delay = self
            .delayed_until()
            .filter(|at| *at > now || self.log.has_group());
        delay
            .into_iter()
            .fold(self.timers.next([proof_at, heartbeat_at], now), Instant::min)
    }

    /// Whether a group is waiting and the wal thread can accept it.
    pub(crate) fn can_submit(&self) -> bool {
        self.log.has_group()
            && self
                .backend
                .as_ref()
                .is_some_and(|backend| backend.commit.is_free())
            && self.delayed_until().is_none_or(|at| at <= Instant::now())
    }

    /// The time up to which the open group waits for the members' acks.
    fn delayed_until(&self) -> Option<Instant> {
        let backend = self
            .backend
            .as_ref()
            .filter(|_| self.state.role.is_cluster_node())?;
        let delay = backend.commit.delay()?;
        delay.until(self.log.batch.open_records(), self.node.barrier())
    }

    fn poll_links(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(backend) = &mut self.backend else {
            return Poll::Pending;
        };
        match backend.links.poll_ready(context) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }

    fn end_pause(&mut self) {
        self.state.pause.end();
        self.state.clients.waits.wake(Wait::Pause);
    }

    /// The reason why the run must end, if there is one.
    pub(crate) fn ending(&self) -> Option<&Ending> {
        self.ending.as_ref()
    }

    fn begin_stop(&mut self) {
        self.timers.stop_ticks();
        self.serving().drive(RoleEvent::Stop);
        // Paused commands have arrived, so they are answered too.
        self.end_pause();
        self.state.clients.wake_all();
    }
}
