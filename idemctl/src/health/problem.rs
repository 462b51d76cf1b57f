//! A problem, with its cause and its next step.

use serde::Serialize;

use crate::output::word;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// The deployment is healthy, but the operator should know.
    Notice,
    Warning,
    /// Clients get errors, or an operation may soon run twice.
    Critical,
}

/// One stable word for each problem. For a cluster node, it is the `cluster_state` or `cluster_health` of INFO,
/// or the reason of its removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Abandoned,
    Ahead,
    Alone,
    Backup,
    Certificate,
    ClientPause,
    Clock,
    Conflict,
    Damaged,
    Disconnected,
    Disk,
    Down,
    Electing,
    Empty,
    Expired,
    ExtraReplica,
    FailedRequests,
    FewVoters,
    Foreign,
    Forming,
    Full,
    Lagging,
    Late,
    Loading,
    Lost,
    Maxclients,
    Memory,
    Moving,
    NoOwner,
    NoPrimary,
    NoSlots,
    Noreplicas,
    Options,
    Paused,
    PrefixLimit,
    PrimaryUnreachable,
    Recovering,
    Removed,
    Replaced,
    Replicaof,
    SameId,
    SeveralPrimaries,
    ShardDown,
    ShardLink,
    ShardsUnknown,
    Silent,
    Slow,
    Snapshot,
    Stalled,
    Stopping,
    Syncing,
    Ttl,
    TwoOwners,
    Uncounted,
    Unknown,
    Unreachable,
    Unreadable,
    UnsavedUsers,
    Unverified,
    Unwritable,
    Users,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    pub(crate) kind: Kind,
    /// The nodes that have the problem. Empty for a problem of the whole deployment.
    pub(crate) nodes: Vec<String>,
    pub(crate) cause: String,
    pub(crate) next: String,
    /// Commands to copy.
    pub(crate) commands: Vec<String>,
    /// The next step may promote a server, or put a directory aside.
    #[serde(skip)]
    pub(super) chooses_a_log: bool,
    /// The next step of another problem also ends this one, so a wait does not print it.
    #[serde(skip)]
    pub(crate) is_explained: bool,
}

pub(super) fn problem(severity: Severity, kind: Kind, cause: impl Into<String>, next: &str) -> Problem {
    Problem {
        severity,
        kind,
        nodes: Vec::new(),
        cause: cause.into(),
        next: next.to_owned(),
        commands: Vec::new(),
        chooses_a_log: false,
        is_explained: false,
    }
}

impl Problem {
    /// The kind and the nodes.
    pub(crate) fn title(&self) -> String {
        match self.nodes.is_empty() {
            true => word(self.kind),
            false => format!("{} on {}", word(self.kind), self.nodes.join(", ")),
        }
    }

    /// Whether the problem stays until an operator acts.
    pub(crate) fn needs_operator(&self) -> bool {
        use Kind::*;
        matches!(
            self.kind,
            Abandoned
                | Ahead
                | Clock
                | Conflict
                | Empty
                | ExtraReplica
                | FailedRequests
                | FewVoters
                | Foreign
                | NoSlots
                | Options
                | Removed
                | Replaced
                | Replicaof
                | SameId
                | SeveralPrimaries
                | ShardsUnknown
                | Ttl
                | Unknown
                | UnsavedUsers
                | Unverified
                | Users
        )
    }

    pub(super) fn on(self, nodes: Vec<String>) -> Problem {
        Problem { nodes, ..self }
    }

    pub(super) fn with_command(mut self, command: String) -> Problem {
        self.commands.push(command);
        self
    }
}
