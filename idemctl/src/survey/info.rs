//! The replies to INFO and NODES. All their text is escaped.

use std::collections::BTreeMap;

use idem_client::internal::is_working;
use idem_protocol::ClusterId;

use crate::dialer::join;
use crate::output::escaped;

/// The fields of INFO.
#[derive(Clone, Debug, Default)]
pub(crate) struct Info(BTreeMap<String, String>);

/// A replica as its primary sees it.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    pub(crate) address: String,
    pub(crate) is_copying: bool,
    /// The log that the replica has not acknowledged.
    pub(crate) lag_bytes: u64,
    /// The time since the replica's last message, in whole seconds.
    pub(crate) silent_ms: u64,
}

impl Info {
    /// A later line replaces an earlier one with the same name.
    pub(crate) fn parse(text: &str) -> Info {
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Info(
            fields
                .map(|(name, value)| (escaped(name), escaped(value)))
                .collect(),
        )
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == Some(value)
    }

    /// 0 for a missing field.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// The entries of a field such as `a,b`.
    pub(crate) fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        let entries = self.get(name).unwrap_or_default().split(',');
        entries.filter(|entry| !entry.is_empty())
    }

    /// The parts of a field such as `keys=1,expires=0`.
    pub(crate) fn parts(&self, name: &str) -> Option<Info> {
        let parts = self.get(name)?.split(',').filter_map(|part| part.split_once('='));
        Some(Info(
            parts
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        ))
    }

    /// The rest of each field name that begins with `prefix`.
    pub(crate) fn names_after(&self, prefix: &str) -> impl Iterator<Item = &str> {
        self.0.keys().filter_map(move |name| name.strip_prefix(prefix))
    }

    pub(crate) fn deployment(&self) -> Option<ClusterId> {
        self.get("deployment_id")?.parse().ok()
    }

    /// The role and the figures of a loading server describe an empty log.
    pub(crate) fn is_loading(&self) -> bool {
        self.is("loading", "1")
    }

    /// Whether this replica has no log yet.
    pub(crate) fn awaits_first_copy(&self) -> bool {
        self.is_loading() && self.is("master_sync_in_progress", "1")
    }

    pub(crate) fn is_cluster_node(&self) -> bool {
        self.get("cluster_state").is_some()
    }

    /// The name of this node's cluster. A pair reports a name too, but is no cluster.
    pub(crate) fn cluster_name(&self) -> Option<&str> {
        self.get("cluster_name").filter(|_| self.is_cluster_node())
    }

    /// Whether the node acts as a primary.
    pub(crate) fn is_serving(&self) -> bool {
        self.is("role", "master")
            && !self.is_loading()
            && (self.is_working() || matches!(self.get("cluster_state"), None | Some("paused")))
    }

    /// Whether this cluster node is a working primary, member or witness.
    pub(crate) fn is_working(&self) -> bool {
        self.get("cluster_state").is_some_and(is_working)
    }

    /// The server's clock in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.number("server_time_usec") / 1000
    }

    /// The primary of a replica outside a cluster.
    pub(crate) fn upstream(&self) -> Option<String> {
        self.named_primary().filter(|_| !self.is_cluster_node())
    }

    /// The primary that this node hears now. A primary sends several heartbeats a second, but a witness has no link.
    pub(crate) fn live_primary(&self, is_witness: bool) -> Option<String> {
        let is_linked = self.is("master_link_status", "up") && self.number("master_last_io_seconds_ago") < 2;
        self.named_primary()
            .filter(|_| is_linked || (is_witness && self.is_working()))
    }

    fn named_primary(&self) -> Option<String> {
        let host = self.get("master_host").filter(|host| *host != "?")?;
        Some(join(host, self.get("master_port")?.parse().ok()?))
    }

    /// The `cluster-nodes` of a node that is forming.
    pub(crate) fn listed_nodes(&self) -> impl Iterator<Item = &str> {
        self.list("cluster_listed_nodes")
    }

    /// Whether this replica was the last primary that its log knows of.
    pub(crate) fn is_demoted(&self) -> bool {
        self.upstream().is_some() && self.is("wal_epoch_is_own", "1")
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = Replica> {
        (0..)
            .map_while(|index| self.get(&format!("slave{index}")))
            .filter_map(|line| {
                let part = |name| line.split(',').find_map(|part| part.strip_prefix(name));
                Some(Replica {
                    address: join(part("ip=")?, part("port=")?.parse().ok()?),
                    is_copying: part("state=")? != "online",
                    silent_ms: part("lag=")
                        .and_then(|seconds| seconds.parse().ok())
                        .unwrap_or(0u64)
                        .saturating_mul(1000),
                    lag_bytes: self
                        .number("master_repl_offset")
                        .saturating_sub(part("offset=")?.parse().ok()?),
                })
            })
    }

    /// Each database that has keys.
    pub(crate) fn databases(&self) -> impl Iterator<Item = u8> {
        self.names_after("db").filter_map(|db| db.parse().ok())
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
