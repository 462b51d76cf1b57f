//! A problem, with its cause and its next step.

use serde::{Serialize, Serializer};

use Severity::{Critical, Notice, Warning};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// The deployment is healthy, but the operator should know.
    Notice,
    Warning,
    /// Clients get errors, or an operation may soon run twice.
    Critical,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Notice => "notice",
            Warning => "warning",
            Critical => "critical",
        }
    }
}

impl Serialize for Severity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    /// One stable word. For a cluster node, it is the `cluster_state` or `cluster_health` of INFO.
    pub(crate) kind: &'static str,
    /// The nodes that have the problem. Empty for a problem of the whole deployment.
    pub(crate) nodes: Vec<String>,
    pub(crate) cause: String,
    pub(crate) next: String,
    /// Commands to copy.
    pub(crate) commands: Vec<String>,
}

pub(super) fn problem(
    severity: Severity,
    kind: &'static str,
    cause: impl Into<String>,
    next: &str,
) -> Problem {
    Problem {
        severity,
        kind,
        nodes: Vec::new(),
        cause: cause.into(),
        next: next.to_owned(),
        commands: Vec::new(),
    }
}

impl Problem {
    /// The kind and the nodes.
    pub(crate) fn title(&self) -> String {
        match self.nodes.is_empty() {
            true => self.kind.to_owned(),
            false => format!("{} on {}", self.kind, self.nodes.join(", ")),
        }
    }

    /// Whether the problem stays until an operator acts.
    pub(crate) fn needs_operator(&self) -> bool {
        [
            "abandoned",
            "conflict",
            "few-voters",
            "foreign",
            "no-slots",
            "options",
            "removed",
            "replaced",
            "several-primaries",
            "shards-unknown",
            "ttl",
            "unsaved-users",
            "unverified",
            "users",
        ]
        .contains(&self.kind)
    }

    pub(super) fn on(self, nodes: Vec<String>) -> Problem {
        Problem { nodes, ..self }
    }

    pub(super) fn with_command(mut self, command: String) -> Problem {
        self.commands.push(command);
        self
    }
}
