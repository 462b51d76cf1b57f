//! The addresses at which an external replica looks for a cluster's primary.
//!
//! A cluster node appends its voters to the address in its hello: `OWN,VOTER,VOTER,VOTER`. The replica appends them to
//! the primary's address in its control file. Outside a cluster, both fields hold one address.

use idem_protocol::Address;
use idem_protocol::repl::Hello;

/// Further addresses are ignored, so that the list fits the control file.
const NODES_MAX: usize = 16;

/// The distinct addresses of a cluster's voters. The list is empty if the primary is a single server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeList(Vec<Address>);

impl NodeList {
    /// Skips repeated addresses.
    pub fn new(addresses: impl Iterator<Item = Address>) -> NodeList {
        let mut nodes = Vec::new();
        for address in addresses.take(NODES_MAX) {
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
        (
            parts.next().unwrap_or_default(),
            NodeList::new(parts.flat_map(str::parse)),
        )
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

    /// The voters.
    pub fn iter(&self) -> impl Iterator<Item = &Address> {
        self.0.iter()
    }

    /// The voter after `address`, in a circle.
    pub(crate) fn after(&self, address: &Address) -> Option<&Address> {
        self.0
            .iter()
            .skip_while(|node| *node != address)
            .nth(1)
            .or(self.0.first())
    }

    /// Whether `address` is one of the voters.
    pub fn contains(&self, address: &Address) -> bool {
        self.0.contains(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_list_is_bounded() {
        let field: String = (1..1000).map(|port| format!("a:{port},")).collect();
        assert_eq!(NodeList::split(&field).1.0.len(), NODES_MAX);
    }
}
