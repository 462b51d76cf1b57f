//! After the faults end, writes succeed and all data nodes become members. One lasting fault only delays writes.
//!
//! A cluster that never replies satisfies all other checks.

use idem_cluster::failover::RemovalReason;
use idem_cluster::register::Topology;

use super::Violation;
use crate::sim::machine::Machine;

/// The limit for a complete recovery. It allows for a slow copy and several failovers.
pub(in crate::sim) const RECOVERY_MS: u64 = 10_000;

/// The limit for [`backs_off`].
pub(in crate::sim) const BACK_OFF_MS: u64 = 300_000;

/// The limit for [`delays_rejoin`].
pub(in crate::sim) const REJOIN_MS: u64 = 600_000;

/// Only a write that is sent this long after the faults counts. An earlier one could precede their last effects.
pub(in crate::sim) const SETTLE_MS: u64 = 300;

/// Whether all machines vote and know the register, and exactly the data nodes are members in the current epoch.
pub(in crate::sim) fn is_complete(topology: &Topology, machines: &[Machine]) -> bool {
    let register = &topology.register;
    let data_nodes = topology.voters.iter().filter(|voter| !voter.is_witness);
    register.members == data_nodes.map(|voter| voter.id).collect()
        && machines.iter().zip(&topology.voters).all(|(machine, voter)| {
            let Some(process) = &machine.process else {
                return false;
            };
            let is_current = (machine.primary().is_some() || process.followed_epoch().is_some())
                && process.engine.epoch().number == register.epoch
                && process.overview().status().has_caught_up;
            machine.id == voter.id
                && process.overview().topology().register == *register
                && (voter.is_witness || is_current)
        })
}

/// Rule 7 leaves one state to the operator: a member has restarted, and the only other member has lost its log. Returns
/// the machine that needs FAILOVER FORCE.
pub(in crate::sim) fn needs_force(topology: &Topology, machines: &[Machine]) -> Option<usize> {
    only_survivor(topology, machines).filter(|index| {
        machines[*index]
            .process
            .as_ref()
            .is_some_and(|process| process.overview().waits_for_member())
    })
}

/// Whether that member still waits for its timeout, which doubles with each epoch that has committed nothing.
pub(in crate::sim) fn backs_off(topology: &Topology, machines: &[Machine]) -> bool {
    only_survivor(topology, machines).is_some_and(|index| machines[index].id != topology.register.primary)
        && needs_force(topology, machines).is_none()
}

/// Whether a primary keeps a node out of the members because it was slow or late.
pub(in crate::sim) fn delays_rejoin(machines: &[Machine]) -> bool {
    let primaries = machines.iter().filter_map(Machine::primary);
    primaries
        .flat_map(|primary| primary.overview().rows())
        .any(|row| {
            matches!(
                row.removal_reason,
                Some(RemovalReason::Slow | RemovalReason::Late)
            )
        })
}

fn only_survivor(topology: &Topology, machines: &[Machine]) -> Option<usize> {
    let members = &topology.register.members;
    let has_survived = |index: &usize| members.contains(&machines[*index].id) && !machines[*index].is_rotten;
    let survivors = Vec::from_iter((0..machines.len()).filter(has_survived));
    (survivors.len() == 1).then(|| survivors[0])
}

pub(in crate::sim) fn require(holds: bool, detail: &str) -> Result<(), Violation> {
    holds.then_some(()).ok_or_else(|| Violation {
        invariant: "liveness",
        detail: detail.to_owned(),
    })
}
