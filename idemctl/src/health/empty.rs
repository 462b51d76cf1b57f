//! Explains a cluster that has no primary while some of its nodes have empty directories.
//!
//! Each node only reports `forming` or `electing`, as it would behind a firewall. The way on depends on which nodes still
//! have data, so this rule looks at all of them.

use idem_tool_client::survey::{Info, Node, Survey};

use super::Severity::{Critical, Warning};
use super::problem::{Kind, Problem, problem};

const MOUNT: &str = "If their data still exists, stop them, mount their volumes, and start them again.";

/// Adds the explanation, and removes the advice that it overrules.
pub(super) fn explain(survey: &Survey, problems: &mut Vec<Problem>) {
    let Some(found) = diagnose(survey) else { return };
    for problem in problems.iter_mut() {
        if problem.kind == Kind::Forming {
            problem.nodes.retain(|node| !found.nodes.contains(node));
        }
        // A forced failover is the critical form of `electing`. It works while a majority of the voters is left.
        if problem.kind == Kind::Electing && (problem.severity == Warning || found.kind == Kind::Empty) {
            "Keep its directory, and follow the advice for the empty nodes.".clone_into(&mut problem.next);
            problem.commands.clear();
        }
    }
    problems.retain(|problem| problem.kind != Kind::Forming || !problem.nodes.is_empty());
    problems.push(Problem {
        chooses_a_log: true,
        ..found
    });
}

fn is_empty(node: &Node, info: &Info) -> bool {
    // A node that has lost its directory has a new id. One with a voter's id is about to enter the cluster that it has just formed.
    let is_founder = node
        .voter
        .as_ref()
        .is_some_and(|voter| Some(&voter.id) == info.cluster_node_id.as_ref());
    info.is_forming() && !info.is_loading() && info.master_repl_offset == Some(0) && !is_founder
}

fn diagnose(survey: &Survey) -> Option<Problem> {
    let (empty, others): (Vec<_>, Vec<_>) = survey.answering().partition(|(node, info)| is_empty(node, info));
    if empty.is_empty() || !survey.primaries().is_empty() || survey.unreachable_primary().is_some() {
        return None;
    }
    let old_nodes = others.iter().filter(|(_, info)| info.cluster_epoch > Some(0));
    let old_nodes = Vec::from_iter(old_nodes.map(|(node, _)| *node));
    let lost_voters = empty.iter().filter(|(node, _)| node.voter.is_some()).count();
    let found = if old_nodes.is_empty() {
        // A node that does not answer may have the data.
        let needs_init = empty.len() == survey.nodes.len()
            && empty
                .iter()
                .any(|(_, info)| info.cluster_auto_init == Some(false));
        needs_init.then(without_any_data)?
    } else if lost_voters * 2 >= survey.voters.len() {
        without_majority(&old_nodes)
    } else {
        without_primary(&old_nodes)
    };
    Some(found.on(Vec::from_iter(empty.iter().map(|(node, _)| node.address.clone()))))
}

fn without_any_data() -> Problem {
    let next = format!(
        "{MOUNT} If it is lost, stop one data node, and run `walctl restore BACKUP --into DIR` there. \
         Only for a new deployment, run `walctl init DIR` instead. See restore.md."
    );
    let cause = "These nodes have empty directories, so they form no cluster.";
    problem(Critical, Kind::Empty, cause, &next)
}

fn without_majority(old_nodes: &[&Node]) -> Problem {
    let has_data = |node: &&&Node| node.voter.as_ref().is_some_and(|voter| !voter.is_witness);
    let if_lost = match old_nodes.iter().find(has_data) {
        Some(survivor) => format!(
            "stop {}, run `walctl repair DIR --new-cluster` there, and start it again. Then `walctl merge` the backup, which may be newer.",
            survivor.address
        ),
        None => "stop all nodes, run `walctl restore BACKUP --into DIR` on one data node, and start the witness with an empty directory."
            .to_owned(),
    };
    let next = format!("{MOUNT} If it is lost, {if_lost} See restore.md.");
    let cause = "These nodes have returned with empty directories, so the cluster has lost its majority.";
    problem(Critical, Kind::Empty, cause, &next)
}

/// The restored node of a cluster exits when it meets an old node, which leaves this picture.
fn without_primary(old_nodes: &[&Node]) -> Problem {
    let next = format!(
        "If its data still exists, stop it and mount its volume. Otherwise bring back the other nodes. During a restore, keep the \
         restored directory, and stop the old node {}, whose directory `walctl merge` can read. See restore.md.",
        Vec::from_iter(old_nodes.iter().map(|node| &*node.address)).join(" and ")
    );
    let cause = "The node has an empty directory, and can join only a cluster that has a primary.";
    problem(Warning, Kind::Forming, cause, &next)
}
