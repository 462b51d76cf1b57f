//! After the faults end, writes succeed and all data nodes become members. One lasting fault only delays writes.
//!
//! A cluster that never replies satisfies all other checks.

use idem_cluster::Topology;

use super::Violation;
use crate::sim::faults::Fault;
use crate::sim::machine::Machine;

/// The limit for a complete recovery. It allows for a slow copy and several failovers.
pub(in crate::sim) const RECOVERY_MS: u64 = 10_000;

/// Only a write that is sent this long after the faults counts. An earlier one could precede their last effects.
pub(in crate::sim) const SETTLE_MS: u64 = 300;

/// The limit for the next successful write after `fault` has hit a complete cluster.
pub(in crate::sim) fn outage_limit_ms(fault: Fault) -> u64 {
    match fault {
        // The primary notices the stall after the member timeout, and only then stops its heartbeats.
        Fault::StallDisk => 4000,
        // A primary without acks closes its links after the failover timeout.
        Fault::Deaf => 5000,
        // A member may first wait for another one that has a longer log but does not ask.
        Fault::CutRaftAndOneLink | Fault::RestartDeaf => 7000,
        _ => 3000,
    }
}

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
                && !process.overview().has_unproven_tail();
            machine.id == voter.id
                && process.overview().topology().register == *register
                && (voter.is_witness || is_current)
        })
}

/// Rule 7 leaves one state to the operator: a member has an unproven tail, and the only other member has lost its disk.
pub(in crate::sim) fn needs_restore(topology: &Topology, machines: &[Machine]) -> bool {
    let members = &topology.register.members;
    let survivors: Vec<&Machine> = machines
        .iter()
        .filter(|machine| members.contains(&machine.id))
        .collect();
    members.len() > 1
        && matches!(survivors[..], [Machine { process: Some(process), .. }] if process.overview().has_unproven_tail())
}

pub(in crate::sim) fn require(holds: bool, detail: &str) -> Result<(), Violation> {
    holds.then_some(()).ok_or_else(|| Violation {
        invariant: "liveness",
        detail: detail.to_owned(),
    })
}
