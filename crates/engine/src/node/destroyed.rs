//! Remembers the operations that ordinary commands have destroyed, until a merge brings them back.
//!
//! `walctl merge` must say whether records can still be missing, but it reads only its source. If that is the log of another
//! shard or of an earlier primary, only this node knows of its own deletions, and whether another merge has undone them.
//!
//! A flush does not name its keys, and the memory for keys is limited. In both cases the node errs on the safe side, and
//! reports a loss until its process ends.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use idem_protocol::{Lsn, UnixMs};

use crate::decision::Merged;

/// The set then has about a megabyte.
const KEYS_MAX: usize = 100_000;

/// The losses since this process began. A replica runs no commands, so it notes none.
#[derive(Debug, Default)]
pub struct Destroyed {
    last: Option<(Lsn, UnixMs)>,
    /// A hash of each key that no merge has brought back.
    missing: HashSet<u64>,
    has_unknown_keys: bool,
    hasher: RandomState,
    last_merge: Option<UnixMs>,
}

impl Destroyed {
    /// The time at which a command has last destroyed an operation.
    pub fn last_time(&self) -> Option<UnixMs> {
        self.last.map(|(_, time)| time)
    }

    /// The lsn of that command, unless merges have undone every loss. A copy of the log that ends at or before it cannot do so.
    pub fn last_lsn_to_undo(&self) -> Option<Lsn> {
        let is_undone = self.missing.is_empty() && !self.has_unknown_keys;
        self.last.filter(|_| !is_undone).map(|(lsn, _)| lsn)
    }

    /// The time of the last IDEMMERGE.
    pub fn last_merge(&self) -> Option<UnixMs> {
        self.last_merge
    }

    /// Notes that the record at `lsn` destroys an operation. A flush has no `key`.
    pub(super) fn add(&mut self, db: u8, key: Option<&[u8]>, lsn: Lsn, now: UnixMs) {
        self.last = Some((lsn, now));
        match key {
            Some(key) if !self.has_unknown_keys && self.missing.len() < KEYS_MAX => {
                self.missing.insert(self.hasher.hash_one((db, key)));
            }
            _ => {
                self.has_unknown_keys = true;
                self.missing = HashSet::new();
            }
        }
    }

    pub(super) fn note_merge(&mut self, db: u8, key: &[u8], merged: Merged, now: UnixMs) {
        self.last_merge = Some(now);
        if merged == Merged::KeyIsBack {
            self.missing.remove(&self.hasher.hash_one((db, key)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LSN: Lsn = Lsn::new(64);
    const NOW: UnixMs = UnixMs::new(1000);

    #[test]
    fn a_loss_is_undone_only_when_every_key_is_known_and_back() {
        for (count, is_flushed, is_undone) in [
            (2, false, true),
            (KEYS_MAX, false, true),
            (KEYS_MAX + 1, false, false),
            (2, true, false),
        ] {
            let mut destroyed = Destroyed::default();
            let keys = Vec::from_iter((0..count).map(usize::to_le_bytes));
            keys.iter().for_each(|key| destroyed.add(0, Some(key), LSN, NOW));
            if is_flushed {
                destroyed.add(0, None, LSN, NOW);
            }
            keys[1..]
                .iter()
                .for_each(|key| destroyed.note_merge(0, key, Merged::KeyIsBack, NOW));
            destroyed.note_merge(1, &keys[0], Merged::KeyIsBack, NOW);
            destroyed.note_merge(0, &keys[0], Merged::NoChange, NOW);
            assert_eq!(destroyed.last_lsn_to_undo(), Some(LSN));

            destroyed.note_merge(0, &keys[0], Merged::KeyIsBack, NOW);
            assert_eq!(destroyed.last_lsn_to_undo().is_none(), is_undone, "{count} keys");
            assert_eq!(destroyed.last_time(), Some(NOW));
        }
    }
}
