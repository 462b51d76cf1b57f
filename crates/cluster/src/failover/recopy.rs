//! The decisions of a node whose log is too damaged to start. It votes, and copies everything from a primary.
//!
//! The node keeps its id. A primary of the stored epoch or a later one has every record that this node has acknowledged,
//! except for those that can no longer commit. The finished copy is thus as good as the lost log.

use idem_link::LinkError;
use idem_link::follower::Fence;
use idem_link::history::check_committed;
use idem_protocol::control::Control;
use idem_protocol::repl::{Hello, HelloEpoch};
use idem_protocol::wal::{EpochReason, Record};
use idem_protocol::{Epoch, Lsn, UnixMs};

use crate::register::{ClockReport, NodeStatus, Problem, Topology, Voter};

/// The state of such a node, from its control file.
#[derive(Clone, Copy, Debug)]
pub struct Recopy<'a>(pub &'a Control);

impl Recopy<'_> {
    /// The node's report. It lets the other members choose a primary, which may need this node's vote on the time.
    pub fn status(self, topology: &Topology, wall: UnixMs) -> NodeStatus {
        // Without a known end, the lost log may have been the longest. It must then prove no other log (rule 7).
        let (log_epoch, durable) = self.last_write().unwrap_or((u64::MAX, Lsn::ZERO));
        NodeStatus {
            version: topology.register.version,
            problem: Some(Problem::Unreadable),
            log_epoch,
            durable,
            is_log_final: true,
            clock: Some(ClockReport::after_start(wall, self.0.clock_offset_ms)),
            ..NodeStatus::default()
        }
    }

    /// The epoch and the end of the lost log, if a clean shutdown has recorded them.
    ///
    /// Epochs without records do not count. The last node of a cluster that shuts down often begins one.
    fn last_write(self) -> Option<(u64, Lsn)> {
        let start = Record::EpochStart {
            epoch: Epoch::default(),
            node: self.0.node,
            previous: Epoch::default(),
            reason: EpochReason::Start,
            horizon: None,
        };
        let mut end = self.0.clean_end?;
        for entry in self.0.history.iter().rev() {
            if end != entry.first_lsn.plus(start.encoded_len()) {
                return Some((entry.epoch.number, end));
            }
            end = entry.first_lsn;
        }
        (end == Lsn::ZERO).then_some((0, end))
    }

    /// The node to copy, if the register names one.
    pub fn source(self, topology: &Topology) -> Option<(&Voter, Fence)> {
        let epoch = topology.register.epoch;
        let primary = topology.register.primary;
        let is_usable = epoch >= self.0.newest_epoch.number && primary != self.0.node;
        if !is_usable {
            return None;
        }
        Some((topology.voter(primary)?, Fence { epoch, primary }))
    }

    /// Fails if the primary lacks records that this node knows to be committed.
    pub fn check(self, primary: &Hello) -> Result<(), LinkError> {
        let committed = self.0.committed;
        // The control file lists an epoch before any of its records counts as synced.
        let known = Hello {
            history: self
                .0
                .history
                .iter()
                .filter(|entry| entry.first_lsn < committed)
                .map(HelloEpoch::from)
                .collect(),
            durable: committed,
            ..primary.clone()
        };
        check_committed(&known, primary, committed)
    }
}

#[cfg(test)]
mod tests {
    use idem_protocol::repl::LinkKind;
    use idem_protocol::{HistoryEntry, NodeId};

    use super::*;

    const OWN: NodeId = NodeId([1; 16]);
    const OTHER: NodeId = NodeId([2; 16]);

    fn epoch(number: u64) -> Epoch {
        Epoch {
            number,
            nonce: number,
        }
    }

    fn control() -> Control {
        let entry = |(number, first)| HistoryEntry {
            epoch: epoch(number),
            node: OTHER,
            first_lsn: Lsn::new(first),
            is_recovery: false,
        };
        Control {
            node: OWN,
            newest_epoch: epoch(3),
            history: [(1, 0), (2, 100), (3, 300)].map(entry).into(),
            committed: Lsn::new(200),
            ..Control::default()
        }
    }

    #[test]
    fn only_another_primary_of_a_current_epoch_is_a_source() {
        for (number, primary, is_source) in [
            (3, OTHER, true),
            (4, OTHER, true),
            (2, OTHER, false),
            (3, OWN, false),
        ] {
            let voter = |id| Voter {
                id,
                address: "a:1".parse().unwrap(),
                peer_port: 2,
                is_witness: false,
            };
            let mut topology = Topology {
                voters: [OWN, OTHER].map(voter).into(),
                ..Topology::default()
            };
            (topology.register.epoch, topology.register.primary) = (number, primary);
            assert_eq!(
                Recopy(&control()).source(&topology).is_some(),
                is_source,
                "{number}"
            );
        }
    }

    #[test]
    fn a_source_needs_every_record_below_the_floor_however_long_its_log_is() {
        for (epochs, end, is_accepted) in [
            (&[(1, 0), (2, 100), (4, 200)][..], 900, true),
            (&[(2, 100), (3, 300)], 900, true),
            (&[(1, 0), (2, 100), (4, 199)], 900, false),
            (&[(1, 0), (4, 100)], 900, false),
            (&[(1, 0), (2, 100)], 199, false),
        ] {
            let entry = |&(number, first)| HelloEpoch {
                epoch: epoch(number),
                first_lsn: Lsn::new(first),
                is_recovery: false,
            };
            let mut primary = idem_link::history::hello(OTHER, LinkKind::Replica, String::new(), None);
            (primary.history, primary.durable) = (epochs.iter().map(entry).collect(), Lsn::new(end));
            assert_eq!(
                Recopy(&control()).check(&primary).is_ok(),
                is_accepted,
                "{epochs:?}"
            );
        }
    }
}
