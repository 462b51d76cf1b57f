//! The rules that find problems. Each problem has a cause and a next step.
//!
//! The thresholds are those of `packaging/monitoring/alerts.yml`.

use idem_cli::info::Replica;
use idem_cli::text::now_ms;
use idem_protocol::clock;
use idem_tool_client::survey::{Failure, FailureKind, Info, Node, Survey, UnreachablePrimary};

use super::Severity::{Critical, Notice, Warning};
use super::differences::after_restart;
use super::pair::OTHER_LOG_ADVICE;
use super::pair::{self, LAG_MS_MAX};
use super::problem::{Kind, Problem, problem};
use super::resources::{of_health, of_resources};
use crate::output::{counted, duration, shell_word};
use crate::suggest::{Commands, Rights};

/// An abandoned operation without KEEP that has less time left is critical.
const TIME_LEFT_MS_MIN: u64 = 3_600_000;

/// All problems, the most severe first. Nodes with the same problem share an entry.
pub(super) fn find(survey: &Survey, commands: &Commands) -> Vec<Problem> {
    let mut problems = of_deployment(survey, commands);
    for node in &survey.nodes {
        for mut new in of_node(node, survey, commands) {
            let is_same = |old: &&mut Problem| {
                (old.kind, &old.cause, &old.next, &old.commands)
                    == (new.kind, &new.cause, &new.next, &new.commands)
            };
            match problems.iter_mut().find(is_same) {
                Some(old) => old.nodes.push(node.address.clone()),
                None => {
                    new.nodes.push(node.address.clone());
                    problems.push(new);
                }
            }
        }
    }
    super::empty::explain(survey, &mut problems);
    super::forming::explain(survey, &mut problems);
    super::full::explain(survey, &mut problems);
    super::unknown::withhold_steps(&mut problems);
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    problems
}

fn of_deployment(survey: &Survey, commands: &Commands) -> Vec<Problem> {
    let losses = super::lost::find(survey, commands);
    let mut problems = match &survey.primaries()[..] {
        [(_, primary)] => {
            let mut problems = of_operations(primary, !losses.is_empty(), commands);
            problems.extend(super::failed_requests::find(primary, commands));
            problems.extend(super::prefixes::of_limits(primary, commands));
            problems.extend(
                primary
                    .replicas()
                    .filter_map(|replica| of_other_replica(replica, survey)),
            );
            problems
        }
        [] if let Some(primary) = survey.unreachable_primary() => vec![of_unreachable_primary(&primary)],
        [] => {
            let is_hidden = |node: &Node| {
                let kind = node.info.as_ref().err().map(|failure| failure.kind);
                matches!(kind, Some(FailureKind::Unverified | FailureKind::AtMaxclients))
            };
            let is_cut_off = |(_, info): &(&Node, &Info)| info.cluster_state.as_deref() == Some("noreplicas");
            let cause = &match survey.answering().find(is_cut_off) {
                Some((node, _)) => format!(
                    "The primary {} reaches too few members, so clients cannot begin or complete operations.",
                    node.address
                ),
                None => {
                    "No node acts as the primary, so clients cannot begin or complete operations.".to_owned()
                }
            };
            vec![if survey.nodes.iter().any(is_hidden) {
                let next = "Fix the problems of the nodes. The primary may be a node that rejects idemctl, so promote no other.";
                problem(Critical, Kind::NoPrimary, cause, next)
            } else if survey.cluster.is_some() {
                let next = "Fix the problems of the nodes. A primary needs a majority of the voters, including a member. If those are lost for good, see repair.md.";
                problem(Critical, Kind::NoPrimary, cause, next)
            } else {
                pair::of_no_primary(survey, commands, cause)
            }]
        }
        several if survey.cluster.is_none() => vec![pair::of_several_primaries(several, commands)],
        several => {
            let addresses: Vec<&str> = several.iter().map(|(node, _)| &*node.address).collect();
            let cause = format!(
                "{} are all primaries, so an operation can run on each.",
                addresses.join(" and ")
            );
            let next = "Check that ADDR names one deployment. If it does, pause the workers, stop the old primary, and `walctl merge` its directory into the new one. See undo-a-deletion.md.";
            vec![problem(Critical, Kind::SeveralPrimaries, cause, next)]
        }
    };
    problems.splice(..0, losses);
    problems.extend(super::backup::find(survey));
    if (1..3).contains(&survey.voters.len()) {
        let cause = format!(
            "The cluster has {}, so it survives no failure.",
            counted(survey.voters.len() as u64, "voter")
        );
        let few = problem(
            Warning,
            Kind::FewVoters,
            cause,
            "Start a node with an empty directory, and add it.",
        );
        problems.push(few.with_command(format!(
            "idemctl nodes add {} HOST:PORT",
            commands.arguments(Rights::Administer)
        )));
    }
    problems
}

/// Clients may be well, so this is not critical.
fn of_unreachable_primary(primary: &UnreachablePrimary) -> Problem {
    problem(
        Warning,
        Kind::PrimaryUnreachable,
        format!("idemctl {primary}."),
        primary.advice(),
    )
    .on(vec![primary.address.clone()])
}

/// The problem of a replica that only the primary knows.
fn of_other_replica(replica: Replica, survey: &Survey) -> Option<Problem> {
    let is_surveyed = survey.nodes.iter().any(|node| node.address == replica.address);
    (!is_surveyed && !replica.is_copying && replica.silent_ms > LAG_MS_MAX).then(|| {
        let cause = format!(
            "The primary has not heard this replica for {}.",
            duration(replica.silent_ms)
        );
        let silent = problem(
            Warning,
            Kind::Silent,
            cause,
            "Check its process and its network, and do not promote it meanwhile.",
        );
        silent.on(vec![replica.address])
    })
}

fn of_operations(primary: &Info, may_lack_records: bool, commands: &Commands) -> Vec<Problem> {
    let mut problems = Vec::from_iter(of_abandoned(primary, may_lack_records, commands));
    if let Some(expired @ 1..) = primary.idem_expired_pending_records {
        let cause = format!(
            "{} expired without a result since the primary's start.",
            counted(expired, "operation")
        );
        problems.push(problem(
            Notice,
            Kind::Expired,
            cause,
            "Find the keys with \"has expired\" in the primary's log, and check them for duplicates.",
        ));
    }
    problems
}

fn of_abandoned(primary: &Info, may_lack_records: bool, commands: &Commands) -> Option<Problem> {
    let failed_requests = primary.idem_abandoned_sliding_records.unwrap_or(0);
    let abandoned = primary
        .idem_abandoned_records?
        .checked_sub(failed_requests)
        .filter(|count| *count > 0)?;
    let mut cause = format!(
        "The hold of {} has ended without a result.",
        counted(abandoned, "operation")
    );
    let mut next =
        "Inspect each one, then ask the provider whether it took effect, and resolve it.".to_owned();
    if let Some(forgotten @ 1..) = primary.idem_forgotten_records {
        cause += &format!(
            " For {forgotten} of them, the record of an earlier attempt may be lost, and that attempt may have completed."
        );
        if may_lack_records {
            next = "First pause the workers, and run the `walctl merge` of this report, which brings lost records back. Then inspect each remaining operation, \
                    ask the provider whether it took effect, and resolve it.".to_owned();
        }
    }
    let left_ms = primary
        .idem_abandoned_nearest_deadline_ms
        .filter(|deadline_ms| *deadline_ms > 0)
        .zip(primary.now_ms())
        .map(|(deadline_ms, now_ms)| deadline_ms.saturating_sub(now_ms));
    match left_ms {
        Some(left_ms) => {
            cause += &format!(
                " The first one without KEEP expires in {}, and can then run again.",
                duration(left_ms)
            );
            next += " `--postpone 1d` instead of `--ask` gains time.";
        }
        None => next += " Until then, each stays abandoned.",
    }
    let severity = match left_ms {
        Some(..TIME_LEFT_MS_MIN) => Critical,
        _ => Warning,
    };
    Some(
        problem(severity, Kind::Abandoned, cause, &next)
            .with_command(format!(
                "idemctl pending {} --abandoned",
                commands.arguments(Rights::Resolve)
            ))
            .with_command(format!(
                "idemctl resolve {} --prefix PREFIX --ask PROGRAM --dry-run",
                commands.arguments(Rights::Resolve)
            )),
    )
}

/// The problem of a node without an answer. Only a node that `can_rejoin` a working cluster gets the advice to start it empty.
pub(super) fn of_failure(failure: &Failure, is_heard: bool, can_rejoin: bool) -> Problem {
    let (kind, cause, next) = match failure.kind {
        FailureKind::Foreign => (
            Kind::Foreign,
            "Another deployment answers at this address",
            "Correct ADDR or the node's name, or stop that server. Clients without a pinned id could run operations twice there. After a restore, stop only the old nodes, whose directories `walctl merge` can read.",
        ),
        FailureKind::Unverified => (
            Kind::Unverified,
            "The node runs, but idemctl cannot verify it or log in",
            "Correct the node's certificate, CA file or users, and keep its directory. Its log says whether it has reloaded them.",
        ),
        FailureKind::AtMaxclients => (
            Kind::Maxclients,
            "The node refuses new connections",
            "Log in as an operator, and close idle clients or raise maxclients.",
        ),
        _ if is_heard => (
            Kind::Unreachable,
            "The cluster hears this node, but idemctl does not",
            "Check the firewall. After CLIENT PAUSE, send CLIENT UNPAUSE.",
        ),
        _ if can_rejoin => (
            Kind::Down,
            "The node does not answer",
            "Start the node, or check its network. If its disk is lost, start it with an empty directory.",
        ),
        _ => (
            Kind::Down,
            "The node does not answer",
            "Start the server, or check its network, and keep its directory. Its log says why it has stopped.",
        ),
    };
    problem(Warning, kind, format!("{cause}: {}.", failure.text), next)
}

fn of_node(node: &Node, survey: &Survey, commands: &Commands) -> Vec<Problem> {
    let reported = node
        .voter
        .as_ref()
        .filter(|voter| !voter.is_down)
        .map(|voter| &*voter.health);
    let info = match &node.info {
        Ok(info) => info,
        Err(failure) => {
            // The deployment's problem says more than `down` or `unreachable` would.
            let is_primary = survey
                .unreachable_primary()
                .is_some_and(|primary| primary.address == node.address);
            if is_primary && matches!(failure.kind, FailureKind::Down | FailureKind::TimedOut) {
                return Vec::new();
            }
            let can_rejoin = survey.cluster.is_some() && survey.primary().is_some();
            let mut failed = of_failure(failure, reported.is_some(), can_rejoin);
            // idemctl reads nothing from another deployment, so it cannot see whether that node is the other half of a pair.
            if failed.kind == Kind::Foreign && survey.cluster.is_none() {
                failed.next = format!("{OTHER_LOG_ADVICE} If they are no pair: {}", failed.next);
            } else if failed.kind == Kind::Down && survey.cluster.is_none() && survey.shard_node().is_none() {
                failed = pair::of_silent_server(failed, &node.address, survey, commands);
            }
            return vec![failed];
        }
    };
    if info.is_loading() {
        // Only the other nodes know the health of a node that has no log open.
        let loading = || {
            problem(
                Warning,
                Kind::Loading,
                "The node is loading its log, or waits for a copy.",
                "Wait. Its log shows the progress.",
            )
        };
        return vec![
            reported
                .filter(|health| *health == "unreadable")
                .and_then(of_health)
                .or_else(|| pair::of_first_copy(info, survey, commands))
                .unwrap_or_else(loading),
        ];
    }
    if let Some(name) = info
        .own_cluster()
        .filter(|name| Some(*name) != survey.cluster.as_deref())
    {
        let cause = format!(
            "The node has the cluster-name {name}, not {}.",
            survey.cluster.as_deref().unwrap_or_default()
        );
        return vec![problem(
            Warning,
            Kind::Foreign,
            cause,
            "Correct ADDR, or restart the node with the right cluster-name.",
        )];
    }
    let removal = of_removal(node, survey);
    let state = of_state(node, info, commands);
    // A removed node with a working link is not catching up.
    let is_waiting = removal.is_some() && info.master_link_error.is_none();
    let mut problems = Vec::from_iter(state.filter(|state| !(is_waiting && state.kind == Kind::Syncing)));
    let health = info
        .cluster_health
        .as_deref()
        .filter(|health| removal.is_none() || *health != "recovering");
    problems.extend(super::unknown::of_node(info));
    problems.extend(removal);
    problems.extend(health.and_then(of_health));
    problems.extend(of_clock(node, survey));
    problems.extend(pair::of_primary((node, info), survey, commands));
    problems.extend(pair::of_replica((node, info), survey, commands));
    problems.extend(after_restart(info));
    for problem in of_resources(info) {
        if !problems.iter().any(|known| known.kind == problem.kind) {
            problems.push(problem);
        }
    }
    // Clients notice a disk problem only on the primary.
    for problem in problems
        .iter_mut()
        .filter(|problem| matches!(problem.kind, Kind::Full | Kind::Stalled | Kind::Unwritable))
    {
        problem.severity = if info.is_serving() { Critical } else { Warning };
    }
    problems
}

type ByVoter<T> = Option<Vec<(String, T)>>;

/// The value for a voter in a field of the primary's INFO that lists `address=value`.
fn listed_by_primary<'a, T>(
    field: fn(&Info) -> &ByVoter<T>,
    node: &Node,
    survey: &'a Survey,
) -> Option<&'a T> {
    let &(_, primary) = survey.primaries().first()?;
    let address = &node.voter.as_ref()?.address;
    let mut entries = field(primary).iter().flatten();
    entries.find_map(|(listed, value)| (listed == address).then_some(value))
}

/// A voter whose system clock differs from those of the majority. Without a majority, the clock of this machine decides.
fn of_clock(node: &Node, survey: &Survey) -> Option<Problem> {
    let listed_ms = |field| listed_by_primary(field, node, survey).copied();
    let (lead_ms, reference) = match listed_ms(|info| &info.cluster_wrong_clocks) {
        Some(lead_ms) => (lead_ms, "those of the other voters"),
        None => {
            let cluster_ms = survey.primaries().first()?.1.now_ms()?;
            let (wall_ms, own_ms) = (
                cluster_ms.saturating_add_signed(listed_ms(|info| &info.cluster_disputed_clocks)?),
                now_ms(),
            );
            if !clock::differ(wall_ms, own_ms) {
                return None;
            }
            let reference = "that of the machine which runs idemctl, and the voters' clocks have no majority";
            (wall_ms.cast_signed() - own_ms.cast_signed(), reference)
        }
    };
    let direction = if lead_ms > 0 { "ahead of" } else { "behind" };
    let cause = format!(
        "The machine's clock is {} {direction} {reference}.",
        duration(lead_ms.unsigned_abs())
    );
    Some(problem(
        Warning,
        Kind::Clock,
        cause,
        "Compare the clocks of all voters with another source, and correct a wrong one while its node runs. With a second wrong clock, a restart of all nodes can expire records early.",
    ))
}

/// The reason why the primary keeps a running node out of the members. The node reports any other reason itself.
fn of_removal(node: &Node, survey: &Survey) -> Option<Problem> {
    let (kind, cause, next) = match listed_by_primary(|info| &info.cluster_former_members, node, survey)?
        .as_str()
    {
        "slow" => (
            Kind::Slow,
            "Replies no longer wait for this node, because its acks were behind by member-lag-ms.",
            "Check its disk and its network. Its wait is member-rejoin-ms, doubled for each earlier removal or restart. To end it, set that option to 0 on the primary for a moment. For a node in another region, set member-lag-ms 0 on all nodes.",
        ),
        "late" => (
            Kind::Late,
            "Replies no longer wait for this node, because it was late by member-timeout-ms.",
            "Look for pauses of its machine, disk or network. Its wait is member-rejoin-ms, doubled for each earlier removal or restart. To end it, set that option to 0 on the primary for a moment.",
        ),
        _ => return None,
    };
    let wait_ms = listed_by_primary(|info| &info.cluster_rejoin_waits, node, survey).copied();
    let cause = match wait_ms {
        Some(ms) => format!("{cause} It rejoins in {} if it keeps up.", duration(ms)),
        None => cause.to_owned(),
    };
    Some(problem(Warning, kind, cause, next))
}

/// The problem that `cluster_state` names.
fn of_state(node: &Node, info: &Info, commands: &Commands) -> Option<Problem> {
    let address = shell_word(&node.address);
    Some(match info.cluster_state.as_deref()? {
        "forming" => problem(
            Warning,
            Kind::Forming,
            "A listed node is missing or has another list, or the cluster has not added this node.",
            "Start all listed nodes with the same cluster-nodes and cluster-name, also after a restore. The node's log says what it waits for. A node at a new address needs `idemctl nodes add`.",
        ),
        "electing" if info.cluster_waits_for_member == Some(true) => problem(
            Critical,
            Kind::Electing,
            "This member has restarted, and no other member has proven that its log is complete.",
            "Start another member. Force a failover only if all others are lost for good: it loses writes if this directory is an old copy. That needs a majority; else see repair.md.",
        )
        .with_command(format!("idemctl failover {} --force --to {address}", commands.arguments(Rights::Administer))),
        "electing" => problem(
            Warning,
            Kind::Electing,
            "The node sees no primary.",
            "Bring back a majority of the nodes, including a member. If they run, check their peer ports, and their logs for a wrong secret or TLS errors.",
        ),
        "noreplicas" => problem(Warning, Kind::Noreplicas, "The primary reaches too few members, so it answers NOREPLICAS.", "Bring back another data node, or its network."),
        "paused" => problem(Warning, Kind::Paused, "The primary is in a switchover, and commands wait.", "Wait. A switchover ends within seconds."),
        "syncing" => {
            let error = info.master_link_error.as_ref().filter(|error| !error.is_empty());
            let link = error.map(|error| format!(" Its link is down: {error}."));
            let cause = format!("The node is copying or catching up.{}", link.unwrap_or_default());
            problem(Warning, Kind::Syncing, cause, "Wait, and stop no other node meanwhile.")
                .with_command(format!("idemctl status {} --wait --nodes-only", commands.arguments(Rights::Read)))
        }
        "conflict" => problem(
            Critical,
            Kind::Conflict,
            "Committed records of this node are missing from the cluster's history, so operations may run twice.",
            "Stop the applications and this node, and keep every directory. `walctl merge DIR --to PRIMARY --original` copies its records into the cluster. See undo-a-deletion.md.",
        ),
        "removed" => problem(Warning, Kind::Removed, "The cluster has removed this node.", "Stop it. It can return only with an empty directory."),
        _ => return None,
    })
}
