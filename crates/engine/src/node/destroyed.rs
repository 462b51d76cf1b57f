//! Remembers the operations that ordinary commands have destroyed, until a merge brings them back or they would have expired.
//!
//! `walctl merge` must say whether records can still be missing, but it reads only its source. If that is the log of another
//! shard or of an earlier primary, only this node knows of its own deletions, and whether another merge has undone them.
//!
//! A flush does not name its keys, and the memory for keys is limited. In both cases the node errs on the safe side, and
//! reports a loss until its process ends.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use idem_protocol::{Deadline, Lsn, UnixMs};

/// The map is pruned when it has doubled, so it stays below twice this size, which is about 8 MB.
const KEYS_MAX: usize = 100_000;

/// A database, and the hash of a key in it.
pub(super) type KeyId = (u8, u64);

/// The losses since this process began. A replica runs no commands, so it notes none.
#[derive(Debug, Default)]
pub struct Destroyed {
    last_time: Option<UnixMs>,
    /// The command that has first hit each key, and the deadline that the key had until then.
    missing: BTreeMap<KeyId, (Lsn, Deadline)>,
    /// The size of `missing` after it was last pruned.
    pruned_len: usize,
    /// The first command whose keys are not in `missing`.
    first_unknown: Option<Lsn>,
    last_lsn: Lsn,
}

impl Destroyed {
    /// The time at which a command has last destroyed an operation.
    pub fn last_time(&self) -> Option<UnixMs> {
        self.last_time
    }

    /// The part of the log that has all commands which are not undone. This visits each missing key.
    pub fn to_undo(&self, now: UnixMs) -> Option<RangeInclusive<Lsn>> {
        let live = self
            .missing
            .values()
            .filter(|(_, deadline)| !deadline.has_expired(now));
        Some(live.map(|(lsn, _)| *lsn).chain(self.first_unknown).min()?..=self.last_lsn)
    }

    /// Notes that the record at `lsn` destroys an operation, which had this deadline. A flush has no `operation`.
    pub(super) fn add(&mut self, operation: Option<(KeyId, Deadline)>, lsn: Lsn, now: UnixMs) {
        (self.last_time, self.last_lsn) = (Some(now), lsn);
        if let Some((key, deadline)) = operation {
            let (_, latest) = self.missing.entry(key).or_insert((lsn, deadline));
            *latest = deadline.max(*latest);
        }
        if self.missing.len() > 2 * self.pruned_len {
            self.missing.retain(|_, (_, deadline)| !deadline.has_expired(now));
            self.pruned_len = self.missing.len();
        }
        if operation.is_none() || self.pruned_len > KEYS_MAX {
            self.first_unknown = Some(self.to_undo(now).map_or(lsn, |lsns| *lsns.start()));
            (self.missing, self.pruned_len) = (BTreeMap::new(), 0);
        }
    }

    /// Notes that a merge has brought `key` back.
    pub(super) fn remove(&mut self, key: KeyId) {
        self.missing.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs::new(1000);
    const DEADLINE: Deadline = Deadline::at(2000);

    fn lsns(first: u64, last: u64) -> Option<RangeInclusive<Lsn>> {
        Some(Lsn::new(first)..=Lsn::new(last))
    }

    fn with_keys(count: u64) -> Destroyed {
        let mut destroyed = Destroyed::default();
        (1..=count).for_each(|key| destroyed.add(Some(((0, key), DEADLINE)), Lsn::new(key), NOW));
        destroyed
    }

    #[test]
    fn a_loss_ends_when_every_key_is_back_or_would_have_expired() {
        let mut destroyed = with_keys(3);
        assert_eq!(destroyed.to_undo(NOW), lsns(1, 3));
        assert_eq!(destroyed.to_undo(UnixMs::new(2001)), None);
        [(0, 1), (1, 2), (0, 3)]
            .into_iter()
            .for_each(|key| destroyed.remove(key));
        assert_eq!(destroyed.to_undo(NOW), lsns(2, 3));
        destroyed.remove((0, 2));
        assert_eq!((destroyed.to_undo(NOW), destroyed.last_time()), (None, Some(NOW)));
    }

    #[test]
    fn a_flush_or_too_many_keys_stay_a_loss() {
        let max = KEYS_MAX as u64;
        for (count, is_flushed, expected) in [
            (max, false, None),
            (2 * max, false, lsns(1, 2 * max)),
            (2, true, lsns(1, 3)),
        ] {
            let mut destroyed = with_keys(count);
            if is_flushed {
                destroyed.add(None, Lsn::new(count + 1), NOW);
            }
            (1..=count).for_each(|key| destroyed.remove((0, key)));
            assert_eq!(destroyed.to_undo(NOW), expected);
        }
    }
}
