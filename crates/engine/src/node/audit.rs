//! Finds the writes that belong in the audit trail, and reports them to the [`Host`].
//!
//! A worker's BEGIN, EXTEND and COMPLETE are the normal traffic, and are not reported. Every other write that can change
//! the answer to a retry is:
//!
//! * an admin command or a flush;
//! * an ordinary command, such as DEL, SET or EXPIRE, that finds an IDEM record under its key or leaves one there;
//! * a COMPLETE or ABORT after the hold, which a resolver sends in the name of a dead worker;
//! * any IDEM write of an [operator's tool](Session::is_audited), because `resolve --force` looks like a worker.
//!
//! The report follows the reservation, so the write cannot be refused any more. It precedes `apply`, so the old record is
//! still there. It is made from the log record, so no command has to think of it.

use idem_protocol::UnixMs;
use idem_protocol::command::CommandId;
use idem_protocol::idem::IdemRecord;
use idem_protocol::wal::Record;

use super::Node;
use super::host::Host;
use crate::decide::call::Call;
use crate::decision::Effects;
use crate::request::Request;
use crate::session::Session;
use crate::view::{Content, Found, View};

/// One write for the audit trail.
#[derive(Clone, Copy, Debug)]
pub struct AuditedWrite<'a> {
    /// The command.
    pub request: Request<'a>,
    /// The selected database.
    pub db: u8,
    /// The operation's key, or `None` for a flush or a change of the horizon.
    pub key: Option<&'a [u8]>,
    /// The IDEM records that the write removes, or whose retention it shortens. Their operations can run again.
    pub destroyed: u64,
    /// The write completes or aborts an abandoned operation.
    pub is_resolution: bool,
}

impl Node {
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
        if call.route.spec.id != CommandId::Idem || effects.resolved.is_some() || session.is_audited {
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
        let mut destroyed_total = 0;
        let mut report = |key, destroyed| {
            destroyed_total += destroyed;
            host.audit(AuditedWrite {
                request: call.request(),
                db: call.db,
                key,
                destroyed,
                is_resolution: effects.resolved.is_some(),
            });
        };
        match call.route.spec.id {
            CommandId::Idem | CommandId::Idemmerge => report(Some(call.arg(1)), 0),
            CommandId::Horizon => report(None, 0),
            CommandId::Flushdb => report(None, self.keyspace.idem_records_in(call.db)),
            CommandId::Flushall => report(None, self.keyspace.idem_records()),
            _ => {
                let mut view = self.view(session, now);
                let mut examine = |(db, part)| {
                    if let Some(destroys) = effect_on_operation(db, &part, &mut view) {
                        report(Record::key(&part), destroys.into());
                    }
                };
                match record {
                    Record::Transaction { records } => records.iter().for_each(examine),
                    single => examine((call.db, *single)),
                }
            }
        }
        self.counters.idem_destroyed += destroyed_total;
    }
}

/// Whether the record of an ordinary command destroys an operation, or `None` if it touches none.
fn effect_on_operation(db: u8, record: &Record<'_>, view: &mut View<'_>) -> Option<bool> {
    // A tombstone only accompanies the record that edits its key.
    let key = record
        .key()
        .filter(|_| !matches!(record, Record::Tombstone { .. }))?;
    let old = view
        .peek(db, key)
        .filter(is_operation)
        .map(|found| found.deadline);
    let new = match *record {
        Record::IdempotencyPut { deadline, .. } => Some(deadline),
        Record::StringPut { deadline, value, .. } => IdemRecord::decode_stored(value).ok().map(|_| deadline),
        Record::DeadlinePut { deadline, .. } => old.map(|_| deadline),
        _ => None,
    };
    match (old, new) {
        (None, None) => None,
        (None, Some(_)) => Some(false),
        (Some(_), None) => Some(true),
        // A record without a deadline gets only errors, so giving it one is a repair.
        (Some(old), Some(new)) => Some(new.is_some() && new.get() < old.get()),
    }
}

fn is_operation(found: &Found<'_>) -> bool {
    found.item.is_some()
        || matches!(found.value, Content::String(value) if IdemRecord::decode_stored(value).is_ok())
}
