//! The problems of a primary and its replicas outside a cluster.
//!
//! A server sees only its own log, so it cannot know whether it should be promoted, emptied or kept. idemctl asks both, and is
//! therefore the only place that gives such steps. They follow three rules:
//!
//! 1. **Of two logs, the one with the later promotion stays,** because an operator has chosen it. Without such a promotion, a
//!    primary that lacks records of its replica has lost them, and the replica's log stays.
//! 2. **A log that is put aside is merged,** unless it is known to have no record that a client has seen and the other log lacks.
//!    The workers pause until then, so even a wrong choice in rule 1 loses nothing.
//! 3. **No step gives a primary a replica before the other server's log is known.** `sync-replicas` stops an outdated primary only
//!    for as long as it has none.

mod logs;
mod steps;

use self::logs::Server;
use self::steps::Steps;
use super::Severity::{Critical, Warning};
use super::problem::{Kind, Problem, problem};
use crate::output::{counted, duration, shell_word};
use crate::survey::{FailureKind, Info, Node, Survey};

pub(super) const LAG_MS_MAX: u64 = 5000;

/// The next step if a replica and its primary belong to different deployments. idemctl reads only one of them.
pub(super) const OTHER_LOG_ADVICE: &str = "If these servers are a pair, one has begun a new log, probably on an empty directory, \
    and the other has the only copy of the old one. status with a single address shows which server is new. Pause the workers, stop \
    that server, and run status again. If it has served clients, merge its directory as in \"A wrong volume\" in restore.md. \
    Start the other server empty only if you have restored its primary on purpose.";

const START_SILENT_SERVER: &str = "Start the server, or check its network, and keep its directory. Its log says why it has stopped. \
    Continue here instead if its disk is lost, if it refuses its log, or if a promotion has replaced it.";

const MERGE_BACKUP: &str = "If that directory is lost, merge the backup instead.";

const FOLLOW_PRIMARY_STEP: &str = "Keep its directory, and follow the step for the primary.";

fn loaded(survey: &Survey) -> impl Iterator<Item = Server<'_>> {
    let answering = survey.answering();
    answering.filter(|(_, info)| !info.is_loading()).map(Server::new)
}

fn is_silent(node: &Node) -> bool {
    let kind = node.info.as_ref().err().map(|failure| failure.kind);
    matches!(kind, Some(FailureKind::Down | FailureKind::TimedOut))
}

/// The problem of several `primaries`, none of which is a cluster node.
pub(super) fn of_several_primaries(primaries: &[(&Node, &Info)]) -> Problem {
    let mut servers = Vec::from_iter(primaries.iter().copied().map(Server::new));
    let addresses = Vec::from_iter(servers.iter().map(|server| server.address)).join(" and ");
    let mut cause =
        format!("{addresses} are all primaries, so an operation can run on each one that serves.");
    servers.sort_by_key(|server| (server.promotion_number(), server.info.replicas().count()));
    let kept = servers.pop().expect("there are several primaries");
    if servers
        .iter()
        .all(|old| old.promotion_number() < kept.promotion_number())
    {
        cause += &format!(" {} was promoted last.", kept.address);
    }
    let old = Vec::from_iter(servers.iter().map(|old| old.address)).join(" and ");
    let merges = servers.iter().any(|old| old.may_have_served_without(kept));
    Steps::default()
        .pause_if(merges)
        .say(format!("Keep {}, and stop {old}.", kept.address))
        .start_empty(&old, kept.address)
        .merge_if(merges, kept.address)
        .into_problem(Critical, Kind::SeveralPrimaries, cause)
}

/// The problem of servers without a primary. `arguments` are ADDR and the connection flags.
pub(super) fn of_no_primary(survey: &Survey, arguments: &str, cause: &str) -> Problem {
    steps_to_a_primary(survey, arguments).into_problem(Critical, Kind::NoPrimary, cause)
}

fn steps_to_a_primary(survey: &Survey, arguments: &str) -> Steps {
    let steps = Steps::default();
    // A replica that waits for its first copy has no log to compare.
    let has_unknown_log = |info: &Info| info.is_loading() && !info.is("master_sync_in_progress", "1");
    if let Some((node, _)) = survey.answering().find(|(_, info)| has_unknown_log(info)) {
        return steps.say(format!("Wait until {} has loaded its log.", node.address));
    }
    if survey
        .nodes
        .iter()
        .any(|node| node.info.is_err() && !is_silent(node))
    {
        return steps.say(
            "Fix the problems of the nodes first, because one that idemctl cannot read may be the primary.",
        );
    }
    let replicas = Vec::from_iter(loaded(survey));
    let contains_all = |one: Server<'_>| {
        let mut others = replicas.iter().filter(|other| other.address != one.address);
        others.all(|other| one.contains(*other))
    };
    // Of two equal logs, a demoted primary's is the second choice, because its successor may have been chosen already.
    let rank = |one: &Server<'_>| (contains_all(*one), one.promotion_number(), !one.info.is_demoted());
    let Some(best) = replicas.iter().copied().max_by_key(rank) else {
        return steps
            .say("Start the primary. If its data is lost, `walctl restore` the backup. See restore.md.");
    };
    let others = Vec::from_iter(
        replicas
            .iter()
            .copied()
            .filter(|other| other.address != best.address),
    );
    match survey.nodes.iter().find(|node| is_silent(node)) {
        Some(_) if best.is_ahead() => steps.say(format!(
            "Start the server that does not answer, and run status again. {} is ahead, but it may be an old primary, and only both \
             logs show which one to keep. If status has already compared them, finish the steps that it has given. If that server is lost, see \"A replica is ahead\" in runbook.md.",
            best.address
        )),
        Some(silent) => {
            // The replica's own primary is the likeliest one among several servers that are down.
            let old = best.info.upstream().filter(|upstream| {
                survey.nodes.iter().any(|node| node.address == *upstream && is_silent(node))
            });
            steps_after_a_loss(old.as_deref().unwrap_or(&silent.address), best, &others)
        }
        None => match others[..] {
            [old] if is_switch_unfinished(old, best) => steps
                .say("A planned switch was interrupted. Finish it.")
                .run(format!("idemctl failover {arguments} --to {}", shell_word(best.address))),
            _ => steps_to_promote(steps, best, &others),
        },
    }
}

fn is_switch_unfinished(old: Server<'_>, new: Server<'_>) -> bool {
    old.info.is_demoted() && old.contains(new) && old.info.upstream().as_deref() == Some(new.address)
}

/// The steps if the primary `old` does not answer.
fn steps_after_a_loss(old: &str, best: Server<'_>, others: &[Server<'_>]) -> Steps {
    let steps = Steps::default().say(format!(
        "If {old} can start with its directory, start it. Otherwise make sure that it stays stopped, and continue here."
    ));
    // The option on the replica stands for that of the lost primary, because status warns while they differ.
    if best.info.number("data_option_sync-replicas") > 0 {
        let steps = steps.say("If it has served with sync-replicas lowered to 0, pause the workers until you have merged its directory or the backup.");
        return steps_to_promote(steps, best, others).start_empty(old, best.address);
    }
    let steps =
        steps.say("Without sync-replicas, a replica can lack the last records, so pause the workers.");
    steps_to_promote(steps, best, others)
        .start_empty(old, best.address)
        .merge_if(true, best.address)
        .say(MERGE_BACKUP)
}

/// Promotes `best`, and makes the `others` its replicas.
fn steps_to_promote(mut steps: Steps, best: Server<'_>, others: &[Server<'_>]) -> Steps {
    let (contained, diverged): (Vec<Server<'_>>, Vec<_>) =
        others.iter().partition(|other| best.contains(**other));
    for other in &contained {
        steps = steps.say(format!(
            "The log of {} contains that of {}.",
            best.address, other.address
        ));
    }
    steps = steps.pause_if(!diverged.is_empty()).promote(best.address);
    for other in contained {
        if other.info.upstream().as_deref() != Some(best.address) {
            let sentence = format!("Send its address to {} with REPLICAOF.", other.address);
            steps = steps.say(sentence).send_address(other.address, best.address);
        }
    }
    for other in diverged {
        steps = steps
            .say(format!("{} may have records that it lacks.", other.address))
            .start_empty(other.address, best.address)
            .merge_if(true, best.address);
    }
    steps
}

/// Replaces the next step of `down`, the problem of a server at `address` that does not answer.
pub(super) fn of_silent_server(down: Problem, address: &str, survey: &Survey) -> Problem {
    let Some(primary) = survey.primary().map(Server::new) else {
        let next = format!("{FOLLOW_PRIMARY_STEP} Its log says why it has stopped.");
        return Problem { next, ..down };
    };
    let steps = Steps::default();
    let steps = if primary.was_just_promoted() {
        steps
            .say(format!(
                "{} was promoted, and has no replica yet.",
                primary.address
            ))
            .start_empty(address, primary.address)
    } else if primary.info.is("has_had_replica", "1") {
        steps
            .say(START_SILENT_SERVER)
            .start_empty(address, primary.address)
    } else {
        // This primary may have been replaced, or may run on an old copy. Only the silent server's log could have shown that.
        steps
            .say(START_SILENT_SERVER)
            .pause_if(true)
            .start_empty(address, primary.address)
            .merge_if(true, primary.address)
            .say(MERGE_BACKUP)
    };
    steps.into_problem(down.severity, down.kind, down.cause)
}

/// The problems that only a primary reports.
pub(super) fn of_primary(primary: (&Node, &Info), survey: &Survey) -> Vec<Problem> {
    let (node, info) = primary;
    let required = info.number("sync_replicas");
    let mut problems = Vec::new();
    if let missing @ 1.. = info.number("sync_replicas_missing") {
        let cause = format!(
            "The primary needs {} more for sync-replicas {required}, so it answers NOREPLICAS.",
            counted(missing, "replica"),
        );
        let next = match survey.nodes.iter().any(|other| other.address != node.address) {
            true => {
                "Follow the other steps of this report. Do not lower sync-replicas or add another replica instead, because \
                     the other server may have records that this one lacks."
            }
            false => {
                "Run status with the addresses of all servers. Until then, do not lower sync-replicas or give this server a \
                      replica, because another server may have records that it lacks."
            }
        };
        problems.push(problem(Critical, Kind::Noreplicas, cause, next));
    }
    let following = info.replicas().count() as u64;
    if required > 0 && following > required {
        let cause = format!(
            "{following} replicas follow this primary, but sync-replicas is {required}. Any one of them can lack records that \
             clients have seen, and one that is not promoted keeps an old primary in service."
        );
        let next = format!(
            "Set sync-replicas to {following} on all servers, or stop the replica that is not needed."
        );
        problems.push(problem(Warning, Kind::ExtraReplica, cause, &next));
    }
    for (replica, copy) in info
        .list("replica_copies_refused")
        .filter_map(|pair| pair.split_once('='))
    {
        let cause = format!(
            "The replicas {replica} and {copy} have the same id, so one directory is a copy of the other. The primary refuses \
             {copy}, which therefore lacks records that clients have seen."
        );
        let next = "Stop one of the two for good, and promote neither until status is healthy.";
        problems.push(problem(Critical, Kind::SameId, cause, next));
    }
    if info.is("sync_replicas_lack_space", "1") {
        problems.push(problem(
            Critical,
            Kind::Full,
            "The disk of a replica is nearly full, so the primary refuses new operations. Running ones can still complete.",
            "Free or add space on that replica, and keep its directory.",
        ));
    }
    if info.is("replicaof_is_set", "1") {
        problems.push(problem(
            Warning,
            Kind::Replicaof,
            "This primary was started with the option replicaof, so a start with the same options would be refused.",
            "Remove replicaof from its flags or its configuration file, and restart it.",
        ));
    }
    problems
}

/// The problem of a replica that is not a voter.
pub(super) fn of_replica(replica: (&Node, &Info), survey: &Survey) -> Option<Problem> {
    let replica = Server::new(replica);
    let info = replica.info;
    let upstream = info.upstream()?;
    let primary = survey.primary().map(Server::new);
    let Some(error) = info.get("master_link_error") else {
        return of_lag(info);
    };
    let cause = format!("The replica does not follow {upstream}: {error}.");
    let is_old_address = |node: &Node| {
        node.address == upstream
            && (is_silent(node) || node.info.as_ref().is_ok_and(|old| old.upstream().is_some()))
    };
    if let Some(primary) =
        primary.filter(|_| survey.cluster.is_none() && survey.nodes.iter().any(is_old_address))
    {
        let next = format!(
            "The primary is {}. Send that address to the replica, and run status again. The replica discards no record.",
            primary.address
        );
        let steps = Steps::default()
            .say(next)
            .send_address(replica.address, primary.address);
        return Some(steps.into_problem(Warning, Kind::Disconnected, cause));
    }
    if info.is("primary_has_other_log", "1") {
        let cause = format!(
            "The replica is ahead of its primary {upstream}, which has another log and none of its records. \
             The replica keeps its data, serves reads, and does not follow."
        );
        return Some(problem(Critical, Kind::Ahead, cause, OTHER_LOG_ADVICE));
    }
    if replica.is_ahead() {
        return Some(of_replica_ahead(replica, &upstream, primary));
    }
    let next = match survey.primaries().is_empty() {
        true => FOLLOW_PRIMARY_STEP,
        false => {
            "Fix that cause. The replica reconnects by itself. See \"When a replica does not follow\" in replication.md."
        }
    };
    Some(problem(Warning, Kind::Disconnected, cause, next))
}

fn of_lag(replica: &Info) -> Option<Problem> {
    let lag_ms = replica.number("replica_lag_ms");
    let cause = format!("The replica's data is {} old.", duration(lag_ms));
    let next = "Check its disk and its network, and do not promote it meanwhile.";
    (lag_ms > LAG_MS_MAX).then(|| problem(Warning, Kind::Lagging, cause, next))
}

/// An old primary that has been made a replica is ahead too, so only the primary's log shows which server to keep.
fn of_replica_ahead(replica: Server<'_>, upstream: &str, primary: Option<Server<'_>>) -> Problem {
    let steps = Steps::default();
    let (reason, steps) = match primary {
        None => ("", steps.say(FOLLOW_PRIMARY_STEP)),
        Some(primary) if primary.info.is_cluster_node() || primary.was_promoted_after(replica) => (
            " The primary has taken over since the two logs parted.",
            steps
                .pause_if(true)
                .say(format!("Keep {} as the primary.", primary.address))
                .start_empty(replica.address, primary.address)
                .merge_if(true, primary.address),
        ),
        Some(primary) => {
            let merges = primary.may_have_served_without(replica);
            (
                " The primary has lost them, for example by starting on an old copy of its directory.",
                steps
                    .pause_if(merges)
                    .say(format!("Stop {}.", primary.address))
                    .promote(replica.address)
                    .start_empty(primary.address, replica.address)
                    .merge_if(merges, replica.address),
            )
        }
    };
    let cause = format!(
        "The replica is ahead of its primary {upstream}: it has records that the primary lacks, and clients may have seen them.{reason} \
         The replica keeps its data, serves reads, and does not follow."
    );
    steps.into_problem(Critical, Kind::Ahead, cause)
}
