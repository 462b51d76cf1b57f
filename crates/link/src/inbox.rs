//! Received records that wait for space in the replica's log.

use std::collections::VecDeque;

use idem_protocol::wal::{RawRecord, scan};

use crate::error::LinkError;

/// The records of one link, in order. The receiver bounds their size. The owner drops the inbox with its link.
#[derive(Debug, Default)]
pub struct Inbox(VecDeque<Vec<u8>>);

impl Inbox {
    /// Adds the bytes of [`FollowerStep::Records`](crate::follower::FollowerStep::Records).
    pub fn push(&mut self, records: Vec<u8>) {
        self.0.push_back(records);
    }

    /// The size of all waiting records.
    pub fn bytes(&self) -> u64 {
        self.0.iter().map(|records| records.len() as u64).sum()
    }

    /// The size of the next record.
    pub fn next_record_bytes(&self) -> Option<u64> {
        RawRecord::declared_len(self.0.front()?)
    }

    /// Passes the records to `append` until it returns false, which means that the log has no room.
    ///
    /// # Errors
    /// `append` has rejected a record. The link must end.
    pub fn drain(
        &mut self,
        mut append: impl FnMut(&RawRecord<'_>) -> Result<bool, String>,
    ) -> Result<(), LinkError> {
        while let Some(mut records) = self.0.pop_front() {
            let mut stopped_at = None;
            for (at, raw) in scan::records(&records) {
                let invalid = |reason| {
                    LinkError::Protocol(format!("the record at lsn {} is invalid: {reason}", raw.lsn))
                };
                if !append(&raw).map_err(invalid)? {
                    stopped_at = Some(at);
                    break;
                }
            }
            if let Some(at) = stopped_at {
                records.drain(..at);
                self.0.push_front(records);
                break;
            }
        }
        Ok(())
    }
}
