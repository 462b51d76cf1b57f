//! A proposed register, with the sender's situation at its decision.

use idem_cluster::register::Register;
use idem_cluster::role::{ClusterState, NodeRow, Overview};

pub(super) struct Proposal {
    pub(super) register: Register,
    /// Whether the sender needed another member. A later ack of the same step can end that need.
    pub(super) lacked_members: bool,
}

impl Proposal {
    pub(super) fn new(register: Register, sender: Overview<'_>) -> Proposal {
        let members = &sender.topology().register.members;
        let is_fit = |row: &&NodeRow| {
            members.contains(&row.id) && row.status.is_none_or(|status| status.problem.is_none())
        };
        let fit_count = sender.rows().iter().filter(is_fit).count();
        Proposal {
            register,
            lacked_members: sender.state() != ClusterState::Ok
                || sender.lacks_members()
                || fit_count < members.len().max(2),
        }
    }
}
