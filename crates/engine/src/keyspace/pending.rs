//! Finds and counts pending IDEM records.
//!
//! Pending records have no index, because it would cost every BEGIN and COMPLETE time. A search reads one flag per entry.

use idem_protocol::idem::IdemRecord;
use idem_protocol::{Deadline, UnixMs};

use super::Keyspace;
use super::entry::ValueRef;
use super::expired::ExpiredPending;

/// An empty partition counts as this many entries, so that a step over many of them stays short.
const EXAMINED_MIN: usize = 16;

/// A key counts as one more entry for this many bytes, because a shard computes the slot of each key from all its bytes.
const KEY_BYTES_PER_ENTRY: usize = 256;

/// A run reports an expiry only when it removes the record. A restart repeats the reports of this long, so that it loses none.
const REPORT_DELAY_MS_MAX: u64 = 5000;

/// A pending record with a deadline. It may have expired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingRef<'k> {
    /// The record's position in hash order.
    pub(crate) position: u64,
    pub(crate) key: &'k [u8],
    pub(crate) record: IdemRecord<'k>,
    pub(crate) deadline: Deadline,
}

/// The pending records of one partition, in hash order.
#[derive(Debug, Default)]
pub(crate) struct PendingPart<'k> {
    pub(crate) records: Vec<PendingRef<'k>>,
    /// The cost of the search, in entries.
    pub(crate) examined: usize,
    /// The position of the next partition, or `None` at the end of the database.
    pub(crate) next: Option<u64>,
}

impl Keyspace {
    /// The pending records from the position `from` to the end of its partition. Skips foreign keys, and records without a
    /// deadline, which every IDEM action rejects.
    pub(crate) fn pending_part(&self, db: u8, from: u64) -> PendingPart<'_> {
        let database = self.database(db);
        let Some(database) = database.filter(|database| database.idem_pending_records() > 0) else {
            return PendingPart::default();
        };
        let ordered =
            database.ordered_where(from, |entry| entry.is_pending() && !self.is_foreign(entry.key()));
        let records = ordered.entries.iter().filter_map(|slot| {
            let entry = database.entry(**slot);
            let ValueRef::String(value) = entry.value() else {
                return None;
            };
            Some(PendingRef {
                position: slot.hash(),
                key: entry.key(),
                record: IdemRecord::decode_stored(value).ok()?,
                deadline: Some(entry.deadline()).filter(|deadline| deadline.is_some())?,
            })
        });
        let records = Vec::from_iter(records);
        let for_keys = records
            .iter()
            .map(|pending| pending.key.len() / KEY_BYTES_PER_ENTRY);
        PendingPart {
            examined: ordered.examined.max(EXAMINED_MIN) + for_keys.sum::<usize>(),
            records,
            next: ordered.next,
        }
    }

    /// The position of `key` in hash order.
    pub(crate) fn position_of_key(&self, key: &[u8]) -> u64 {
        u64::from(super::slot::upper(self.key_hash(key))) << 32
    }

    /// From now on, collects the pending records that expire, unless the run that ended at `stop` has surely reported them.
    pub(crate) fn watch_expiries_since_stop(&mut self, stop: UnixMs) {
        self.expiry_watch.after = Some(UnixMs::new(stop.get().saturating_sub(REPORT_DELAY_MS_MAX)));
    }

    /// The records that were collected since the last call.
    pub(crate) fn take_expired_pending(&mut self) -> ExpiredPending {
        std::mem::take(&mut self.expiry_watch.found)
    }
}
