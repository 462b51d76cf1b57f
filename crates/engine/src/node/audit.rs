//! Finds the writes that belong in the audit trail, and reports them to the [`Host`].
//!
//! A worker's BEGIN, EXTEND and COMPLETE are the normal traffic, and are not reported. Every other write that can change
//! the answer to a retry is:
//!
//! * an admin command or a flush;
//! * an ordinary command, such as DEL, SET or EXPIRE, that finds an IDEM record under its key or leaves one there;
//! * a COMPLETE or ABORT after the hold, which a resolver sends in the name of a dead worker;
//! * any IDEM write of an [operator's tool](Session::is_tool), because `resolve --force` looks like a worker.
//!
//! The report follows the reservation, so the write cannot be refused any more. It precedes `apply`, so the old record is
//! still there. It is made from the log record, so no command has to think of it.

use idem_protocol::command::CommandId;
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use super::Node;
use super::destroyed::Destroyed;
use super::host::{AuditedWrite, Host};
use crate::decide::call::Call;
use crate::decision::Effects;
use crate::session::Session;
use crate::view::{Found, View};

impl Node {
    /// The operations that ordinary commands have destroyed.
    pub fn destroyed(&self) -> &Destroyed {
        &self.destroyed
    }

    /// The time at which IDEMMERGE has last stored a record, since this process began.
    pub fn last_merge(&self) -> Option<UnixMs> {
        self.last_merge
    }

    /// Reports the record of `effects`, unless it is a worker's.
    #[inline(always)]
    pub(super) fn audit(
        &mut self,
        session: &Session,
        call: Call<'_>,
        effects: &Effects<'_>,
        now: UnixMs,
        host: &mut dyn Host,
    ) {
        if call.route.spec.id != CommandId::Idem || effects.resolved.is_some() || session.is_tool {
            self.report_writes(session, call, effects, now, host);
        }
    }

    #[inline(never)]
    fn report_writes(
        &mut self,
        session: &Session,
        call: Call<'_>,
        effects: &Effects<'_>,
        now: UnixMs,
        host: &mut dyn Host,
    ) {
        let Some((_, record)) = &effects.record else {
            return;
        };
        // The view borrows the node meanwhile.
        let mut losses = std::mem::take(&mut self.destroyed);
        let lsn = self.appended();
        let mut destroyed_total = 0;
        let mut report = |key: Option<_>, destroyed, old_deadline: Option<Deadline>| {
            destroyed_total += destroyed;
            if destroyed > 0 {
                let id = key.map(|key| (call.db, self.keyspace.key_hash(key)));
                losses.add(id.zip(old_deadline), lsn, now);
            }
            host.audit(AuditedWrite {
                request: call.request(),
                db: call.db,
                key,
                destroyed,
                is_resolution: effects.resolved.is_some(),
            });
        };
        match call.route.spec.id {
            CommandId::Idem | CommandId::Idemmerge => report(Some(call.arg(1)), 0, None),
            CommandId::Horizon => report(None, 0, None),
            CommandId::Flushdb => report(None, self.keyspace.operations_in(call.db), None),
            CommandId::Flushall => report(
                None,
                (0..=u8::MAX).map(|db| self.keyspace.operations_in(db)).sum(),
                None,
            ),
            _ => {
                let mut view = self.view(session, now);
                let mut examine = |(db, part)| {
                    if let Some(lost) = effect_on_operation(db, &part, &mut view) {
                        report(Record::key(&part), lost.is_some().into(), lost);
                    }
                };
                match record {
                    Record::Transaction { records } => records.iter().for_each(examine),
                    single => examine((call.db, *single)),
                }
            }
        }
        self.counters.idem_destroyed += destroyed_total;
        self.destroyed = losses;
        if call.route.spec.id == CommandId::Idemmerge {
            self.last_merge = Some(now);
        }
    }
}

/// `None` if the record of an ordinary command touches no IDEM record. Otherwise the deadline of the operation that it destroys, if any.
fn effect_on_operation(db: u8, record: &Record<'_>, view: &mut View<'_>) -> Option<Option<Deadline>> {
    let key = match record {
        // A tombstone only accompanies the record that edits its key.
        Record::Tombstone { .. } => return None,
        _ => record.key()?,
    };
    let old = view.peek(db, key).and_then(Protection::of_found);
    let new = match *record {
        Record::IdempotencyPut { record, deadline, .. } => Some(Protection::new(record.state, deadline)),
        Record::StringPut { value, deadline, .. } => Protection::of_value(value, deadline),
        Record::DeadlinePut { deadline, .. } => old.map(|old| Protection { deadline, ..old }),
        _ => None,
    };
    match (old, new) {
        (None, None) => None,
        (None, Some(_)) => Some(None),
        (Some(old), new) => {
            let is_destroyed = old.strength > Strength::Released && !new.is_some_and(|new| new.covers(old));
            Some(is_destroyed.then_some(old.deadline))
        }
    }
}

/// How well an IDEM record keeps its operation from running again.
#[derive(Clone, Copy)]
struct Protection {
    strength: Strength,
    deadline: Deadline,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Strength {
    /// The next attempt may run anyway.
    Released,
    /// An ABORT can free the key.
    Pending,
    Completed,
}

impl Protection {
    fn new(state: IdemState, deadline: Deadline) -> Protection {
        let strength = match state {
            IdemState::Completed => Strength::Completed,
            state if state.is_pending() => Strength::Pending,
            _ => Strength::Released,
        };
        Protection { strength, deadline }
    }

    fn of_value(value: &[u8], deadline: Deadline) -> Option<Protection> {
        let record = IdemRecord::decode_stored(value).ok()?;
        Some(Protection::new(record.state, deadline))
    }

    fn of_found(found: Found<'_>) -> Option<Protection> {
        match found.item {
            // The command may not have loaded the value.
            Some(_) => Some(Protection::new(IdemState::Completed, found.deadline)),
            None => Protection::of_value(found.value.string().ok()?, found.deadline),
        }
    }

    /// A missing deadline counts as the earliest. The record is unusable then, and the next EXPIRE could end it at once.
    fn covers(self, old: Protection) -> bool {
        self.strength >= old.strength && self.deadline.get() >= old.deadline.get()
    }
}
