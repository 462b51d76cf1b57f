//! Tells when a shard's moves have ended. A compaction before that would log results again that are about to leave.

use std::time::Duration;

use idem_protocol::Lsn;
use idem_protocol::shard::{MoveStep, Ownership};

/// A shard does not know the plan of a rebalance. idemctl begins or retries the next move within this time.
const QUIET: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct MoveWatch {
    /// The last ownership record that was seen. A short move can begin and end between two calls.
    record: Lsn,
    quiet_at: Duration,
}

impl MoveWatch {
    /// Notes the shard's state, and returns whether further slots may leave soon.
    pub(crate) fn expects_moves(&mut self, ownership: &Ownership, now: Duration) -> bool {
        // An import does not count, because the target may need the space of an earlier, failed one.
        // `Given` does not count either, because it lasts for as long as the target is down.
        let is_giving = ownership
            .move_at(&[MoveStep::Moving, MoveStep::Cleaning])
            .is_some();
        if is_giving || ownership.lsn != self.record {
            self.record = ownership.lsn;
            self.quiet_at = now + QUIET;
        }
        now < self.quiet_at
    }
}

#[cfg(test)]
mod tests {
    use idem_protocol::ClusterId;
    use idem_protocol::shard::{Change, Layout, Move, MoveId, SlotSet};

    use super::{Duration, Lsn, MoveStep, MoveWatch, Ownership, QUIET};

    #[test]
    fn only_the_steps_in_which_the_source_works_postpone_compaction_for_long() {
        let postpones = |step| {
            let shard = ClusterId([1; 16]);
            let mut ownership = Ownership::new(shard, Change::Moving, Layout::new(vec![(shard, Vec::new())]));
            ownership.lsn = Lsn::new(1);
            ownership.open = Some(Move {
                id: MoveId::default(),
                step,
                partner: ClusterId([2; 16]),
                slots: SlotSet::default(),
            });
            let mut watch = MoveWatch::default();
            assert!(watch.expects_moves(&ownership, Duration::ZERO));
            watch.expects_moves(&ownership, QUIET)
        };
        assert_eq!([MoveStep::Moving, MoveStep::Cleaning].map(postpones), [true; 2]);
        assert_eq!(
            [MoveStep::Given, MoveStep::Importing, MoveStep::Received].map(postpones),
            [false; 3]
        );
    }
}
