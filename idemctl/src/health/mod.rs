//! Turns a survey into the nodes' rows and a list of problems. `status` prints the result, and the console serves it.

mod backup;
mod differences;
mod empty;
mod failed_requests;
mod forming;
mod full;
mod lost;
mod pair;
mod prefixes;
mod problem;
mod problems;
mod resources;
mod shards;
#[cfg(test)]
mod tests;
mod unknown;

use idem_tool_client::survey::{Info, Node, Survey};
use serde::Serialize;

pub(crate) use self::differences::{between_nodes, discovery_obstacle};
pub(crate) use self::prefixes::PrefixRow;
pub(crate) use self::problem::{Kind, Problem, Severity};
use crate::horizon::{HORIZON_AGE_MS_MAX, Horizon};
use crate::output::{Remark, word};
use crate::suggest::{Commands, Rights};

#[derive(Debug, Serialize)]
pub(crate) struct Status {
    pub(crate) health: Health,
    /// `None` while no node has an id.
    pub(crate) deployment: Option<String>,
    pub(crate) cluster: Option<String>,
    pub(crate) primary: Option<String>,
    pub(crate) nodes: Vec<NodeRow>,
    /// With shards, `cluster` and `primary` are those of ADDR, and the other fields cover all shards.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) shards: Vec<ShardRow>,
    /// `None` without a primary, or if it does not report them.
    pub(crate) operations: Option<Operations>,
    /// The entries of `key-prefixes`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) prefixes: Vec<PrefixRow>,
    /// The latest horizon of all shards, if it is recent. It is information, and never a problem.
    pub(crate) horizon: Option<Horizon>,
    /// The most severe first.
    pub(crate) problems: Vec<Problem>,
    #[serde(skip)]
    commands: Commands,
    /// With shards, this can differ from `horizon`. It can have any age.
    #[serde(skip)]
    horizon_to_explain: Option<Horizon>,
    /// The primary has `sync-replicas 0`.
    #[serde(skip)]
    is_asynchronous: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Health {
    Healthy,
    Degraded,
    Critical,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Primary,
    Replica,
    Witness,
    #[default]
    Unknown,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct NodeRow {
    pub(crate) address: String,
    pub(crate) id: Option<String>,
    pub(crate) role: Role,
    /// `ok`, or the word of the node's first problem.
    pub(crate) state: String,
    /// The log that the node has not acknowledged, according to the primary.
    pub(crate) lag_bytes: Option<u64>,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) memory_limit_bytes: Option<u64>,
    pub(crate) disk_available_bytes: Option<u64>,
    pub(crate) version: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ShardRow {
    pub(crate) id: String,
    pub(crate) primary: Option<String>,
    pub(crate) slot_count: usize,
    /// Ranges, such as `0-99,200`.
    pub(crate) slots: String,
    /// `None` without a primary.
    pub(crate) keys: Option<u64>,
}

/// The primary's figures.
#[derive(Debug, Serialize)]
pub(crate) struct Operations {
    pub(crate) records: u64,
    /// Includes the abandoned operations.
    pub(crate) pending: u64,
    pub(crate) abandoned: u64,
    /// A part of `abandoned`.
    pub(crate) forgotten: u64,
    /// The failed requests that expire once their retries have ended. They are another part of `abandoned`.
    #[serde(skip_serializing_if = "is_zero")]
    sliding: u64,
    /// Covers only the abandoned operations without KEEP.
    pub(crate) nearest_deadline_ms: Option<u64>,
    /// The records that an abort has left behind.
    #[serde(skip)]
    released: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Operations {
    fn of(primary: &Info) -> Option<Operations> {
        Some(Operations {
            records: primary.idem_records?,
            pending: primary.idem_pending_records?,
            abandoned: primary.idem_abandoned_records?,
            forgotten: primary.idem_forgotten_records?,
            sliding: primary.idem_abandoned_sliding_records.unwrap_or(0),
            nearest_deadline_ms: Some(primary.idem_abandoned_nearest_deadline_ms?).filter(|ms| *ms > 0),
            released: primary.idem_released_records?,
        })
    }

    /// The parts of `records` by name. Each record is in exactly one of them.
    pub(crate) fn parts(&self) -> Vec<(&'static str, u64)> {
        let (running, abandoned) = running_and_abandoned(self.pending, self.abandoned);
        let completed = self.records.saturating_sub(self.pending + self.released);
        let mut parts = vec![
            ("completed", completed),
            ("running", running),
            ("abandoned", abandoned),
        ];
        parts.extend((self.released > 0).then_some(("aborted", self.released)));
        parts
    }
}

/// Splits the pending operations. The server counts the abandoned ones periodically, so that count can exceed `pending`.
pub(crate) fn running_and_abandoned(pending: u64, abandoned: u64) -> (u64, u64) {
    (pending.saturating_sub(abandoned), abandoned.min(pending))
}

impl Status {
    fn of(survey: &Survey, commands: Commands) -> Status {
        let problems = problems::find(survey, &commands);
        let primary = survey.primary();
        let mut nodes: Vec<NodeRow> = survey.nodes.iter().map(|node| row(node, &problems)).collect();
        for replica in primary.iter().flat_map(|(_, info)| info.replicas()) {
            let lag_bytes = (!replica.is_copying).then_some(replica.lag_bytes);
            match nodes.iter_mut().find(|node| node.address == replica.address) {
                Some(node) => node.lag_bytes = lag_bytes,
                None => nodes.push(NodeRow {
                    state: state(
                        &replica.address,
                        &problems,
                        if replica.is_copying { "syncing" } else { "ok" },
                    ),
                    address: replica.address,
                    role: Role::Replica,
                    lag_bytes,
                    ..NodeRow::default()
                }),
            }
        }
        Status {
            health: health(&problems),
            deployment: survey
                .answering()
                .find_map(|(_, info)| info.deployment_id)
                .map(|id| id.to_string()),
            cluster: survey.cluster.clone(),
            primary: primary.map(|(node, _)| node.address.clone()),
            nodes,
            shards: Vec::new(),
            operations: primary.and_then(|(_, info)| Operations::of(info)),
            prefixes: primary.map(|(_, info)| prefixes::rows(info)).unwrap_or_default(),
            horizon: primary
                .and_then(|(_, info)| Horizon::of(info))
                .filter(|horizon| horizon.age_ms < HORIZON_AGE_MS_MAX),
            problems,
            commands,
            is_asynchronous: primary.is_some_and(|(_, info)| info.is_asynchronous()),
            horizon_to_explain: primary.and_then(|(_, info)| Horizon::of(info)),
        }
    }

    pub(crate) fn remarks(&self) -> Vec<Remark> {
        let horizon = (self.horizon_to_explain.iter())
            .filter(|horizon| horizon.age_ms < HORIZON_AGE_MS_MAX)
            // A primary that has lost its volume looks new too. Only another node shows that, by not being ok.
            .filter(|horizon| {
                !horizon.is_of_new_deployment() || self.nodes.iter().all(|node| node.state == "ok")
            })
            .map(|horizon| horizon.remark(&self.commands.arguments(Rights::Administer)));
        let mut remarks = Vec::from_iter(self.lone_primary().into_iter().chain(horizon));
        let of_remarks = remarks.iter().flat_map(|remark| &remark.command);
        let of_problems = self.problems.iter().flat_map(|problem| &problem.commands);
        remarks.extend(self.commands.remark(of_remarks.chain(of_problems)));
        remarks
    }

    /// A primary with `sync-replicas 0` does not remember its replicas, so it looks like a single server when they are dead.
    fn lone_primary(&self) -> Option<Remark> {
        let is_lone = self.cluster.is_none() && self.shards.is_empty() && self.nodes.len() == 1;
        (is_lone && self.is_asynchronous).then(|| Remark {
            title: "Replicas: none".to_owned(),
            lines: vec![
                "No replica is connected to this primary. That is normal for a single server.".to_owned(),
                "idemctl checks only the addresses that it is given, so to notice a dead replica, add its address:"
                    .to_owned(),
            ],
            command: Some(self.commands.status_with("REPLICA")),
        })
    }

    fn add_problems(&mut self, problems: impl IntoIterator<Item = Problem>) {
        self.problems.extend(problems);
        self.problems
            .sort_by_key(|problem| std::cmp::Reverse(problem.severity));
        self.health = health(&self.problems);
    }

    pub(crate) fn ignore(&mut self, is_ignored: impl Fn(&Problem) -> bool) {
        self.problems.retain(|problem| !is_ignored(problem));
        self.health = health(&self.problems);
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.health == Health::Healthy
    }
}

fn health(problems: &[Problem]) -> Health {
    match problems.iter().map(|problem| problem.severity).max() {
        None | Some(Severity::Notice) => Health::Healthy,
        Some(Severity::Warning) => Health::Degraded,
        Some(Severity::Critical) => Health::Critical,
    }
}

/// The word of a node's first problem.
fn state(address: &String, problems: &[Problem], otherwise: &str) -> String {
    let is_own = |problem: &&Problem| problem.severity > Severity::Notice && problem.nodes.contains(address);
    problems
        .iter()
        .find(is_own)
        .map_or(otherwise.to_owned(), |problem| word(problem.kind))
}

fn row(node: &Node, problems: &[Problem]) -> NodeRow {
    let info = node.info.as_ref().ok();
    let loaded = info.filter(|info| !info.is_loading());
    NodeRow {
        address: node.address.clone(),
        id: node.voter.as_ref().map(|voter| voter.id.clone()),
        role: match loaded {
            _ if node.voter.as_ref().is_some_and(|voter| voter.is_witness) => Role::Witness,
            Some(info) if info.has_role("master") => Role::Primary,
            Some(info) if info.has_role("slave") => Role::Replica,
            _ => Role::Unknown,
        },
        state: state(&node.address, problems, "ok"),
        lag_bytes: None,
        memory_bytes: loaded.and_then(|info| info.used_memory),
        memory_limit_bytes: loaded.and_then(|info| info.maxmemory).filter(|bytes| *bytes > 0),
        disk_available_bytes: loaded.and_then(|info| info.disk_available_bytes),
        version: info.and_then(|info| info.idemd_version.clone()),
    }
}
