//! The updates of the control file that the state machine asks for.

use idem_link::NodeList;
use idem_protocol::Epoch;
use idem_protocol::control::{Control, PendingChange, Role};
use idem_protocol::horizon::HorizonCause;

use super::pairing::PairMarks;

/// An update of the control file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlChange {
    /// REPLICAOF, or new voters of the followed cluster. The text is the primary's address with the known voters.
    ReplicaOf(Option<String>),
    /// `REPLICAOF NO ONE AT`. Unlike any other promotion, it makes no horizon due.
    LosslessPromotion,
    /// The node belongs to a cluster.
    ClusterRole,
    /// The node knows of this epoch.
    Epoch(Epoch),
    /// The replica has met a primary that lacks some of its records.
    Ahead,
    /// The replica follows this epoch, so it is no longer ahead.
    Following {
        /// The primary's epoch.
        epoch: Epoch,
        /// The primary's clock minus the local wall clock.
        clock_offset_ms: i64,
    },
    /// The server's clock minus the wall clock.
    ClockOffset(i64),
    /// FAILOVER FORCE: this node's next epoch may lack acknowledged records, even if a restart comes first.
    ForcedFailover,
    /// The replicas that a primary waits for, or whether a replica counts.
    Pair(PairMarks),
}

impl ControlChange {
    /// Changes `control`.
    pub fn apply(&self, control: &mut Control) {
        match self {
            ControlChange::ReplicaOf(Some(field)) => {
                control.role = Role::Replica;
                control.primary_address.clone_from(field);
            }
            ControlChange::ReplicaOf(None) => {
                if control.role == Role::Replica {
                    control.horizon_due = Some(HorizonCause::Promotion);
                }
                ControlChange::LosslessPromotion.apply(control);
            }
            ControlChange::LosslessPromotion => {
                if control.role == Role::Replica {
                    let (_, voters) = NodeList::split(&control.primary_address);
                    let mut marks = PairMarks::of(control);
                    marks.promote(!voters.is_empty());
                    marks.apply(control);
                }
                (control.role, control.pending_change) = (Role::Primary, PendingChange::None);
                control.primary_address.clear();
            }
            ControlChange::Ahead => control.pending_change = PendingChange::Ahead,
            ControlChange::ClusterRole => {
                control.role = Role::ClusterNode;
                control.primary_address = String::new();
                PairMarks::default().apply(control);
            }
            ControlChange::Epoch(epoch) => control.newest_epoch = control.newest_epoch.max(*epoch),
            ControlChange::Following {
                epoch,
                clock_offset_ms,
            } => {
                control.newest_epoch = control.newest_epoch.max(*epoch);
                control.clock_offset_ms = *clock_offset_ms;
                control.pending_change = PendingChange::None;
                control.horizon_due = None;
            }
            ControlChange::ForcedFailover => control.horizon_due = Some(HorizonCause::ForcedFailover),
            ControlChange::Pair(marks) => marks.apply(control),
            ControlChange::ClockOffset(ms) => control.clock_offset_ms = *ms,
        }
    }
}
