//! Decides whether a running server should get clients.

use std::time::Duration;

use idem_cluster::role::{ClusterState, LinkState};
use idem_protocol::Lsn;

use crate::core::figures::{ShownRole, replica_lag, role};
use crate::core::{Core, Phase};

/// A log write that takes longer than this indicates a frozen disk.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) const LOADING: &str = "loading: the server is recovering its log";

/// The role of a ready node, or the reason why the node is not ready. A reason is constant, so it cannot leak data.
pub(super) type Readiness = Result<&'static str, &'static str>;

/// A primary with full memory or a full disk stays ready, because running operations must still reach it to complete.
pub(super) fn readiness(core: &Core) -> Readiness {
    match core.state.phase {
        Phase::Serving => {}
        Phase::Loading => return Err(LOADING),
        Phase::Copying => return Err("copying: this replica is making its first copy"),
        Phase::Restarting => {
            return Err("restarting: the server is loading a new copy or truncating its log");
        }
        Phase::Stopping => return Err("stopping: the server is shutting down"),
    }
    if core.state.stats.write_wait() > WRITE_WAIT_MAX {
        return Err("disk: a log write does not finish");
    }
    if let Some(cluster) = core.state.role.cluster() {
        if cluster.state() == ClusterState::Forming && core.node.appended() > Lsn::ZERO {
            return Err("founding: this node has data, and waits for the other nodes of a new cluster");
        }
        check_cluster(cluster.state(), cluster.refuses_outdated_reads())?;
    }
    if core.state.role.missing_replicas() > 0 {
        return Err("noreplicas: fewer replicas follow this primary than it waits for");
    }
    let role = role(&core.state, &core.node);
    if role == ShownRole::Replica {
        check_replica(core)?;
    }
    Ok(role.name())
}

/// `walctl bootstrap` tells from the first word of a reason whether the node belongs to a cluster.
fn check_cluster(state: ClusterState, is_outdated: bool) -> Result<(), &'static str> {
    match state {
        // A switchover delays commands for less than a second.
        ClusterState::Paused => Ok(()),
        // A damaged node still answers correctly, and it may be the primary.
        ClusterState::Ok | ClusterState::Damaged if !is_outdated => Ok(()),
        ClusterState::Ok | ClusterState::Damaged | ClusterState::Syncing => {
            Err("syncing: this node has not caught up with the primary, or waits to rejoin")
        }
        ClusterState::Forming => Err("forming: this node does not belong to a cluster yet"),
        ClusterState::Electing => Err("electing: this node sees no primary"),
        ClusterState::NoReplicas => Err("noreplicas: this primary reaches too few members"),
        ClusterState::Conflict => {
            Err("conflict: the cluster's history is missing committed records of this node")
        }
        ClusterState::Removed => Err("removed: the cluster has removed this node"),
    }
}

fn check_replica(core: &Core) -> Result<(), &'static str> {
    let upstream = core.state.role.upstream();
    let link = upstream.ok_or("disconnected: this replica follows no primary")?;
    let lag_max = Duration::from_millis(core.state.config.options().ready_max_lag_ms);
    let lag = replica_lag(&core.state, &core.node);
    match link.state() {
        _ if core.state.role.is_replica_unwritable() => Err("disk: the log disk of this replica is full"),
        LinkState::Down | LinkState::Connecting => Err("disconnected: the link to the primary is down"),
        LinkState::Copying => Err("copying: this replica is making a new copy"),
        LinkState::Up if lag.is_some_and(|lag| lag <= lag_max) => Ok(()),
        LinkState::Up => Err("lagging: the data of this replica is older than ready-max-lag-ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterState, check_cluster};

    #[test]
    fn each_cluster_state_is_ready_or_names_itself() {
        for state in ClusterState::ALL {
            match check_cluster(state, false) {
                Ok(()) => assert!(["ok", "damaged", "paused"].contains(&state.name())),
                Err(reason) => assert!(reason.starts_with(state.name()), "{reason}"),
            }
        }
        assert!(check_cluster(ClusterState::Ok, true).is_err());
    }
}
