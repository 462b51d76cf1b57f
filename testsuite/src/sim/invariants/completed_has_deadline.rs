//! A completion is never recovered or replicated without its deadline. The eternal deadline of its kept record
//! does not count.
//!
//! A deadline in a second record would pass all comparisons of logs. A failover between the two records would still
//! leave a key that never expires.

use idem_protocol::idem::IdemState;
use idem_protocol::wal::{RawRecord, Record};

use crate::invariants::completed_has_deadline::is_valid;

pub(super) fn in_record(raw: &RawRecord<'_>, record: &Record<'_>) -> Result<(), String> {
    match record {
        Record::EpochStart { .. } | Record::Clock | Record::Horizon(_) | Record::Ownership { .. } => Ok(()),
        Record::Delete { .. } | Record::Seal { .. } | Record::Tombstone { .. } | Record::DropFile { .. } => {
            Ok(())
        }
        Record::Transaction { records } => records.iter().try_for_each(|(_, part)| in_record(raw, &part)),
        Record::IdempotencyPut { deadline, record, .. }
            if is_valid(record.state == IdemState::Completed, *deadline) =>
        {
            Ok(())
        }
        // The clients edit only completed records.
        Record::DeadlinePut { deadline, .. } if is_valid(true, *deadline) => Ok(()),
        _ => Err(format!("lsn {} holds {record:?}", raw.lsn)),
    }
}
