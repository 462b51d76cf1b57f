//! DELIBERATE BUGS, compiled only with the `sabotage` feature and never released. The crash harness must detect each
//! one.

use idem_protocol::idem::IdemState;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::Node;
use crate::log::{Log, Reservation};

/// The deliberate bug to enable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    /// No bug.
    #[default]
    None,
    /// The barrier is the appended lsn, so replies are sent before their data is on disk.
    ReplyBeforeSync,
    /// An IDEM transition logs its value now and its deadline with the next command or tick. A crash between the two
    /// leaves a record that never expires.
    DeadlineInSecondRecord,
    /// Pub/Sub messages are sent before the publisher's writes are on disk.
    MessageBeforeSync,
}

/// Deadlines that were not written with their values.
pub(super) type LateDeadlines = Vec<(u8, Vec<u8>, Deadline)>;

impl Node {
    /// Whether Pub/Sub messages bypass the barrier.
    pub fn messages_skip_barrier(&self) -> bool {
        self.config.sabotage == Sabotage::MessageBeforeSync
    }

    /// Commits an IDEM transition without its deadline. Returns `None` if the bug does not apply to this record.
    pub(super) fn commit_without_deadline<L: Log>(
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
        } = *record
        else {
            return None;
        };
        let broken =
            self.config.sabotage == Sabotage::DeadlineInSecondRecord && record.state != IdemState::Aborted;
        if !broken {
            return None;
        }
        let mut value = Vec::new();
        record.encode(&mut value);
        self.late.push((db, key.to_vec(), deadline));
        Some(self.commit(
            log,
            now,
            db,
            &Record::StringPut {
                key,
                deadline: Deadline::NONE,
                value: &value,
            },
        ))
    }

    /// Logs the deadlines that `commit_without_deadline` omitted.
    pub(super) fn append_late_deadlines<L: Log>(&mut self, now: UnixMs, log: &mut L) {
        for (db, key, deadline) in std::mem::take(&mut self.late) {
            let record = Record::DeadlinePut { key: &key, deadline };
            if log.reserve(record.encoded_len()) == Reservation::Granted {
                let time = now.max(self.barrier.log_time());
                self.commit(log, time, db, &record);
            } else {
                self.late.push((db, key, deadline));
            }
        }
    }
}
