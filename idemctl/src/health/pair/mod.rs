//! The problems of a primary and its replicas outside a cluster.
//!
//! A server sees only its own log, so it cannot know whether it should be promoted, emptied or kept. idemctl asks both, and is
//! therefore the only place that gives such steps. They follow three rules:
//!
//! 1. **Of two logs, the one with the later promotion stays,** because an operator has chosen it. Without such a promotion, a
//!    primary that lacks records of its replica has lost them, and the replica's log stays.
//! 2. **A log that is put aside is merged,** unless it is known to have no record that a client has seen and the other log lacks.
//!    The workers pause until then, so even a wrong choice in rule 1 loses nothing.
//!    Where that depends on a server which does not answer, status asks the operator, and gives the steps for each answer.
//! 3. **No step gives a primary a replica before the other server's log is known,** or the operator has answered that question. An
//!    outdated primary is stopped only for as long as it has no replica.

mod counting;
mod logs;
mod roles;
mod steps;

use idem_tool_client::survey::{Info, Node, Survey};

use self::logs::Server;
pub(super) use self::roles::{of_no_primary, of_several_primaries, of_silent_server};
use self::steps::{FOLLOW_OTHER_STEPS, OldLog, Steps};
use super::Severity::{Critical, Warning};
use super::problem::{Kind, Problem, problem};
use crate::output::duration;
use crate::suggest::Commands;

pub(super) const LAG_MS_MAX: u64 = 5000;

/// The next step if a replica and its primary belong to different deployments. idemctl reads only one of them.
pub(super) const OTHER_LOG_ADVICE: &str = "If these servers are a pair, one has begun a new log on an empty directory, or \
    follows a wrong address. Run status with each address alone, to see which server lacks your records. Pause the workers, stop \
    that server, and run status again. If it has served clients, merge its directory as in \"A wrong volume\" in undo-a-deletion.md. \
    Restart the clients that have started meanwhile, because they have pinned its id. \
    Start the other server empty only if you have restored its primary on purpose.";

/// The primary outside a cluster, if `replica` tries another address, at which no server or only a replica answers.
fn primary_elsewhere<'a>(replica: &Info, survey: &'a Survey) -> Option<Server<'a>> {
    let upstream = replica.upstream()?;
    let node = survey.nodes.iter().find(|node| node.address == upstream)?;
    let is_wrong = node.is_silent() || node.info.as_ref().is_ok_and(|info| info.upstream().is_some());
    survey
        .primary()
        .map(Server::new)
        .filter(|_| is_wrong && survey.cluster.is_none())
}

/// The problems that only a primary reports.
pub(super) fn of_primary(primary: (&Node, &Info), survey: &Survey, commands: &Commands) -> Vec<Problem> {
    let (_, info) = primary;
    let mut problems = Vec::from_iter(counting::of_primary(Server::new(primary), survey, commands));
    for (replica, copy) in info.replica_copies_refused.iter().flatten() {
        let cause = format!(
            "The replicas {replica} and {copy} have the same id, so one directory is a copy of the other. The primary refuses \
             {copy}, which therefore lacks records that clients have seen."
        );
        let next = "Stop one of the two for good, and promote neither until status is healthy.";
        problems.push(problem(Critical, Kind::SameId, cause, next));
    }
    if info.replicaof_is_set == Some(true) {
        problems.push(problem(
            Warning,
            Kind::Replicaof,
            "This primary was started with the option replicaof, so a start with the same options would be refused.",
            "Remove replicaof from its flags or its configuration file, and restart it.",
        ));
    }
    problems
}

/// The problem of a replica that waits for its first copy from a wrong address.
pub(super) fn of_first_copy(replica: &Info, survey: &Survey, commands: &Commands) -> Option<Problem> {
    let primary = primary_elsewhere(replica, survey).filter(|_| replica.awaits_first_copy())?;
    let cause = format!(
        "The replica waits for its first copy from {}, but the primary is {}.",
        replica.upstream()?,
        primary.address
    );
    let steps = Steps::new(commands).act(
        "If that address is wrong, stop the replica, correct it with `walctl init`, and start it again.",
    );
    Some(
        steps
            .prepare_replica(primary.address)
            .into_problem(Warning, Kind::Loading, cause),
    )
}

/// The problem of a replica that is not a voter.
pub(super) fn of_replica(replica: (&Node, &Info), survey: &Survey, commands: &Commands) -> Option<Problem> {
    let replica = Server::new(replica);
    let info = replica.info;
    let upstream = info.upstream()?;
    let Some(error) = &info.master_link_error else {
        return of_lag(info).or_else(|| counting::of_replica(info));
    };
    let is_upstream_silent = survey
        .nodes
        .iter()
        .any(|node| node.address == upstream && node.is_silent());
    if info.primary_has_other_log == Some(true) && !is_upstream_silent {
        let cause = format!(
            "The replica is ahead of its primary {upstream}, which has another log and none of its records. \
             The replica keeps its data, serves reads, and does not follow."
        );
        return Some(problem(Critical, Kind::Ahead, cause, OTHER_LOG_ADVICE));
    }
    let mut cause = format!("The replica does not follow {upstream}: {error}.");
    let steps = Steps::new(commands);
    let steps = match (survey.primary().map(Server::new), info.refusal()) {
        (None, _) => steps.say(FOLLOW_OTHER_STEPS),
        _ if let Some(primary) = primary_elsewhere(info, survey) => steps
            .send_address(replica.address, primary.address)
            .act("Then run status again."),
        (Some(primary), Some("ahead")) => return Some(roles::of_replica_ahead(replica, primary, survey, commands)),
        (Some(primary), Some("old_epoch")) => steps.start_empty(replica.address, primary.address, OldLog::Merged),
        _ => steps.say(
            "Fix that cause. The replica reconnects by itself. See \"When a replica does not follow\" in replication.md.",
        ),
    };
    if !replica.is_ahead() {
        return Some(steps.into_problem(Warning, Kind::Disconnected, cause));
    }
    cause += " It is ahead of the last primary that it has reached, and keeps its data.";
    Some(steps.into_problem(Critical, Kind::Ahead, cause))
}

fn of_lag(replica: &Info) -> Option<Problem> {
    let lag_ms = replica.replica_lag_ms?;
    let cause = format!("The replica's data is {} old.", duration(lag_ms));
    let next = "Check its disk and its network, and do not promote it meanwhile.";
    (lag_ms > LAG_MS_MAX).then(|| problem(Warning, Kind::Lagging, cause, next))
}
