//! The address of a node.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A host and a port, written `HOST:PORT`. An IPv6 host is written in brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// 1 to 65535.
    pub port: u16,
}

impl Address {
    /// Whether the host is `0.0.0.0` or `::`. A server can listen there, but that address leads no other machine to it.
    pub fn is_unspecified(&self) -> bool {
        self.host
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified())
    }

    /// Validates both parts. An IPv6 host may have brackets. A valid host is safe to print in INFO.
    ///
    /// # Errors
    /// The message names the invalid part and its limits.
    pub fn new(host: &str, port: &str) -> Result<Address, &'static str> {
        let host = without_brackets(host);
        let is_valid = |c: char| c.is_ascii_alphanumeric() || ".-_:%".contains(c);
        if !(1..=255).contains(&host.len()) || !host.chars().all(is_valid) {
            return Err("the host must be an IP address or a host name of 1 to 255 characters");
        }
        match port.parse() {
            Ok(number @ 1..) if !port.starts_with('+') => Ok(Address {
                host: host.to_owned(),
                port: number,
            }),
            _ => Err("the port must be an integer from 1 to 65535"),
        }
    }
}

/// The host without the brackets that an IPv6 address has beside a port.
pub fn without_brackets(host: &str) -> &str {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    bare.unwrap_or(host)
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Address, Self::Err> {
        let (host, port) = text
            .rsplit_once(':')
            .ok_or("the address must have the form HOST:PORT")?;
        Address::new(host, port)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(out, "[{}]:{}", self.host, self.port)
        } else {
            write!(out, "{}:{}", self.host, self.port)
        }
    }
}

/// The default peer port is this far above the client port, as in Redis Cluster.
const PEER_PORT_OFFSET: u16 = 10_000;

/// The two ports of a cluster node, written `HOST:PORT[@PEERPORT]`. The text omits the default peer port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeAddress {
    /// The address for clients. It also names the node.
    pub client: Address,
    /// The port for the other nodes, on the same host.
    pub peer_port: u16,
}

impl NodeAddress {
    /// Without `peer_port`, the node uses the default.
    ///
    /// # Errors
    /// The client port is too high for a default, or both ports are equal.
    pub fn new(client: Address, peer_port: Option<u16>) -> Result<NodeAddress, &'static str> {
        match peer_port.or(NodeAddress::default_peer_port(client.port)) {
            None => Err("a port above 55535 has no default peer port; write HOST:PORT@PEERPORT"),
            Some(peer_port) if peer_port == client.port => {
                Err("the peer port must differ from the client port")
            }
            Some(peer_port) => Ok(NodeAddress { client, peer_port }),
        }
    }

    /// The default for a node with this client port, if it is a valid port.
    pub fn default_peer_port(client_port: u16) -> Option<u16> {
        client_port.checked_add(PEER_PORT_OFFSET)
    }

    /// Parses the text, but applies no default.
    ///
    /// # Errors
    /// The message names the invalid part and its limits.
    pub fn split(text: &str) -> Result<(Address, Option<u16>), &'static str> {
        let Some((client, peer_port)) = text.split_once('@') else {
            return Ok((text.parse()?, None));
        };
        let client: Address = client.parse()?;
        let peer = Address::new(&client.host, peer_port)
            .map_err(|_| "the peer port must be an integer from 1 to 65535")?;
        Ok((client, Some(peer.port)))
    }
}

impl FromStr for NodeAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<NodeAddress, Self::Err> {
        let (client, peer_port) = NodeAddress::split(text)?;
        NodeAddress::new(client, peer_port)
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if NodeAddress::default_peer_port(self.client.port) == Some(self.peer_port) {
            self.client.fmt(out)
        } else {
            write!(out, "{}@{}", self.client, self.peer_port)
        }
    }
}

impl Serialize for NodeAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for NodeAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NodeAddress, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}
