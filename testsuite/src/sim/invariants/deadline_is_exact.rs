//! A result gets exactly the deadline of its pending record, or with KEEP its own time plus the TTL. A compaction repeats it.
//!
//! The model sees only the deadlines that replies reveal, and must allow for the error of the clocks.

use std::collections::BTreeMap;

use idem_protocol::idem::IdemState;
use idem_protocol::wal::{RawRecord, Record};

use crate::model::FAR_FUTURE_MS;
use crate::sim::clients::EDITED_TTL_MS;

/// The last record of each key in one log.
#[derive(Debug, Default)]
pub(super) struct Deadlines(BTreeMap<Vec<u8>, Last>);

#[derive(Debug)]
struct Last {
    owner: Vec<u8>,
    state: IdemState,
    deadline_ms: u64,
}

impl Deadlines {
    pub(super) fn check(&mut self, raw: &RawRecord<'_>, record: &Record<'_>) -> Result<(), String> {
        match *record {
            Record::Transaction { records } => {
                return records.iter().try_for_each(|(_, part)| self.check(raw, &part));
            }
            Record::Delete { key, .. } => _ = self.0.remove(key),
            Record::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged,
            } => {
                let new = Last {
                    owner: record.owner.to_vec(),
                    state: record.state,
                    deadline_ms: deadline.get(),
                };
                let old = self.0.get(key).filter(|old| old.owner == new.owner && !is_merged);
                if old.is_some_and(|old| !may_follow(old, &new, raw.time.get())) {
                    return Err(format!("{new:?} at lsn {} follows {old:?}", raw.lsn));
                }
                self.0.insert(key.to_vec(), new);
            }
            _ => {}
        }
        Ok(())
    }
}

fn may_follow(old: &Last, new: &Last, time_ms: u64) -> bool {
    let expected_ms = old
        .state
        .kept()
        .map_or(old.deadline_ms, |kept| time_ms + kept.ttl_ms);
    // The clients' PEXPIRE, and an IDEMMERGE that prolongs a result, log it again with their own deadlines.
    let is_edit = old.state == IdemState::Completed
        && [time_ms + EDITED_TTL_MS, FAR_FUTURE_MS].contains(&new.deadline_ms);
    new.state != IdemState::Completed || new.deadline_ms == expected_ms || is_edit
}
