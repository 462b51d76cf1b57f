//! The node's part in sharding: it appends ownership records, and exports, imports and removes the keys of a move.

use idem_protocol::horizon::Horizon;
use idem_protocol::shard::{Change, MoveStep, Ownership, SlotSet};
use idem_protocol::slot::slot;
use idem_protocol::wal::{DeleteReason, RECORD_BYTES_MAX, RawRecord, Record, SubRecords, scan};
use idem_protocol::{Lsn, UnixMs};

use super::Node;

use crate::log::{Log, Reservation};
use crate::results::{Loads, Lookup};
use crate::space::{Verdict, Write};
use crate::transfer::{Export, ExportBacklog, KeyBatch, merged_horizon, shifted};

/// The partitions that one step of a cleanup examines.
const CLEANUP_PARTITIONS_MAX: usize = 4;
/// The keys that one step of a cleanup removes.
const CLEANUP_KEYS_MAX: usize = 1024;

/// The reason why the node has not appended all records of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotImported {
    /// Pass the rest again after the next event of the log or the store.
    Later,
    /// Pass the rest again after the reads of [`Node::move_loads`].
    LoadFirst,
    /// The move must be cancelled, for this reason.
    Refused(&'static str),
}

impl Node {
    /// Appends and applies `ownership` with its own lsn. Returns the record's end, or `None` if the log has no room.
    ///
    /// The record may take the last bytes of a full log. A move that cannot end would keep its slots down.
    pub fn append_ownership<L: Log>(
        &mut self,
        mut ownership: Ownership,
        now: UnixMs,
        log: &mut L,
    ) -> Option<Lsn> {
        let now = now.max(self.log_time());
        // The replaced shard may have served these slots after its backup, or after it had taken them from this shard.
        let horizon = matches!(ownership.change, Change::Adopted | Change::Reclaimed)
            .then(|| Record::Horizon(Some(Horizon::of_adoption(now, self.keyspace.horizon()))));
        // The horizon comes first, so that no log has the slots without it.
        let horizon_bytes = horizon.as_ref().map_or(0, Record::encoded_len);
        ownership.lsn = self.appended().plus(horizon_bytes);
        let record = Record::Ownership {
            body: &ownership.encode(),
        };
        if log.reserve(Write::Essential, horizon_bytes + record.encoded_len()) != Reservation::Granted {
            return None;
        }
        if let Some(horizon) = horizon {
            self.commit(log, now, 0, &horizon);
        }
        Some(self.commit(log, now, 0, &record))
    }

    /// Begins to copy `slots`, and to track the changes of their keys.
    pub fn begin_export(&mut self, slots: SlotSet) {
        self.export = Some(Box::new(Export::new(slots, self.appended())));
    }

    /// Forgets the copy.
    pub fn end_export(&mut self) {
        self.export = None;
        self.move_loads.clear();
    }

    /// The remaining work, during a copy.
    pub fn export_backlog(&self) -> Option<ExportBacklog> {
        self.export.as_deref().map(Export::backlog)
    }

    /// The next keys. The batch can be empty although work remains. The caller then performs the reads of [`Node::move_loads`].
    pub fn export_batch(&mut self, now: UnixMs) -> KeyBatch {
        let loads = std::mem::take(&mut self.move_loads);
        let budget = self.read_budget(true);
        let export = self.export.as_deref_mut();
        let mut batch = export.map_or_else(KeyBatch::default, |export| {
            export.next_batch(&self.keyspace, &loads, now)
        });
        self.move_loads.want(std::mem::take(&mut batch.wanted), budget);
        batch
    }

    /// The memory that an import may still take. It leaves a tenth of `maxmemory`. `None` without that limit.
    pub fn import_room_bytes(&self) -> Option<u64> {
        let limit = Some(self.memory_limit.bytes).filter(|limit| *limit > 0)?;
        Some((limit - limit / 10).saturating_sub(self.used_bytes()))
    }

    /// The reads of a move.
    pub fn move_loads(&mut self) -> &mut Loads {
        &mut self.move_loads
    }

    /// Appends the records at the front of `records` as its own, and removes them from the slice. `sent` is the source's
    /// time.
    ///
    /// # Errors
    /// The slice begins with the first record that the node has not appended.
    pub fn import<L: Log>(
        &mut self,
        records: &mut &[u8],
        sent: UnixMs,
        now: UnixMs,
        log: &mut L,
    ) -> Result<(), NotImported> {
        use NotImported::{Later, Refused};
        let ownership = self.keyspace.ownership().cloned();
        let open = ownership
            .as_deref()
            .and_then(|ownership| ownership.move_at(&[MoveStep::Importing]));
        let slots = &open.ok_or(Refused("the target has no open import"))?.slots;
        let now = now.max(self.log_time());
        let mut scratch = Vec::new();
        while !records.is_empty() {
            let raw = RawRecord::parse(records).map_err(|_| Refused("a record is damaged"))?;
            let record = raw
                .decode()
                .ok()
                .and_then(|record| shifted(record, sent, now, &mut scratch));
            if let Some(Record::Horizon(source)) = record {
                self.import_horizon(source, now, log)?;
                *records = &records[raw.bytes.len()..];
                continue;
            }
            let record = record.filter(|record| record.key().is_some_and(|key| slots.contains(slot(key))));
            let record = record.ok_or(Refused("a record does not belong to the move"))?;
            if self.is_out_of_memory() {
                return Err(Refused("the target has reached maxmemory"));
            }
            match self.files_verdict(Write::NewData) {
                Verdict::Run => {}
                Verdict::Wait => return Err(Later),
                Verdict::Fail | Verdict::Half => {
                    return Err(Refused("the target's disk has no room for more results"));
                }
            }
            // The source sends a key again when it changes.
            let key = record.key().unwrap_or_default();
            let earlier = match self.keyspace.get(0, key) {
                Some(entry) => entry.item(),
                None => match self.catalog().look_up(0, key, &self.move_loads, now) {
                    Lookup::Miss | Lookup::Expired(_) => None,
                    Lookup::Found(stored) => Some(stored.place),
                    Lookup::Doubt => return Err(Refused("the target cannot read a result file")),
                    Lookup::Wanted(_) => return Err(self.want_keys(records, now)),
                },
            };
            let parts = earlier.map(|item| [(0, Record::Tombstone { key, item }), (0, record)]);
            let record = parts.as_ref().map_or(record, |parts| Record::Transaction {
                records: SubRecords::Slice(parts),
            });
            if record.encoded_len() > RECORD_BYTES_MAX {
                return Err(Refused("a key with its value exceeds 512 MiB"));
            }
            self.append_imported(&record, now, log)?;
            *records = &records[raw.bytes.len()..];
        }
        self.move_loads.clear();
        Ok(())
    }

    /// The moved slots may lack whatever the source's log lacks, so its horizon moves with them.
    fn import_horizon<L: Log>(
        &mut self,
        source: Option<Horizon>,
        now: UnixMs,
        log: &mut L,
    ) -> Result<(), NotImported> {
        let own = self.keyspace.horizon();
        let has_slots = self
            .keyspace
            .ownership()
            .is_some_and(|record| !record.owned.is_empty());
        match merged_horizon(source, own, has_slots) {
            merged if merged == own => Ok(()),
            merged => self.append_imported(&Record::Horizon(merged), now, log),
        }
    }

    fn append_imported<L: Log>(
        &mut self,
        record: &Record<'_>,
        now: UnixMs,
        log: &mut L,
    ) -> Result<(), NotImported> {
        match log.reserve(Write::NewData, record.encoded_len()) {
            Reservation::Granted => {
                self.commit(log, now, 0, record);
                Ok(())
            }
            Reservation::Wait => Err(NotImported::Later),
            Reservation::NoSpace => Err(NotImported::Refused("the target's log disk is full")),
        }
    }

    /// Asks for the reads of all `records` at once.
    fn want_keys(&mut self, records: &[u8], now: UnixMs) -> NotImported {
        let keys = scan::records(records).filter_map(|(_, raw)| raw.decode().ok()?.key());
        let wanted = keys.filter_map(
            |key| match self.catalog().look_up(0, key, &self.move_loads, now) {
                Lookup::Wanted(read) => Some(read),
                _ => None,
            },
        );
        let wanted = wanted.collect();
        let budget = self.read_budget(false);
        self.move_loads.want(wanted, budget);
        NotImported::LoadFirst
    }

    /// Removes some keys of `slots` other than items, from `position` in hash order on. Returns false if the log has no room.
    ///
    /// The position starts at 0, and returns to 0 after the last key. [`Keyspace::keys_in`](crate::Keyspace::keys_in) tells
    /// when the work is done.
    pub fn remove_keys<L: Log>(
        &mut self,
        slots: &SlotSet,
        position: &mut u64,
        now: UnixMs,
        log: &mut L,
    ) -> bool {
        let owned = self
            .keyspace
            .ownership()
            .map(|ownership| ownership.owned.within(slots));
        assert!(
            owned.is_some_and(|owned| owned.is_empty()),
            "a cleanup removes only foreign keys"
        );
        let mut keys = Vec::new();
        let mut next = *position;
        for _ in 0..CLEANUP_PARTITIONS_MAX {
            let found = self.keyspace.walk_others(0, next, &mut |entry| {
                if slots.contains(slot(entry.key())) {
                    keys.push(entry.key().to_vec());
                }
                keys.len() < CLEANUP_KEYS_MAX
            });
            next = found.unwrap_or(0);
            if next == 0 || keys.len() >= CLEANUP_KEYS_MAX {
                break;
            }
        }
        for key in &keys {
            let reason = DeleteReason::Moved;
            let record = Record::Delete { reason, key };
            if !self.commit_if_reserved(Write::Edit, log, now, 0, &record) {
                return false;
            }
        }
        *position = next;
        true
    }
}
