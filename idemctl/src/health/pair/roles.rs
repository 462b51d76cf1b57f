//! Chooses the server that stays or becomes the primary, by the rules of the [parent module](super).

use idem_tool_client::survey::{Info, Node, Survey};

use super::logs::Server;
use super::steps::{FOLLOW_OTHER_STEPS, OldLog, Steps};
use crate::health::Severity::Critical;
use crate::health::problem::{Kind, Problem};
use crate::output::shell_word;
use crate::suggest::{Commands, Rights};

/// The replica that a promotion should choose, and the other ones.
struct Candidates<'a> {
    best: Server<'a>,
    others: Vec<Server<'a>>,
}

impl<'a> Candidates<'a> {
    fn of(survey: &'a Survey) -> Option<Candidates<'a>> {
        let is_replica = |(_, info): &(&Node, &Info)| !info.is_loading() && info.upstream().is_some();
        let mut others = Vec::from_iter(survey.answering().filter(is_replica).map(Server::new));
        let contains_all = |one: &Server<'_>| {
            others
                .iter()
                .all(|other| other.address == one.address || one.contains(*other))
        };
        // Of two equal logs, a demoted primary's is the second choice, because its successor may have been chosen already.
        let rank = |one: &Server<'_>| {
            (
                contains_all(one),
                one.promotion_number(),
                one.is_ahead(),
                !one.info.is_demoted(),
            )
        };
        let best = others.iter().copied().max_by_key(rank)?;
        others.retain(|other| other.address != best.address);
        Some(Candidates { best, others })
    }

    /// Promotes the best replica, and makes the other ones follow it.
    fn promote<'c>(&self, steps: Steps<'c>) -> Steps<'c> {
        let best = self.best.address;
        self.others
            .iter()
            .fold(steps.promote(best, self.best.info), |steps, other| {
                let address = other.address;
                if !self.best.contains(*other) {
                    return steps
                        .say(format!("{address} may have records that {best} lacks."))
                        .start_empty(address, best, OldLog::Merged);
                }
                let steps = steps.say(format!("The log of {best} contains that of {address}."));
                match other.info.upstream().as_deref() == Some(best) {
                    true => steps,
                    false => steps.send_address(address, best),
                }
            })
    }

    fn is_switch_unfinished(&self) -> bool {
        matches!(self.others[..], [old] if old.info.is_demoted()
            && old.contains(self.best)
            && old.info.upstream().as_deref() == Some(self.best.address))
    }
}

/// The problem of several `primaries`, none of which is a cluster node.
pub(in crate::health) fn of_several_primaries(primaries: &[(&Node, &Info)], commands: &Commands) -> Problem {
    let mut servers = Vec::from_iter(primaries.iter().copied().map(Server::new));
    let addresses =
        |servers: &[Server<'_>]| Vec::from_iter(servers.iter().map(|one| one.address)).join(" and ");
    let mut cause = format!(
        "{} are all primaries, so an operation can run on each one that serves.",
        addresses(&servers)
    );
    // Without a promotion between them, one server runs on an image of the other, and has only started since.
    let all = servers.clone();
    servers.sort_by_key(|server| {
        let has_own_records = all.iter().any(|other| !server.has_only_started_beside(*other));
        let replicas = server.info.replicas().count();
        (
            server.promotion_number(),
            has_own_records,
            replicas,
            server.info.wal_lsn,
        )
    });
    let kept = servers.pop().expect("there are several primaries");
    if servers
        .iter()
        .all(|old| old.promotion_number() < kept.promotion_number())
    {
        cause += &format!(" {} was promoted last.", kept.address);
    }
    let steps = Steps::new(commands).act(format!(
        "Keep {}, and stop {}.",
        kept.address,
        addresses(&servers)
    ));
    servers
        .iter()
        .fold(steps, |steps, old| {
            steps.start_empty(old.address, kept.address, old.old_log_beside(kept))
        })
        .into_problem(Critical, Kind::SeveralPrimaries, cause)
}

/// The problem of servers without a primary.
pub(in crate::health) fn of_no_primary(survey: &Survey, commands: &Commands, cause: &str) -> Problem {
    steps_to_a_primary(survey, commands).into_problem(Critical, Kind::NoPrimary, cause)
}

fn steps_to_a_primary<'c>(survey: &Survey, commands: &'c Commands) -> Steps<'c> {
    let steps = Steps::new(commands);
    let has_unknown_log = |info: &Info| info.is_loading() && !info.awaits_first_copy();
    if let Some((node, _)) = survey.answering().find(|(_, info)| has_unknown_log(info)) {
        return steps.say(format!("Wait until {} has loaded its log.", node.address));
    }
    if survey
        .nodes
        .iter()
        .any(|node| node.info.is_err() && !node.is_silent())
    {
        return steps.say(
            "Fix the problems of the nodes first, because one that idemctl cannot read may be the primary.",
        );
    }
    let Some(candidates) = Candidates::of(survey) else {
        return steps
            .say("Start the primary. If its data is lost, `walctl restore` the backup. See restore.md.");
    };
    let best = candidates.best;
    // Among several servers that are down, the replica's own primary is the one to ask for.
    let silent = survey.nodes.iter().filter(|node| node.is_silent());
    match silent.max_by_key(|node| best.info.upstream().as_ref() == Some(&node.address)) {
        _ if best.info.master_is_cluster == Some(true) => steps.say(format!(
            "{} follows a cluster, whose replies do not wait for it. Start the nodes of that cluster. If they are lost for good, see repair.md.",
            best.address
        )),
        Some(silent) if best.is_ahead() || best.info.is_demoted() => steps.say(format!(
            "Start {}, and run status again. {} may be an old primary, and only both logs show which one to keep. If status has \
             already compared them, finish the steps that it has given. If that server is lost, see \"A replica is ahead\" in runbook.md.",
            silent.address, best.address
        )),
        Some(silent) => steps_after_a_loss(&silent.address, &candidates, survey, commands),
        None if candidates.is_switch_unfinished() => steps
            .say("A planned switch was interrupted. Finish it.")
            .run(format!("idemctl failover {} --to {}", commands.arguments(Rights::Administer), shell_word(best.address))),
        None => candidates.promote(steps),
    }
}

/// The steps if the primary `old` does not answer.
fn steps_after_a_loss<'c>(
    old: &str,
    candidates: &Candidates<'_>,
    survey: &Survey,
    commands: &'c Commands,
) -> Steps<'c> {
    let directory = match candidates.best.info.primary_has_other_log == Some(true) {
        true => "its directory from before the new log",
        false => "its directory",
    };
    let steps = Steps::new(commands).say(format!(
        "If {old} can start with {directory}, start it. Otherwise make sure that it stays stopped, and continue here."
    ));
    let best = candidates.best.info;
    let other = survey
        .nodes
        .iter()
        .find(|node| node.is_silent() && node.address != old);
    let (steps, old_log) = if let Some(other) = other {
        let reason = format!(
            "{} does not answer either, and may have the latest records. Start it and run status again, or merge its directory too.",
            other.address
        );
        (steps.say(reason), OldLog::MergedIfIntact)
    } else if best.refusal() == Some("same_id") {
        let reason = "The primary had refused this replica, because a copy of its directory followed instead. That copy has later \
                      records, so run status with its address too, if it still exists.";
        (steps.say(reason), OldLog::MergedIfIntact)
    } else if best.is_synchronous() {
        (steps, OldLog::Asked)
    } else {
        let reason = "The primary has not waited for this replica, so it can lack the last records.";
        (steps.say(reason), OldLog::MergedIfIntact)
    };
    candidates
        .promote(steps)
        .start_empty(old, candidates.best.address, old_log)
}

/// Replaces the next step of `down`, the problem of a server at `address` that does not answer.
pub(in crate::health) fn of_silent_server(
    down: Problem,
    address: &str,
    survey: &Survey,
    commands: &Commands,
) -> Problem {
    // A replica that does not follow may have records that the primary lacks, or may only have brought this address along.
    let has_other_steps = survey
        .answering()
        .any(|(_, info)| info.master_link_error.is_some());
    let steps = Steps::new(commands);
    let steps = match survey.primary().map(Server::new).filter(|_| !has_other_steps) {
        None => steps.say(FOLLOW_OTHER_STEPS).say("Its log says why it has stopped."),
        Some(primary) if primary.was_just_promoted() => steps
            .say(format!("{} was promoted, and has no replica yet.", primary.address))
            .start_empty(address, primary.address, primary.old_log_of_silent_server()),
        Some(primary) => steps
            .say(
                "Start the server, or check its network, and keep its directory. Its log says why it has stopped. \
                 If it has no log, check that its volume is mounted. \
                 Continue here instead if its disk is lost, if its log is damaged, or if a promotion has replaced it.",
            )
            .start_empty(address, primary.address, primary.old_log_of_silent_server()),
    };
    steps.into_problem(down.severity, down.kind, down.cause)
}

/// An old primary that has been made a replica is ahead too, so only the log of `primary` shows which server to keep.
pub(super) fn of_replica_ahead(
    replica: Server<'_>,
    primary: Server<'_>,
    survey: &Survey,
    commands: &Commands,
) -> Problem {
    let steps = Steps::new(commands);
    let (reason, steps) = if primary.info.is_cluster_node() || primary.was_promoted_after(replica) {
        let steps = steps
            .act(format!("Keep {} as the primary.", primary.address))
            .start_empty(replica.address, primary.address, OldLog::Merged);
        ("The primary has taken over since the two logs parted.", steps)
    } else {
        // Every replica that is ahead gets these steps, so the report has them once.
        let candidates = Candidates::of(survey).expect("this replica is one");
        let best = candidates.best;
        let steps = candidates
            .promote(steps.act(format!("Stop {}.", primary.address)))
            .start_empty(primary.address, best.address, primary.old_log_beside(best));
        (
            "The primary has lost them, for example by starting on an old copy of its directory.",
            steps,
        )
    };
    let cause = format!(
        "The replica is ahead of its primary {}: it has records that the primary lacks, and clients may have seen them. {reason} \
         The replica keeps its data, serves reads, and does not follow.",
        primary.address
    );
    steps.into_problem(Critical, Kind::Ahead, cause)
}
