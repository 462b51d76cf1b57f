//! The addresses at which a replica outside a cluster looks for the primary.
//!
//! A cluster node appends its voters to the address in its hello: `OWN,VOTER,VOTER,VOTER`. The replica appends them to
//! the primary's address in its control file. Outside a cluster, both fields hold one address.

use std::time::Duration;

use idem_protocol::repl::Hello;

use crate::address::Address;
use crate::error::LinkError;
use crate::receiver::reconnect_delay;

/// Further addresses are ignored, so that the list fits the control file.
const NODES_MAX: usize = 16;

/// A search needs several attempts, so a long back-off would multiply.
const SEARCH_DELAY_MAX: Duration = Duration::from_secs(1);

/// The distinct addresses of a cluster's voters. The list is empty if the primary is a single server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeList(Vec<Address>);

impl NodeList {
    /// Skips invalid and repeated addresses.
    pub fn new<'a>(addresses: impl Iterator<Item = &'a str>) -> NodeList {
        let mut nodes = Vec::new();
        for address in addresses.take(NODES_MAX).flat_map(str::parse) {
            if !nodes.contains(&address) {
                nodes.push(address);
            }
        }
        NodeList(nodes)
    }

    /// The list in a node's hello.
    pub fn of(hello: &Hello) -> NodeList {
        NodeList::split(&hello.address).1
    }

    /// Splits a field into its first address and the list.
    pub fn split(field: &str) -> (&str, NodeList) {
        let mut parts = field.split(',');
        (parts.next().unwrap_or_default(), NodeList::new(parts))
    }

    /// The inverse of [`NodeList::split`].
    pub fn join(&self, first: &Address) -> String {
        let all = std::iter::once(first).chain(&self.0);
        all.map(Address::to_string).collect::<Vec<_>>().join(",")
    }

    /// Whether no cluster is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `address` is one of the voters.
    pub fn contains(&self, address: &Address) -> bool {
        self.0.contains(address)
    }

    /// The address to try after the link to `failed` has ended with `error`. A redirection also updates the list.
    /// Outside a cluster, only REPLICAOF changes the address.
    pub fn next_after(&mut self, failed: &Address, error: &LinkError) -> Address {
        if let LinkError::Redirected { primary, nodes, .. } = error
            && !nodes.is_empty()
        {
            self.clone_from(nodes);
            if let Some(primary) = primary {
                return primary.clone();
            }
        }
        let following = self.0.iter().skip_while(|node| *node != failed).nth(1);
        following.or(self.0.first()).unwrap_or(failed).clone()
    }

    /// Like [`reconnect_delay`], but at most one second in a cluster.
    pub fn retry_delay(&self, down_for: Duration) -> Duration {
        let delay = reconnect_delay(down_for);
        if self.is_empty() {
            delay
        } else {
            delay.min(SEARCH_DELAY_MAX)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_follows_redirections_and_visits_every_node() {
        let redirect = |primary: &str| LinkError::Redirected {
            text: String::new(),
            primary: primary.parse().ok(),
            nodes: NodeList::split("a:1,a:1,b:1,b:1,invalid,[::1]:1").1,
        };
        let (mut nodes, mut address) = (NodeList::default(), "alias:1".parse().unwrap());
        for (error, expected) in [
            (LinkError::Stopped, "alias:1"),
            (redirect(""), "a:1"),
            (LinkError::Stopped, "b:1"),
            (redirect(""), "[::1]:1"),
            (LinkError::Stopped, "a:1"),
            (redirect("[::1]:1"), "[::1]:1"),
        ] {
            address = nodes.next_after(&address, &error);
            assert_eq!(address.to_string(), expected);
        }
        assert_eq!(nodes.join(&address), "[::1]:1,a:1,b:1,[::1]:1");
    }

    #[test]
    fn a_hostile_list_is_bounded() {
        let field: String = (1..1000).map(|port| format!("a:{port},")).collect();
        assert_eq!(NodeList::split(&field).1.0.len(), NODES_MAX);
    }
}
