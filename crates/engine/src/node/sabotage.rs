//! DELIBERATE BUGS, compiled only with the `sabotage` feature and never released. The crash harness must detect each
//! one.

use idem_protocol::idem::IdemState;
use idem_protocol::wal::{Record, SubRecords};
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::Node;
use crate::log::{Log, Reservation};
use crate::sabotage::Sabotage;
use crate::space::Write;

impl Node {
    /// Switches a bug on.
    pub fn set_sabotage(&mut self, sabotage: Sabotage) {
        self.sabotage = sabotage;
    }

    /// Commits a falsified record, and returns its end. Returns `None` if no bug applies to this record.
    pub(super) fn commit_sabotaged<L: Log>(
        &mut self,
        log: &mut L,
        now: UnixMs,
        db: u8,
        record: &Record<'_>,
    ) -> Option<Lsn> {
        self.commit_without_deadline(log, now, db, record)
            .or_else(|| self.commit_eternal_result(log, now, db, record))
            .or_else(|| self.commit_without_tombstone(log, now, record))
    }

    /// Commits an IDEM transition without its deadline. Returns `None` if the bug does not apply to this record.
    fn commit_without_deadline<L: Log>(
        &mut self,
        log: &mut L,
        now: UnixMs,
        db: u8,
        record: &Record<'_>,
    ) -> Option<Lsn> {
        let Record::IdempotencyPut {
            key,
            deadline,
            record,
            ..
        } = *record
        else {
            return None;
        };
        let broken = self.sabotage == Sabotage::DeadlineInSecondRecord && record.state != IdemState::Aborted;
        if !broken {
            return None;
        }
        let mut value = Vec::new();
        record.encode(&mut value);
        let half = Record::StringPut {
            key,
            deadline: Deadline::NONE,
            value: &value,
        };
        // This record has one more length prefix than the reserved one.
        if log.reserve(Write::Edit, half.encoded_len()) != Reservation::Granted {
            return None;
        }
        self.late.push((db, key.to_vec(), deadline));
        Some(self.commit(log, now, db, &half))
    }

    /// Commits a result with the deadline of its kept record. Returns `None` if the bug does not apply to this record.
    fn commit_eternal_result<L: Log>(
        &mut self,
        log: &mut L,
        now: UnixMs,
        db: u8,
        record: &Record<'_>,
    ) -> Option<Lsn> {
        if self.sabotage != Sabotage::EternalResult {
            return None;
        }
        let mut eternal = *record;
        let Record::IdempotencyPut {
            key,
            deadline,
            record,
            ..
        } = &mut eternal
        else {
            return None;
        };
        let is_kept = self.keyspace.get(db, key)?.deadline() == Deadline::KEPT;
        if !is_kept || record.state != IdemState::Completed || *deadline == Deadline::KEPT {
            return None;
        }
        self.late.push((db, key.to_vec(), *deadline));
        *deadline = Deadline::KEPT;
        Some(self.commit(log, now, db, &eternal))
    }

    /// Commits the edit of one item without its tombstone. Returns `None` if the bug does not apply to this record.
    fn commit_without_tombstone<L: Log>(
        &mut self,
        log: &mut L,
        now: UnixMs,
        record: &Record<'_>,
    ) -> Option<Lsn> {
        let Record::Transaction {
            records: SubRecords::Slice([(_, Record::Tombstone { .. }), (db, edit)]),
        } = record
        else {
            return None;
        };
        if self.sabotage != Sabotage::LostTombstone {
            return None;
        }
        Some(self.commit(log, now, *db, edit))
    }

    /// Ends a file before its last deadline.
    pub(super) fn end_files_early(&mut self) {
        if self.sabotage == Sabotage::FileRemovedEarly {
            let due = self.catalog().listed().next();
            if let Some(file) = due {
                self.catalog_mut().drop_file(file.id);
            }
        }
    }

    /// Logs the deadlines that `commit_without_deadline` or `commit_eternal_result` omitted.
    pub(super) fn append_late_deadlines<L: Log>(&mut self, now: UnixMs, log: &mut L) {
        for (db, key, deadline) in std::mem::take(&mut self.late) {
            let record = Record::DeadlinePut { key: &key, deadline };
            if log.reserve(Write::Edit, record.encoded_len()) == Reservation::Granted {
                let time = now.max(self.barrier.log_time());
                self.commit(log, time, db, &record);
            } else {
                self.late.push((db, key, deadline));
            }
        }
    }
}
