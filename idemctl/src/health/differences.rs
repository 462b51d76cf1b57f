//! Finds nodes that differ in their users or options. A failover or a move would then change what clients get.
//!
//! The server selects the options, in the INFO section `Comparison`. A node that lacks a field is no difference.

use std::collections::{BTreeMap, BTreeSet};

use idem_tool_client::survey::{Info, Node, Survey};

use super::Severity::{Notice, Warning};
use super::problem::{Kind, Problem, problem};

type Answered<'a> = (&'a Node, &'a Info);

/// `surveys` has one entry per shard.
pub(crate) fn between_nodes(surveys: &[&Survey]) -> Vec<Problem> {
    let all = Vec::from_iter(surveys.iter().flat_map(|survey| compared(survey)));
    let is_data_node = |(node, _): &Answered<'_>| !node.voter.as_ref().is_some_and(|voter| voter.is_witness);
    let mut problems = options(
        &Vec::from_iter(all.iter().copied().filter(is_data_node)),
        "data_option_",
    );
    for survey in surveys {
        match survey.cluster {
            Some(_) => problems.extend(options(&compared(survey), "voter_option_")),
            None => problems.extend(discovery(&compared(survey))),
        }
    }
    problems.extend(users(&all));
    problems
}

/// A replica outside its cluster never becomes the primary.
fn compared(survey: &Survey) -> Vec<Answered<'_>> {
    let nodes = survey.answering();
    nodes
        .filter(|(node, _)| survey.voters.is_empty() || node.voter.is_some())
        .collect()
}

fn options(nodes: &[Answered<'_>], prefix: &str) -> Vec<Problem> {
    let names = BTreeSet::from_iter(nodes.iter().flat_map(|(_, info)| info.names_after(prefix)));
    let differing = names.into_iter().filter_map(|name| {
        let groups = groups(nodes, &format!("{prefix}{name}"))?;
        let values = Vec::from_iter(groups.iter().map(|(value, nodes)| format!("{value} on {}", nodes.join(", "))));
        let cause = format!("The option {name} differs: {}.", values.join("; "));
        let next = format!(
            "Give {name} one value on all nodes, with CONFIG SET or a restart, and save it in their configuration files."
        );
        Some(problem(Warning, Kind::Options, cause, &next).on(minority(&groups)))
    });
    differing.collect()
}

fn discovery(nodes: &[Answered<'_>]) -> Option<Problem> {
    // A primary names itself only once a replica has caught up.
    let is_comparable =
        |info: &Info| !info.is_loading() && (info.sync_replicas_stored != Some(0) || info.is_asynchronous());
    let loaded = Vec::from_iter(nodes.iter().filter(|(_, info)| is_comparable(info)));
    let mut pairs = loaded
        .iter()
        .flat_map(|one| loaded.iter().map(move |other| (one, other)));
    pairs.find_map(|((one, one_info), (other, other_info))| {
        let reason = discovery_obstacle(one_info, other_info).filter(|_| one.address != other.address)?;
        let cause = format!(
            "Clients that ask {} for the primary would not find {}, which {reason}.",
            one.address, other.address
        );
        let next = "Correct its configuration, and restart it. Its log names a missing option.";
        Some(problem(Warning, Kind::Options, cause, next).on(vec![other.address.clone()]))
    })
}

/// The reason why the clients that find the primary through the server `one` of a pair would lose it if `other` took over.
/// It continues a sentence about `other`.
pub(crate) fn discovery_obstacle(one: &Info, other: &Info) -> Option<&'static str> {
    let address = one.announced_address.as_ref()?;
    match &other.announced_address {
        None => Some(
            "does not name a primary, because it was started with sync-replicas 0, or without announce or cluster-name",
        ),
        Some(same) if same == address => Some("has the same address in its option announce"),
        Some(_) if one.cluster_name.is_some() && other.cluster_name != one.cluster_name => {
            Some("has another cluster-name")
        }
        Some(_) => None,
    }
}

fn users(nodes: &[Answered<'_>]) -> Option<Problem> {
    let (what, groups) = groups(nodes, "users_digest")
        .map(|groups| ("users, their rules or their number of passwords", groups))
        .or_else(|| Some(("users' passwords", groups(nodes, "passwords_digest")?)))
        .or_else(|| Some(("users' passwords or the cluster secrets", keyed_groups(nodes)?)))?;
    let sides = Vec::from_iter(groups.iter().map(|(_, nodes)| nodes.join(", ")));
    let cause = format!(
        "The {what} differ between these groups of nodes: {}.",
        sides.join("; ")
    );
    let next = "Compare ACL LIST. Give all nodes the same users file.";
    Some(problem(Warning, Kind::Users, cause, next).on(minority(&groups)))
}

/// Each value of a field with its nodes, the most common first.
type Groups<'a> = Vec<(&'a str, Vec<String>)>;

/// `None` if the nodes agree.
fn groups<'a>(nodes: &[Answered<'a>], field: &str) -> Option<Groups<'a>> {
    let mut by_value = BTreeMap::<_, Vec<_>>::new();
    for (node, info) in nodes {
        if let Some(value) = info.text(field) {
            by_value.entry(value).or_default().push(node.address.clone());
        }
    }
    let mut groups = Vec::from_iter(by_value);
    groups.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
    (groups.len() > 1).then_some(groups)
}

/// A node has one digest per cluster secret. During a rotation, two nodes agree if they share one digest.
fn keyed_groups<'a>(nodes: &[Answered<'a>]) -> Option<Groups<'a>> {
    let groups = groups(nodes, "passwords_keyed_digests")?;
    let agree = |a: &str, b: &str| {
        a.split(',')
            .any(|digest| b.split(',').any(|other| other == digest))
    };
    let is_rotation = groups
        .iter()
        .all(|(a, _)| groups.iter().all(|(b, _)| agree(a, b)));
    (!is_rotation).then_some(groups)
}

fn minority(groups: &Groups<'_>) -> Vec<String> {
    groups
        .iter()
        .skip(1)
        .flat_map(|(_, nodes)| nodes.clone())
        .collect()
}

/// The problem of a node whose next start would change its users.
pub(super) fn after_restart(info: &Info) -> Option<Problem> {
    let (severity, cause, next) = match info.users_after_restart.as_deref()? {
        "changed" => (
            Warning,
            "The users in memory differ from the users file, so a restart would change them.",
            "Send ACL SAVE to keep the users in memory, or ACL LOAD to apply the file.",
        ),
        "invalid" => (
            Warning,
            "The users file is unreadable or invalid, so a restart would fail.",
            "Correct the file. The node's log names the error.",
        ),
        "lost" => (
            Notice,
            "The node has no users file, so a restart would undo ACL SETUSER.",
            "Save the output of ACL LIST as a file, and set users-file.",
        ),
        _ => return None,
    };
    Some(problem(severity, Kind::UnsavedUsers, cause, next))
}
