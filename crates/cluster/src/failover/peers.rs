//! A node's knowledge of the other nodes, from their reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use idem_protocol::NodeId;

use crate::register::NodeStatus;

/// A node counts as absent after five missed status reports.
const STATUS_AGE_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Peers {
    /// The last report of each node, and its arrival time.
    pub(super) reports: BTreeMap<NodeId, (NodeStatus, Duration)>,
    /// The nodes whose process has ended, with the time of that news. A report removes a node.
    pub(super) gone: BTreeMap<NodeId, Duration>,
}

impl Peers {
    /// The report of a node that still runs and reports.
    pub(super) fn current(&self, node: NodeId, now: Duration) -> Option<NodeStatus> {
        let (status, at) = self.reports.get(&node)?;
        (now - *at <= STATUS_AGE_MAX && !self.gone.contains_key(&node)).then_some(*status)
    }

    /// Whether the last report of `node` has an older format, so that it cannot follow this node.
    pub(super) fn is_older(&self, node: NodeId) -> bool {
        self.reports
            .get(&node)
            .is_some_and(|(status, _)| !status.reads_own_format())
    }

    /// Whether one of `data_nodes` is older, and fewer than `needed` others run that could follow this node.
    pub(super) fn lacks_followers(
        &self,
        data_nodes: &BTreeSet<NodeId>,
        needed: usize,
        now: Duration,
    ) -> bool {
        let reports = data_nodes.iter().filter_map(|node| self.current(*node, now));
        data_nodes.iter().any(|node| self.is_older(*node))
            && reports.filter(NodeStatus::reads_own_format).count() < needed
    }
}
