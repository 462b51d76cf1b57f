//! Explains a cluster whose nodes wait for each other before they form it.
//!
//! The nodes of a new cluster start one after the other. Meanwhile it has no primary, and its other nodes are down or loading.
//! Each of those problems has advice for a cluster that has broken, and here the operator only needs to start the rest.

use idem_tool_client::survey::{Node, Survey};

use super::problem::{Kind, Problem};

/// Gives the problem `no-primary` the one next step, and marks the problems that it explains.
pub(super) fn explain(survey: &Survey, problems: &mut [Problem]) {
    let is_outside_cluster = |node: &Node| match &node.info {
        Ok(info) => info.is_loading() || info.is_forming(),
        Err(_) => node.is_silent(),
    };
    // Without any data, the nodes would wait for ever.
    let is_stuck = problems.iter().any(|problem| problem.kind == Kind::Empty);
    if survey.cluster.is_none() || is_stuck || !survey.nodes.iter().all(is_outside_cluster) {
        return;
    }
    let silent = survey.nodes.iter().filter(|node| node.is_silent());
    let next = match &Vec::from_iter(silent.map(|node| &*node.address))[..] {
        [] => {
            "Wait. If this lasts, the nodes' logs say why. All need the same cluster-nodes and cluster-name."
                .to_owned()
        }
        silent => format!(
            "Start {}, and keep every directory. Once all nodes run, status says whether their data is missing.",
            silent.join(" and ")
        ),
    };
    for problem in problems {
        match problem.kind {
            Kind::NoPrimary => {
                "The running nodes belong to no cluster yet, and wait for all nodes in cluster-nodes."
                    .clone_into(&mut problem.cause);
                problem.next.clone_from(&next);
            }
            Kind::Down | Kind::Forming | Kind::Loading => problem.is_explained = true,
            _ => {}
        }
    }
}
