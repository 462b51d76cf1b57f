//! The replies to INFO and NODES. All their text is escaped.

use std::collections::BTreeMap;
use std::ops::Deref;

use idem_cli::text::escaped;
use idem_client::internal::is_working;

/// The fields of INFO, and what the tools conclude from them. An unknown field never leads to "yes".
#[derive(Clone, Debug, Default)]
pub struct Info(Box<idem_cli::info::Info>);

impl Deref for Info {
    type Target = idem_cli::info::Info;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Info {
    /// Reads a reply to INFO.
    pub fn parse(text: &str) -> Info {
        Info(Box::new(idem_cli::info::Info::parse(text)))
    }

    /// Whether this replica has no log yet.
    pub fn awaits_first_copy(&self) -> bool {
        self.is_loading() && self.master_sync_in_progress == Some(true)
    }

    /// The name of this node's cluster. A pair reports a name too, but is no cluster.
    pub fn own_cluster(&self) -> Option<&str> {
        self.cluster_name.as_deref().filter(|_| self.is_cluster_node())
    }

    /// Whether the node acts as a primary.
    pub fn is_serving(&self) -> bool {
        self.has_role("master")
            && !self.is_loading()
            && (self.is_working() || matches!(self.cluster_state.as_deref(), None | Some("paused")))
    }

    /// Whether this cluster node is a working primary, member or witness.
    pub fn is_working(&self) -> bool {
        self.cluster_state.as_deref().is_some_and(is_working)
    }

    /// Whether this replica's link to its primary is up.
    pub fn is_linked(&self) -> bool {
        self.master_link_status.as_deref() == Some("up")
    }

    /// The word for the refusal that has ended this replica's last attempt to follow.
    pub fn refusal(&self) -> Option<&str> {
        self.master_link_refusal.as_ref()?.as_deref()
    }

    /// The primary of a replica outside a cluster.
    pub fn upstream(&self) -> Option<String> {
        (!self.is_cluster_node()).then_some(self.primary()?.to_string())
    }

    /// The primary that this node hears now. A primary sends several heartbeats a second, but a witness has no link.
    pub fn live_primary(&self, is_witness: bool) -> Option<String> {
        let is_heard = self.is_linked() && matches!(self.master_last_io_seconds_ago, Some(Some(0..2)));
        (is_heard || (is_witness && self.is_working())).then_some(self.primary()?.to_string())
    }

    /// Whether this cluster node does not belong to a cluster yet.
    pub fn is_forming(&self) -> bool {
        self.cluster_state.as_deref() == Some("forming")
    }

    /// The `cluster-nodes` of a node that is forming.
    pub fn listed_nodes(&self) -> impl Iterator<Item = &str> {
        self.cluster_listed_nodes.iter().flatten().map(String::as_str)
    }

    /// Whether this replica was the last primary that its log knows of.
    pub fn is_demoted(&self) -> bool {
        self.upstream().is_some() && self.wal_epoch_is_own == Some(true)
    }

    /// Whether this replica has every record that its primary has revealed, unless that primary has served without it.
    pub fn is_synchronous(&self) -> bool {
        self.replica_is_counted == Some(true) || self.data_option("sync-replicas") > Some(0)
    }

    /// Whether the operator has chosen `sync-replicas 0` for this server, in any role.
    pub fn is_asynchronous(&self) -> bool {
        self.data_option("sync-replicas") == Some(0)
    }
}

/// One entry of NODES.
#[derive(Clone, Debug, Default)]
pub struct Voter {
    /// The node's id in its cluster.
    pub id: String,
    /// The address for clients.
    pub address: String,
    /// The node votes, but has no data.
    pub is_witness: bool,
    /// The node that has sent the list does not hear this one.
    pub is_down: bool,
    /// The `cluster_health` that this node has last reported.
    pub health: String,
}

impl Voter {
    pub(super) fn parse(fields: &BTreeMap<String, String>) -> Voter {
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
