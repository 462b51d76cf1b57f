//! Finds the records that outlive their result file's last deadline, after PERSIST or EXPIRE, and the records of a
//! damaged file.
//!
//! One such record would keep a whole file. The caller brings it back into memory, and it later spills into a new file.

use std::collections::BTreeMap;

use idem_protocol::UnixMs;
use idem_protocol::results::FileId;

use super::files::{Files, GRACE_MS, deadline_ms};
use super::loads::Load;
use crate::keyspace::Keyspace;

/// One step visits this many partitions, which takes about a millisecond.
const PARTITIONS_PER_STEP: usize = 16;
/// One step stops after finding records of this total length.
const STEP_BYTES_MAX: usize = 4 << 20;

/// An incremental scan of the keyspace. It runs only while a file is overdue.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// The overdue files and their last deadlines. They are empty between two scans.
    files: BTreeMap<FileId, u64>,
    db: u8,
    position: u64,
}

impl Search {
    pub(super) fn start_if_needed(&mut self, files: &mut Files, keyspace: &Keyspace, now: UnixMs) {
        // A backlog of expired entries starts a search too. It ends when they are gone.
        self.files.retain(|id, _| keyspace.refers_to(*id));
        if self.files.is_empty() {
            (self.db, self.position) = (0, 0);
            self.files = files.take_overdue(keyspace, now.get().saturating_sub(GRACE_MS));
        }
    }

    pub(super) fn includes(&self, id: FileId) -> bool {
        self.files.contains_key(&id)
    }

    pub(super) fn step(&mut self, keyspace: &Keyspace) -> Vec<Load> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for _ in 0..PARTITIONS_PER_STEP {
            if self.files.is_empty() || bytes >= STEP_BYTES_MAX {
                break;
            }
            let db = self.db;
            let next = keyspace.walk(db, self.position, &mut |entry| {
                if let Some(reference) = entry.reference()
                    && self
                        .files
                        .get(&reference.file)
                        .is_some_and(|last| deadline_ms(entry.deadline()) > *last)
                {
                    let key: Box<[u8]> = entry.key().into();
                    bytes += key.len() + reference.value_bytes as usize;
                    found.push(Load { db, key, reference });
                }
                bytes < STEP_BYTES_MAX
            });
            let next_db = || (db..=u8::MAX).skip(1).find(|db| keyspace.len(*db) > 0);
            match next
                .map(|position| (db, position))
                .or_else(|| Some((next_db()?, 0)))
            {
                Some(next) => (self.db, self.position) = next,
                None => *self = Search::default(),
            }
        }
        found.sort_unstable_by_key(|load| load.reference);
        found
    }
}
