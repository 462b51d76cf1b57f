//! Which node has written a source, and through which epochs.

use idem_cli::info::Recovery;
use idem_protocol::{Epoch, HistoryEntry, Lsn, NodeId};

pub(super) struct Origin<'a> {
    /// The node whose directory this is.
    pub(super) node: NodeId,
    pub(super) history: &'a [HistoryEntry],
    pub(super) end: Lsn,
    /// The first lsn of a log in `diverged/`, which has only the records that its cluster has dropped, and no earlier history.
    pub(super) tail_start: Option<Lsn>,
    /// The node was promoted or repaired, and has not begun its next epoch yet.
    pub(super) is_recovery_due: bool,
}

impl Origin<'_> {
    /// The position at which the source leaves `epoch`, or ends in it.
    pub(super) fn end_of(&self, epoch: Epoch) -> Option<Lsn> {
        Some(self.after(epoch)?.first().map_or(self.end, |next| next.first_lsn))
    }

    /// Whether the node has begun the last epoch of its log. It has then written the last records itself.
    pub(super) fn was_last_primary(&self) -> bool {
        self.history.last().is_some_and(|last| last.node == self.node)
    }

    /// Whether an operator has promoted, restored or repaired the source, after `epoch` or at any time.
    pub(super) fn has_recovery(&self, after: Option<Epoch>) -> bool {
        let later = after.and_then(|epoch| self.after(epoch)).unwrap_or(self.history);
        self.is_recovery_due || later.iter().any(|entry| entry.is_recovery)
    }

    pub(super) fn reaches(&self, recovery: &Recovery) -> bool {
        self.tail_start == Some(recovery.lsn) || self.end_of(recovery.left_epoch) >= Some(recovery.lsn)
    }

    /// Whether the source has every record after the point that it [reaches](Origin::reaches).
    ///
    /// A node that has taken over by an election or a planned switch has all records of its predecessor. A node that was
    /// promoted may not, and one that was repaired can lack even its own.
    pub(super) fn is_lost_primary(&self, recovery: &Recovery) -> bool {
        match self.after(recovery.left_epoch) {
            Some(_) => self.was_last_primary() && !self.has_recovery(Some(recovery.left_epoch)),
            None => {
                self.node == recovery.left_node && self.history.iter().all(|entry| entry.node == self.node)
            }
        }
    }

    fn after(&self, epoch: Epoch) -> Option<&[HistoryEntry]> {
        let index = self.history.iter().position(|entry| entry.epoch == epoch)?;
        Some(&self.history[index + 1..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 16]);
    const C: NodeId = NodeId([3; 16]);

    fn epoch(number: u64) -> Epoch {
        Epoch { number, nonce: 7 }
    }

    #[test]
    fn only_a_log_with_the_last_records_of_the_left_epoch_is_the_lost_primary() {
        let recovery = Recovery {
            left_epoch: epoch(1),
            left_node: A,
            lsn: Lsn::new(500),
            epoch: epoch(9),
        };
        let entry = |number, node, first_lsn, is_recovery| HistoryEntry {
            epoch: epoch(number),
            node,
            first_lsn: Lsn::new(first_lsn),
            is_recovery,
        };
        let first = entry(1, A, 0, false);
        for (case, node, history, end, tail_start, expected) in [
            ("nothing lost", A, vec![first], 500, None, true),
            ("older copy", A, vec![first], 499, None, false),
            (
                "restarted",
                A,
                vec![first, entry(2, A, 600, false)],
                700,
                None,
                true,
            ),
            (
                "reverted",
                A,
                vec![first, entry(2, A, 400, false)],
                700,
                None,
                false,
            ),
            ("replica", C, vec![first], 700, None, false),
            (
                "elected",
                C,
                vec![first, entry(2, C, 600, false)],
                700,
                None,
                true,
            ),
            (
                "replaced",
                A,
                vec![first, entry(2, C, 600, false)],
                700,
                None,
                false,
            ),
            (
                "promoted too",
                C,
                vec![first, entry(2, C, 600, true)],
                700,
                None,
                false,
            ),
            (
                "repaired",
                A,
                vec![first, entry(2, A, 600, true)],
                700,
                None,
                false,
            ),
            ("other log", A, vec![entry(5, A, 0, false)], 700, None, false),
            ("its tail", A, vec![], 700, Some(500), true),
            ("a replica's tail", C, vec![], 700, Some(500), false),
            ("a later tail", A, vec![], 700, Some(600), false),
        ] {
            let origin = Origin {
                node,
                history: &history,
                end: Lsn::new(end),
                tail_start: tail_start.map(Lsn::new),
                is_recovery_due: false,
            };
            assert_eq!(
                origin.reaches(&recovery) && origin.is_lost_primary(&recovery),
                expected,
                "{case}"
            );
        }
    }
}
