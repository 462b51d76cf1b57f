//! The addresses and the name of a cluster node or a server of a pair, and the checks of its options.

use std::net::IpAddr;

use idem_cluster::failover::Timeouts;
use idem_transport::{Address, NodeAddress};

use super::Options;
use super::error::ConfigError;
use super::values::Announced;

/// The name of a cluster whose nodes are all on loopback.
const LOOPBACK_NAME: &str = "idem";

/// Whether only this machine reaches `address`. The check resolves no names.
pub(crate) fn is_loopback(address: &Address) -> bool {
    address.host.eq_ignore_ascii_case("localhost")
        || address.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The reason why a shard or a cluster node has no address of a pair.
pub(super) const NO_PAIR: &str = "it is not a server of a pair";

impl Options {
    /// The times after which a cluster acts on a silent or slow node.
    pub fn cluster_timeouts(&self) -> Timeouts {
        Timeouts::from_millis(
            self.member_timeout_ms,
            self.failover_timeout_ms,
            self.member_lag_ms,
            self.member_rejoin_ms,
        )
    }

    /// Whether a cluster node or a shard announces its TLS port.
    pub fn announces_tls(&self) -> bool {
        self.tls_port.is_some() && (self.tls_replication || self.port.is_none())
    }

    /// The client port that a cluster node listens on and announces.
    pub(super) fn cluster_port(&self) -> u16 {
        if self.announces_tls() {
            self.tls_port
        } else {
            self.port
        }
        .unwrap_or(0)
    }

    /// The address by which the server that listens on `port` names itself: `announce`, or else `bind`, which may be 0.0.0.0.
    pub fn own_address(&self, port: u16) -> Address {
        match &self.announce {
            Some(Announced(address, _)) => address.clone(),
            None => Address {
                host: self.bind.to_string(),
                port,
            },
        }
    }

    /// The address under which this node forms or joins a cluster.
    ///
    /// # Errors
    /// The node has no peer port.
    pub fn cluster_address(&self) -> Result<NodeAddress, ConfigError> {
        let client = self.own_address(self.cluster_port());
        let peer_port = self
            .announce
            .as_ref()
            .map_or(self.peer_port, |Announced(_, peer_port)| *peer_port);
        let listed = self.cluster_nodes.iter().find(|node| node.client == client);
        let peer_port = peer_port.or(listed.map(|node| node.peer_port)).or(self.peer_port);
        NodeAddress::new(client, peer_port).map_err(|error| ConfigError::new(format!("announce: {error}")))
    }

    /// See [`Configuration::pair_address`](super::Configuration::pair_address). The server listens on `port`.
    pub(super) fn pair_address(&self, port: u16) -> Result<Address, &'static str> {
        let address = self.own_address(port);
        if self.shard || !self.cluster_nodes.is_empty() {
            Err(NO_PAIR)
        } else if self.sync_replicas == Some(0) {
            Err("it is not a cluster node, and was started with sync-replicas 0")
        } else if address.is_unspecified() {
            Err("it listens on all addresses, so it needs the option announce")
        } else if self.given_cluster_name.is_empty() && !is_loopback(&address) {
            Err("it is not on loopback, so it needs the option cluster-name")
        } else {
            Ok(address)
        }
    }

    /// Whether the operator has set an option that only a pair needs outside a cluster.
    pub fn is_meant_for_pair(&self) -> bool {
        let is_named = !self.given_cluster_name.is_empty() && self.cluster_nodes.is_empty() && !self.shard;
        is_named || self.sync_replicas > Some(0)
    }

    /// The peer port to listen on, for the node that announces `own`. Behind a proxy, that address has other ports.
    ///
    /// # Errors
    /// The option is needed, because the client port is too high for a default.
    pub fn peer_listen_port(&self, own: &NodeAddress) -> Result<u16, ConfigError> {
        let port = self.cluster_port();
        let announced = (own.client.port == port || port == 0).then_some(own.peer_port);
        let found = self
            .peer_port
            .or(announced)
            .or(NodeAddress::default_peer_port(port));
        found.ok_or_else(|| {
            ConfigError::new(format!(
                "peer-port: the port {port} has no default; set this option"
            ))
        })
    }

    /// The only name that the server answers Sentinel clients for.
    pub fn cluster_name(&self) -> &str {
        match self.given_cluster_name.as_str() {
            "" => LOOPBACK_NAME,
            name => name,
        }
    }

    /// Checks that a node with this address, or a node that lists it, has a name for its cluster.
    ///
    /// # Errors
    /// With a default name, clients could follow another cluster at a reused address.
    pub fn check_cluster_name(&self, node: &NodeAddress) -> Result<(), ConfigError> {
        if self.given_cluster_name.is_empty() && !is_loopback(&node.client) {
            return Err(ConfigError::new(format!(
                "cluster-name is required, because {} is not a loopback address. Give all nodes and clients one name that \
                 no other cluster has",
                node.client
            )));
        }
        Ok(())
    }
}

pub(super) fn check_node_list(options: &Options) -> Result<(), ConfigError> {
    let nodes = &options.cluster_nodes;
    let is_repeated = |index: &usize| {
        nodes[..*index]
            .iter()
            .any(|node| node.client == nodes[*index].client)
    };
    let problem = if !(3..=7).contains(&nodes.len()) {
        format!(
            "a cluster needs 3 to 7 addresses, witness included; the list has {}",
            nodes.len()
        )
    } else if let Some(index) = (1..nodes.len()).find(is_repeated) {
        format!(
            "{} is listed twice; each node needs its own address",
            nodes[index].client
        )
    } else if let own = options.cluster_address()?
        && !nodes.contains(&own)
    {
        format!(
            "the list is missing this node's address {own}; set announce to this node's entry in the list"
        )
    } else {
        check_cluster_node(options)?;
        return nodes.iter().try_for_each(|node| options.check_cluster_name(node));
    };
    Err(ConfigError::new(format!("cluster-nodes: {problem}")))
}

/// Every node of a shard has a peer port, like a cluster node.
pub(super) fn check_shard(options: &Options) -> Result<(), ConfigError> {
    let problem = if options.replicaof.is_some() {
        "replicaof is not allowed on a shard; use cluster-nodes for replicas"
    } else if options.bind.is_unspecified() && options.announce.is_none() && options.cluster_nodes.is_empty()
    {
        "a shard that listens on all addresses needs announce, because it tells clients its address"
    } else {
        let reason = |ConfigError(reason)| ConfigError::new(reason.replace("cluster node", "shard"));
        return check_cluster_node(options).map_err(reason);
    };
    Err(ConfigError::new(format!("shard: {problem}")))
}

/// Checks the options of a cluster node. Its data directory can make a server one without `cluster-nodes`.
///
/// # Errors
/// The message names the option that a cluster does not allow.
pub fn check_cluster_node(options: &Options) -> Result<(), ConfigError> {
    let problem = if options.replicaof.is_some() {
        "replicaof is not allowed on a cluster node, because the cluster chooses the primary; remove the option"
    } else if options.sync_replicas > Some(0) {
        "sync-replicas is not allowed on a cluster node, because a cluster chooses the members that replies wait for; remove the option"
    } else if options.port.is_none() && !options.tls_replication {
        "a cluster node with port off needs tls-replication, or the nodes would exchange the data in clear text"
    } else if options.tls_port.is_none() && options.tls_replication {
        "a cluster node with tls-replication needs tls-port, because it announces that port to clients"
    } else if options.cluster_secret_file.is_none() && (options.has_users() || options.needs_password()) {
        "a cluster node with requirepass or users-file needs cluster-secret-file, or the peer port would need no password. \
         Give all nodes the same file, made with `openssl rand -hex 32`"
    } else {
        return Ok(());
    };
    Err(ConfigError::new(problem.to_owned()))
}
