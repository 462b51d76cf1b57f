//! The replies to INFO and NODES. All their text is escaped.

use std::collections::BTreeMap;
use std::ops::Deref;

use idem_client::internal::is_working;

use crate::output::escaped;

/// The fields of INFO, and what idemctl concludes from them. An unknown field never leads to "yes".
#[derive(Clone, Debug, Default)]
pub(crate) struct Info(Box<idem_cli::info::Info>);

impl Deref for Info {
    type Target = idem_cli::info::Info;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Info {
    pub(crate) fn parse(text: &str) -> Info {
        Info(Box::new(idem_cli::info::Info::parse(text)))
    }

    /// Whether this replica has no log yet.
    pub(crate) fn awaits_first_copy(&self) -> bool {
        self.is_loading() && self.master_sync_in_progress == Some(true)
    }

    /// The name of this node's cluster. A pair reports a name too, but is no cluster.
    pub(crate) fn own_cluster(&self) -> Option<&str> {
        self.cluster_name.as_deref().filter(|_| self.is_cluster_node())
    }

    /// Whether the node acts as a primary.
    pub(crate) fn is_serving(&self) -> bool {
        self.has_role("master")
            && !self.is_loading()
            && (self.is_working() || matches!(self.cluster_state.as_deref(), None | Some("paused")))
    }

    /// Whether this cluster node is a working primary, member or witness.
    pub(crate) fn is_working(&self) -> bool {
        self.cluster_state.as_deref().is_some_and(is_working)
    }

    pub(crate) fn is_linked(&self) -> bool {
        self.master_link_status.as_deref() == Some("up")
    }

    /// The word for the refusal that has ended this replica's last attempt to follow.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.master_link_refusal.as_ref()?.as_deref()
    }

    /// The primary of a replica outside a cluster.
    pub(crate) fn upstream(&self) -> Option<String> {
        (!self.is_cluster_node()).then_some(self.primary()?.to_string())
    }

    /// The primary that this node hears now. A primary sends several heartbeats a second, but a witness has no link.
    pub(crate) fn live_primary(&self, is_witness: bool) -> Option<String> {
        let is_heard = self.is_linked() && matches!(self.master_last_io_seconds_ago, Some(Some(0..2)));
        (is_heard || (is_witness && self.is_working())).then_some(self.primary()?.to_string())
    }

    /// Whether this cluster node does not belong to a cluster yet.
    pub(crate) fn is_forming(&self) -> bool {
        self.cluster_state.as_deref() == Some("forming")
    }

    /// The `cluster-nodes` of a node that is forming.
    pub(crate) fn listed_nodes(&self) -> impl Iterator<Item = &str> {
        self.cluster_listed_nodes.iter().flatten().map(String::as_str)
    }

    /// Whether this replica was the last primary that its log knows of.
    pub(crate) fn is_demoted(&self) -> bool {
        self.upstream().is_some() && self.wal_epoch_is_own == Some(true)
    }

    /// Whether this replica has every record that its primary has revealed, unless that primary has served without it.
    pub(crate) fn is_synchronous(&self) -> bool {
        self.replica_is_counted == Some(true) || self.data_option("sync-replicas") > Some(0)
    }

    /// Whether the operator has chosen `sync-replicas 0` for this server, in any role.
    pub(crate) fn is_asynchronous(&self) -> bool {
        self.data_option("sync-replicas") == Some(0)
    }
}

/// One entry of NODES.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voter {
    pub(crate) id: String,
    pub(crate) address: String,
    pub(crate) is_witness: bool,
    pub(crate) is_down: bool,
    pub(crate) health: String,
}

impl Voter {
    pub(crate) fn parse(fields: &BTreeMap<String, String>) -> Voter {
        let field = |name| fields.get(name).map(escaped).unwrap_or_default();
        Voter {
            id: field("id"),
            address: field("address"),
            is_witness: field("kind") == "witness",
            is_down: field("state") == "down",
            health: field("health"),
        }
    }
}
