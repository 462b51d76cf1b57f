//! A node's knowledge of the other nodes, from their reports.

use std::collections::BTreeMap;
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
}
