//! Reduces the problems of full disks to their one cause.
//!
//! A full node also fails its snapshots, falls behind and loses its link, and its primary then refuses work. Each of those has
//! advice of its own, but only space helps. A primary with room refuses BEGIN too if it needs the acks of a full node.

use idem_tool_client::survey::Survey;

use super::Severity::Critical;
use super::problem::{Kind, Problem, problem};
use super::resources::{ADD_SPACE, other_limit};

/// The problems that end by themselves when their node has space again.
const CONSEQUENCES: [Kind; 8] = [
    Kind::Disconnected,
    Kind::Disk,
    Kind::Lagging,
    Kind::Late,
    Kind::Slow,
    Kind::Snapshot,
    Kind::Stalled,
    Kind::Syncing,
];

pub(super) fn explain(survey: &Survey, problems: &mut Vec<Problem>) {
    reduce(survey, problems);
    for problem in problems.iter_mut().filter(|problem| problem.kind == Kind::Full) {
        let nodes = survey
            .answering()
            .filter(|(node, _)| problem.nodes.contains(&node.address));
        for sentence in nodes.filter_map(|(node, info)| other_limit(&node.address, info)) {
            problem.cause += &format!(" {sentence}");
        }
    }
}

fn reduce(survey: &Survey, problems: &mut Vec<Problem>) {
    let full = problems.iter().filter(|problem| problem.kind == Kind::Full);
    let mut full = Vec::from_iter(full.flat_map(|problem| problem.nodes.clone()));
    full.sort();
    let has_little_space = |node: &String| {
        problems
            .iter()
            .any(|problem| problem.kind == Kind::Disk && problem.nodes.contains(node))
    };
    // A cluster node reports any failed write as `unwritable`, whose advice is for a broken disk.
    let is_only_full = full.iter().all(has_little_space);
    problems.retain_mut(|problem| {
        let is_consequence =
            CONSEQUENCES.contains(&problem.kind) || (problem.kind == Kind::Unwritable && is_only_full);
        problem
            .nodes
            .retain(|node| !(is_consequence && full.contains(node)));
        !(is_consequence && problem.nodes.is_empty())
    });

    let Some((primary, info)) = survey.primary() else {
        return;
    };
    let has_lost_a_full_replica = info.sync_replicas_missing > Some(0)
        && survey.answering().any(|(node, info)| {
            full.contains(&node.address) && !info.is_linked() && info.upstream().is_some()
        });
    let cause = if full.contains(&primary.address) {
        "The primary's disk is full or rejects writes, so BEGIN gets MISCONF. If it is only full, running operations can complete."
    } else if has_lost_a_full_replica {
        problems.retain(|problem| problem.kind != Kind::Noreplicas);
        "The primary needs a replica whose disk is full, so it answers NOREPLICAS."
    } else if info.replicas_lack_space == Some(true) {
        "The primary needs a replica whose disk is full, so BEGIN gets MISCONF. Running operations can still complete."
    } else {
        return;
    };
    problems.retain(|problem| problem.kind != Kind::Full);
    problems.insert(0, problem(Critical, Kind::Full, cause, ADD_SPACE).on(full));
}
