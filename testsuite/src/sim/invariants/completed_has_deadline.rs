//! A completion is never recovered, replicated or served without its deadline.
//!
//! A deadline in a second record would pass all comparisons of logs. A failover between the two records would still
//! leave a key that never expires.

use idem_protocol::wal::{RawRecord, Record};

use crate::sim::clients::{Answer, Reply};

pub(super) fn in_record(raw: &RawRecord<'_>, record: &Record<'_>) -> Result<(), String> {
    match record {
        Record::EpochStart { .. } | Record::Clock | Record::Horizon(_) | Record::Ownership { .. } => Ok(()),
        Record::Delete { .. } | Record::Seal { .. } | Record::Tombstone { .. } | Record::DropFile { .. } => {
            Ok(())
        }
        Record::Transaction { records } => records.iter().try_for_each(|(_, part)| in_record(raw, &part)),
        Record::IdempotencyPut { deadline, .. } | Record::DeadlinePut { deadline, .. }
            if deadline.is_some() =>
        {
            Ok(())
        }
        _ => Err(format!("lsn {} holds {record:?}", raw.lsn)),
    }
}

pub(super) fn in_reply(reply: &Reply) -> Result<(), String> {
    match reply.answer {
        Answer::Found { deadline_ms: 0, .. } => Err(format!("{} has no deadline", reply.request.command.key)),
        _ => Ok(()),
    }
}
