//! Schedules the repair of damaged result files, one at a time.
//!
//! A node with an intact copy can return at any time, so attempts are frequent. They are also cheap, because they skip the
//! copies that are known to be bad. A rare attempt reads those again: a disk can recover, and a peer can get a new file.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_protocol::UnixMs;
use idem_protocol::results::FileId;
use idem_wal::results::BadCopies;

use crate::messages::Effect;
use crate::turn::Turn;

/// The delay between two attempts doubles up to the maximum.
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(60);
/// The delay between two reads of the same bad copy also doubles.
const REREAD_DELAY_MIN: Duration = Duration::from_secs(60);
const REREAD_DELAY_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
struct Damage {
    try_at: Duration,
    /// Zero before the first attempt has failed.
    delay: Duration,
    bad: BadCopies,
    reread_at: Duration,
    reread_delay: Duration,
}

/// What a failed attempt has changed.
#[derive(Debug, Default)]
pub(crate) struct Failure {
    pub(crate) is_first: bool,
    /// The attempt has checked the node's own copy, which is new or was due again.
    pub(crate) has_checked_own: bool,
}

impl Damage {
    /// Returns the copies that the attempt skips.
    fn begin_attempt(&mut self, now: Duration) -> BadCopies {
        if now >= self.reread_at {
            self.reread_delay = (2 * self.reread_delay).clamp(REREAD_DELAY_MIN, REREAD_DELAY_MAX);
            self.reread_at = now + self.reread_delay;
            self.bad = BadCopies::default();
        }
        self.bad.clone()
    }

    fn fail(&mut self, bad: BadCopies, now: Duration) -> Failure {
        let failure = Failure {
            is_first: self.delay.is_zero(),
            has_checked_own: bad.own.is_none() || bad.own != self.bad.own,
        };
        self.delay = (2 * self.delay).clamp(DELAY_MIN, DELAY_MAX);
        self.try_at = now + self.delay;
        self.bad = bad;
        failure
    }
}

#[derive(Debug, Default)]
pub(crate) struct FileRepairs {
    damaged: BTreeMap<FileId, Damage>,
    is_running: bool,
    /// A replica may lack the files that had expired by this time, because an earlier run has removed them.
    pub(crate) expired_until: UnixMs,
}

impl FileRepairs {
    /// The damaged files.
    pub(crate) fn files(&self) -> impl ExactSizeIterator<Item = FileId> {
        self.damaged.keys().copied()
    }

    pub(crate) fn is_damaged(&self, id: FileId) -> bool {
        self.damaged.contains_key(&id)
    }

    /// Whether the file is still damaged after an attempt.
    pub(crate) fn has_failed(&self, id: FileId) -> bool {
        self.damaged
            .get(&id)
            .is_some_and(|damage| !damage.delay.is_zero())
    }

    /// Returns whether the damage is news. No read keeps its file, so a file that has died meanwhile does not count.
    pub(crate) fn found<L>(&mut self, id: FileId, turn: &Turn<'_, L>) -> bool {
        let is_news = is_needed(id, self.expired_until, turn) && !self.is_damaged(id);
        if is_news {
            self.damaged.insert(id, Damage::default());
        }
        is_news
    }

    pub(crate) fn advance<L>(&mut self, turn: &mut Turn<'_, L>) {
        self.damaged
            .retain(|id, _| is_needed(*id, self.expired_until, turn));
        if self.is_running || turn.inputs.is_stopping {
            return;
        }
        let next = self.damaged.iter_mut().min_by_key(|(_, damage)| damage.try_at);
        if let Some((id, damage)) = next
            && damage.try_at <= turn.inputs.now
            && let Some(file) = turn.node.catalog().file(*id)
        {
            self.is_running = true;
            turn.emit(Effect::Repair(file.listed, damage.begin_attempt(turn.inputs.now)));
        }
    }

    /// Ends the attempt for a file that is intact or dead.
    pub(crate) fn finished(&mut self, id: FileId) {
        assert!(self.is_running, "the caller reports each repair once");
        self.is_running = false;
        self.damaged.remove(&id);
    }

    pub(crate) fn failed(&mut self, id: FileId, bad: BadCopies, now: Duration) -> Failure {
        assert!(self.is_running, "the caller reports each repair once");
        self.is_running = false;
        let damage = self.damaged.get_mut(&id);
        damage.map(|damage| damage.fail(bad, now)).unwrap_or_default()
    }
}

fn is_needed<L>(id: FileId, expired_until: UnixMs, turn: &Turn<'_, L>) -> bool {
    let time = match turn.node.is_replica() {
        true => turn.inputs.time.max(expired_until),
        false => turn.inputs.time,
    };
    let file = turn.node.catalog().file(id);
    file.is_some_and(|file| !file.listed.last_deadline.has_expired(time))
}

#[cfg(test)]
mod tests {
    use idem_wal::results::FileVersion;

    use super::*;

    #[test]
    fn a_day_of_failures_has_an_attempt_a_minute_a_read_an_hour_and_one_report() {
        let bad = BadCopies {
            own: Some(FileVersion::default()),
            peers: ["peer:1".to_owned()].into(),
        };
        let mut damage = Damage::default();
        let mut reads = 0;
        let mut reports = 0;
        while damage.try_at < Duration::from_secs(86_400) {
            let now = damage.try_at;
            let reads_all = damage.begin_attempt(now) == BadCopies::default();
            let failure = damage.fail(bad.clone(), now);
            assert_eq!(failure.has_checked_own, reads_all);
            assert!(damage.try_at <= now + Duration::from_secs(60));
            reads += u32::from(reads_all);
            reports += u32::from(failure.is_first);
        }
        assert_eq!((reads, reports), (29, 1));
    }
}
