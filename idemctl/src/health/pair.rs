//! The problems of a primary and its replicas outside a cluster.

use super::Severity::{Critical, Notice, Warning};
use super::problem::{Kind, Problem, problem};
use crate::output::{counted, duration};
use crate::survey::Info;

pub(super) const LAG_MS_MAX: u64 = 5000;

/// The next step if a replica and its primary belong to different deployments.
pub(super) const OTHER_LOG_ADVICE: &str = "If the primary has lost its directory, the replica has the only copy: \
    stop the primary, promote the replica with REPLICAOF NO ONE, and merge any records that the primary has made meanwhile. \
    Empty the replica's directory only if you have restored the primary on purpose.";

pub(super) fn of_primary(info: &Info) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let missing @ 1.. = info.number("sync_replicas_missing") {
        let cause = format!(
            "The primary needs {} more for sync-replicas {}, so it answers NOREPLICAS.",
            counted(missing, "replica"),
            info.number("sync_replicas")
        );
        let next = "Start the replica, and include its address in this command. If its disk is lost, start it with an empty directory. \
            Add a new replica or lower sync-replicas only if no other server has been promoted, is ahead or is foreign.";
        problems.push(problem(Critical, Kind::Noreplicas, cause, next));
    }
    // The server cannot see that the operator has removed the flag. A warning would hide a dead replica from cron.
    if info.is("replicaof_is_set", "1") {
        problems.push(problem(
            Notice,
            Kind::Replicaof,
            "This primary still has the option replicaof, so its next start would be refused.",
            "Remove --replicaof from its flags or its configuration file. This message stays until its next start.",
        ));
    }
    problems
}

/// The problem of a replica that is not a voter. `primary` is the answer of the deployment's primary.
pub(super) fn of_replica(info: &Info, primary: Option<&Info>) -> Option<Problem> {
    let upstream = info.upstream()?;
    if info.is("primary_has_other_log", "1") {
        let cause = format!(
            "The replica is ahead of its primary {upstream}, which has another log and none of its records. \
             The replica keeps its data, serves reads, and does not follow."
        );
        return Some(problem(Critical, Kind::Ahead, cause, OTHER_LOG_ADVICE));
    } else if info.is("replica_is_ahead", "1") {
        let waits_for_replicas = primary.unwrap_or(info).number("data_option_sync-replicas") > 0;
        return Some(of_replica_ahead(&upstream, waits_for_replicas));
    }
    if let Some(error) = info.get("master_link_error") {
        let cause = format!("The replica does not follow {upstream}: {error}.");
        return Some(problem(
            Warning,
            Kind::Disconnected,
            cause,
            "Fix that cause. The replica reconnects by itself.",
        ));
    }
    let lag_ms = info.number("replica_lag_ms");
    let cause = format!("The replica's data is {} old.", duration(lag_ms));
    (lag_ms > LAG_MS_MAX).then(|| {
        problem(
            Warning,
            Kind::Lagging,
            cause,
            "Check its disk and its network, and do not promote it meanwhile.",
        )
    })
}

/// A primary that waits for its replica refuses a merge, and has no new records that a promotion would lose.
fn of_replica_ahead(primary: &str, waits_for_replicas: bool) -> Problem {
    let cause = format!(
        "The replica is ahead of its primary {primary}, which has lost records that clients may have seen. \
         The replica keeps its data, serves reads, and does not follow."
    );
    let mut next = format!("Stop {primary}, and promote this replica with REPLICAOF NO ONE.");
    if !waits_for_replicas {
        let (host, port) = primary.rsplit_once(':').unwrap_or_default();
        next += &format!(
            " Then merge the old primary's directory into it. Or keep {primary}: run `walctl merge DIR --to {primary}` \
             with this replica's directory, and then send REPLICAOF {host} {port} to this replica."
        );
    }
    problem(Critical, Kind::Ahead, cause, &next)
}
