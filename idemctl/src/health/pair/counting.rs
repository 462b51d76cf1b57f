//! The problems of a primary whose replies wait for more or for fewer replicas than it has.

use idem_tool_client::survey::{Info, Survey};

use super::logs::Server;
use crate::health::Severity::{Critical, Warning};
use crate::health::problem::{Kind, Problem, problem};
use crate::output::counted;
use crate::suggest::Commands;

/// The list of commands never has this step, because an operator may paste all of them.
const BECOME_SINGLE: &str = "make this a single server: see that the replica never starts again, give the clients this server's address, \
    remove its cluster-name, and send REPLICAOF NO ONE SINGLE";

pub(super) fn of_primary(primary: Server<'_>, survey: &Survey, commands: &Commands) -> Option<Problem> {
    let info = primary.info;
    let required = info.sync_replicas?;
    if let Some(missing @ 1..) = info.sync_replicas_missing {
        return Some(of_missing_replicas(primary, required, missing, survey, commands));
    }
    let caught_up = info.replicas_caught_up?;
    if (1..caught_up).contains(&required) {
        let cause = format!(
            "{caught_up} replicas follow this primary, but it waits for {required}. Any one of them can lack records that \
             clients have seen, and one that is not promoted keeps an old primary in service."
        );
        let next = format!("Stop the replica that is not needed, or set sync-replicas to {caught_up}.");
        Some(problem(Warning, Kind::ExtraReplica, cause, &next))
    } else if required == 0 && info.sync_replicas_stored > Some(0) && !info.is_asynchronous() {
        Some(of_serving_alone(primary, caught_up, commands))
    } else if info.awaits_first_replica == Some(true) {
        Some(problem(
            Warning,
            Kind::Alone,
            "The primary has a cluster-name, but no replica has caught up, so clients that ask for that name do not find it.",
            "Start its replica, or wait for it. For a single server, give the clients its address, and remove cluster-name.",
        ))
    } else {
        None
    }
}

fn of_serving_alone(primary: Server<'_>, caught_up: u64, commands: &Commands) -> Problem {
    let cause = "The primary of this pair serves alone, so new records may be on one disk only. After a restart, it waits for a replica.";
    if caught_up == 0 {
        let next = format!(
            "Start a replica. The primary waits for it again once it has caught up. Or {BECOME_SINGLE}."
        );
        return problem(Warning, Kind::Alone, cause, &next);
    }
    let next = "Its replica is connected. Unless you are about to stop that replica, let the primary wait for it again.";
    problem(Warning, Kind::Alone, cause, next).with_command(set_number(primary, caught_up, commands))
}

/// Gives the operator's choices, unless another server shows that this primary may be outdated.
fn of_missing_replicas(
    primary: Server<'_>,
    required: u64,
    missing: u64,
    survey: &Survey,
    commands: &Commands,
) -> Problem {
    let mut cause = format!(
        "The primary waits for {}, and has {missing} too few, so it answers NOREPLICAS.",
        counted(required, "replica"),
    );
    if primary.info.replicas_replaced > Some(0) {
        cause += " A connected replica does not count, because another one had taken its place, and that one may have been promoted.";
    }
    let contradicts = |info: &Info| info.is_serving() || info.replica_is_ahead == Some(true);
    if survey
        .answering()
        .any(|(node, info)| node.address != primary.address && contradicts(info))
    {
        let next = "Follow the other steps of this report. Do not lower sync-replicas or add another replica instead, because \
                    the other server may have records that this one lacks.";
        return problem(Critical, Kind::Noreplicas, cause, next);
    }
    let present = required.saturating_sub(missing);
    let mut choices = match present {
        0 => "serve alone until it is back, with CONFIG SET".to_owned(),
        _ => "retire it for good, with CONFIG SET".to_owned(),
    };
    // A primary of version 0.5.0 stores no number.
    if present == 0 && primary.info.sync_replicas_stored.is_some() {
        choices += &format!(". Or {BECOME_SINGLE}");
    }
    let next = format!(
        "Bring the replica back; status with the addresses of all servers names the steps. Or {choices}. Send no such command if \
         another server may have served clients without this one, because its operations would run again."
    );
    problem(Critical, Kind::Noreplicas, cause, &next).with_command(set_number(primary, present, commands))
}

fn set_number(primary: Server<'_>, number: u64, commands: &Commands) -> String {
    commands.redis_cli(primary.address, &format!("CONFIG SET sync-replicas {number}"))
}

/// The problem of a replica that follows its primary.
pub(super) fn of_replica(replica: &Info) -> Option<Problem> {
    (replica.promotion_needs_force == Some(true)).then(|| {
        problem(
            Warning,
            Kind::Uncounted,
            "The primary does not wait for this replica, so a promotion could lose records.",
            "Wait until it has caught up. If this lasts, follow the primary's problem in this report, and check that the primary has this version.",
        )
    })
}
