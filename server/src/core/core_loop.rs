//! The core loop: handles one event at a time and decides when to submit the open commit group.

use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Sleep;

use super::Shared;
use super::events::Event;
use crate::os::liveness::Liveness;
use crate::shutdown::Signals;
use crate::snapshot;

/// Maximum scheduler rounds spent gathering a group.
const GATHER_ROUNDS_MAX: u32 = 16;
/// Gathering stops after this many consecutive rounds without a new record.
const GATHER_IDLE_ROUNDS: u32 = 2;
/// A group with fewer records stops gathering after one idle round. With few clients, waiting costs more than it saves.
const FEW_RECORDS: u32 = 8;
/// Maximum gathering time. Under a flood of commands, sixteen rounds would leave the disk idle for too long.
const GATHER_TIME_MAX: Duration = Duration::from_millis(1);

/// The task that handles a shard's events.
pub struct CoreLoop {
    /// The shared.
    pub shared: Rc<Shared>,
    /// Events from background threads.
    pub events: UnboundedReceiver<Event>,
    /// Process signals.
    pub signals: Signals,
    /// A signal or SHUTDOWN has arrived.
    pub signalled: bool,
    /// The timer for the next deadline. It is reused, because creating one makes the runtime wake itself with a system
    /// call.
    timer: Pin<Box<Sleep>>,
    liveness: Liveness,
}

impl CoreLoop {
    /// Creates the loop for `shard`.
    pub fn new(
        shared: Rc<Shared>,
        events: UnboundedReceiver<Event>,
        signals: Signals,
        liveness: Liveness,
    ) -> CoreLoop {
        liveness.beat();
        let timer = Box::pin(tokio::time::sleep_until(Instant::now().into()));
        CoreLoop {
            shared,
            events,
            signals,
            signalled: false,
            timer,
            liveness,
        }
    }

    /// Waits for an event, handles it and submits the open group if possible. Returns true for a signal.
    ///
    /// Not cancel-safe: it yields between handling the event and submitting.
    pub async fn turn(&mut self) -> bool {
        let now = Instant::now();
        let deadline = self.shared.core.borrow().next_deadline(now);
        if self.timer.deadline() != deadline.into() {
            self.timer.as_mut().reset(deadline.into());
        }
        let event = tokio::select! {
            // Signals and timers come first, because under full load a wal event is always ready.
            biased;
            () = self.signals.recv() => Event::Signal,
            // Tokio would round a deadline that is already due up to the next millisecond.
            () = std::future::ready(()), if deadline <= now => Event::Timer,
            () = self.timer.as_mut() => Event::Timer,
            Some(event) = self.events.recv() => event,
            () = self.shared.wake_core.notified() => Event::Work,
        };
        if matches!(event, Event::Timer) {
            self.liveness.beat();
        }
        let mut signalled = matches!(event, Event::Signal);
        let can_submit = {
            let mut core = self.shared.core.borrow_mut();
            // SHUTDOWN acts as the first signal, but never as the second one, which drops clients.
            signalled |= core.state.shutdown.begun && !self.signalled;
            self.signalled |= signalled;
            core.state.shutdown.begun = self.signalled;
            core.handle(event);
            while let Ok(event) = self.events.try_recv() {
                core.handle(event);
            }
            core.measure_log();
            if core.snapshots.take_request() {
                tokio::task::spawn_local(snapshotter::run(Rc::clone(&self.shared)));
            }
            core.can_submit()
        };
        if self.shared.core.borrow().tick_is_due() {
            tokio::task::yield_now().await;
        }
        if can_submit {
            self.gather().await;
            self.shared.core.borrow_mut().submit();
        }
        signalled
    }

    /// Yields while other tasks keep adding records to the open group, which saves syncs.
    ///
    /// Gathering stops once half of the clients wait. The other half's commands then run while the disk is busy.
    async fn gather(&self) {
        let state = || {
            let core = self.shared.core.borrow();
            let (batch, clients) = (&core.log.batch, &core.clients);
            (
                batch.appended(),
                batch.open_records(),
                clients.half_waits_for_barrier(),
            )
        };
        let began = Instant::now();
        let (mut appended, _, mut half) = state();
        let mut idle = 0;
        for _ in 0..GATHER_ROUNDS_MAX {
            if half {
                break;
            }
            tokio::task::yield_now().await;
            let (now, records, enough) = state();
            idle = if now == appended { idle + 1 } else { 0 };
            let idle_max = if records < FEW_RECORDS {
                1
            } else {
                GATHER_IDLE_ROUNDS
            };
            if idle >= idle_max || began.elapsed() >= GATHER_TIME_MAX {
                break;
            }
            (appended, half) = (now, enough);
        }
    }
}
