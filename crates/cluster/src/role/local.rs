//! The state that every role needs, and the queue of effects.

use std::collections::VecDeque;
use std::time::Duration;

use idem_protocol::clock::BootMark;
use idem_protocol::control::Control;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::{Epoch, Lsn, NodeId, UnixMs, clock};

use super::control_change::ControlChange;
use super::effect::{Effect, Level};
use super::event::{Inputs, LinkId};
use super::floor::Floor;
use super::pairing::Pairing;
use crate::register::ClockReport;

/// Each attempt to store the offset blocks the clients for two syncs.
const OFFSET_RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Local {
    pub(super) id: NodeId,
    /// The inputs of the current event.
    pub(super) inputs: Inputs,
    pub(super) newest_epoch: Epoch,
    /// The last epoch that this node has begun as the primary, if no other one had followed it at the start.
    pub(super) own_epoch: Option<Epoch>,
    /// The log is about to close, so the role must not change any more.
    pub(super) is_closing: bool,
    /// The next epoch of this node must set the horizon. The control file says so too.
    pub(super) horizon_due: Option<HorizonCause>,
    /// The node has neither followed nor been a primary since its start, so its clock rests on this machine alone.
    pub(super) doubts_clock: bool,
    /// The stored mark at the start, if it is of the boot that [`Inputs::now`] counts.
    pub(super) boot_mark: Option<BootMark>,
    pub(super) floor: Floor,
    pub(super) pairing: Pairing,
    /// The highest barrier position so far. Replies from before the start may have revealed the whole log.
    pub(super) revealed: Lsn,
    /// The last [`Effect::LimitWrites`].
    limits_writes: bool,
    /// The value in the control file.
    clock_offset_ms: i64,
    offset_retry_at: Duration,
    last_link: u64,
    effects: VecDeque<Effect>,
}

impl Local {
    pub(super) fn new(control: &Control) -> Local {
        let own = control.history.last().filter(|entry| entry.node == control.node);
        Local {
            id: control.node,
            own_epoch: own.map(|entry| entry.epoch),
            newest_epoch: control.newest_epoch,
            clock_offset_ms: control.clock_offset_ms,
            horizon_due: control.horizon_due,
            floor: Floor::new(control.committed),
            pairing: Pairing::new(control),
            ..Local::default()
        }
    }

    pub(super) fn emit(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    pub(super) fn next_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    pub(super) fn log(&mut self, level: Level, text: impl Into<String>) {
        self.emit(Effect::Log(level, text.into()));
    }

    pub(super) fn new_link(&mut self) -> LinkId {
        self.last_link += 1;
        LinkId(self.last_link)
    }

    /// The time since `earlier`.
    pub(super) fn since(&self, earlier: Duration) -> Duration {
        self.inputs.now.saturating_sub(earlier)
    }

    /// This node's clocks, for the other voters.
    pub(super) fn clock_report(&self) -> ClockReport {
        let time_ms = self.inputs.time.get();
        let wall_ms = time_ms.saturating_add_signed(self.inputs.clock_offset_ms.saturating_neg());
        if self.doubts_clock {
            let (wall, stored_ms) = (UnixMs::new(wall_ms), self.clock_offset_ms);
            let measured_ms = self
                .boot_mark
                .and_then(|mark| mark.offset_after_jump(self.inputs.now, wall, stored_ms));
            return ClockReport::after_start(wall, measured_ms.unwrap_or(stored_ms));
        }
        ClockReport {
            vote_ms: time_ms,
            is_cluster_time: true,
            wall_ms,
        }
    }

    /// Sets the clock to a time that other nodes have confirmed.
    pub(super) fn adopt_time(&mut self, time: UnixMs) {
        self.doubts_clock = false;
        if time != self.inputs.time {
            self.emit(Effect::SetClock(time));
        }
    }

    pub(super) fn is_offset_outdated(&self, offset_ms: i64) -> bool {
        clock::is_offset_outdated(self.clock_offset_ms, offset_ms)
    }

    /// Keeps the stored offset current.
    pub(super) fn store_clock_offset(&mut self) {
        let offset_ms = self.inputs.clock_offset_ms;
        if self.is_offset_outdated(offset_ms) && !self.doubts_clock && self.inputs.now >= self.offset_retry_at
        {
            self.emit(Effect::TryStore(ControlChange::ClockOffset(offset_ms)));
        }
    }

    /// Keeps the stored number of replicas, and a replica's mark, current.
    pub(super) fn store_pairing(&mut self) {
        if let Some(marks) = self.pairing.due_marks(self.inputs.now) {
            self.emit(Effect::TryStore(ControlChange::Pair(marks)));
        }
    }

    pub(super) fn limits_writes(&self) -> bool {
        self.limits_writes
    }

    /// Keeps the remaining disk space of the nodes that replies wait for, the `others`, for completions.
    pub(super) fn limit_writes(&mut self, limits_writes: bool, others: &str) {
        if std::mem::replace(&mut self.limits_writes, limits_writes) == limits_writes {
            return;
        }
        self.emit(Effect::LimitWrites(limits_writes));
        if limits_writes {
            let text = format!(
                "too few {others} have free disk space; writes other than COMPLETE, ABORT and a limited number of EXTENDs get MISCONF"
            );
            self.log(Level::Error, text);
        } else {
            self.log(
                Level::Info,
                format!("the {others}' disk space no longer limits writes"),
            );
        }
    }

    /// Keeps the stored floor current. No failover can truncate the local log below `committed`.
    pub(super) fn raise_floor(&mut self, committed: Lsn) {
        let lsn = committed.min(self.inputs.log.synced);
        if let Some(floor) = self.floor.raise(lsn, self.inputs.now) {
            self.emit(Effect::StoreCommitted(floor));
        }
    }

    /// Takes the result of [`Effect::StoreCommitted`].
    pub(super) fn floor_stored(&mut self, result: Result<Lsn, String>) {
        if let Some(error) = self.floor.stored(result) {
            let text = format!(
                "cannot store the committed floor in the control file: {error}; retrying. \
                 Until then, a start could miss damage to the newest records"
            );
            self.log(Level::Warn, text);
        }
    }

    /// Takes the result of [`Effect::TryStore`].
    pub(super) fn stored(&mut self, change: &ControlChange, result: &Result<(), String>) {
        match (change, result) {
            (ControlChange::Following { epoch, clock_offset_ms }, Ok(())) => {
                self.newest_epoch = self.newest_epoch.max(*epoch);
                self.clock_offset_ms = *clock_offset_ms;
                self.horizon_due = None;
            }
            (ControlChange::ClockOffset(ms), Ok(())) => self.clock_offset_ms = *ms,
            (ControlChange::ClockOffset(_), Err(error)) => {
                self.offset_retry_at = self.inputs.now + OFFSET_RETRY_AFTER;
                self.log(Level::Error, format!("cannot store the clock offset: {error}; retrying"));
            }
            (ControlChange::Pair(marks), Ok(())) => self.pairing.note_stored(marks),
            (ControlChange::Pair(_), Err(error)) => {
                self.pairing.retry_later(self.inputs.now);
                self.log(Level::Error, format!("cannot store the state of sync-replicas: {error}; retrying"));
            }
            (ControlChange::ReplicaOf(_), Err(error)) => self.log(
                Level::Error,
                format!("cannot store the voters of the followed cluster: {error}; repeat REPLICAOF before the next restart"),
            ),
            _ => {}
        }
    }
}
