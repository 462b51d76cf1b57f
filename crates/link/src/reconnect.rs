//! The time and the address of a replica's next attempt after a failed link.

use std::time::Duration;

use idem_protocol::Address;

use crate::error::LinkError;
use crate::node_list::NodeList;

/// The delay before the next attempt when the link has been down for `down_for`: 100 ms at first, and at most one second,
/// because a primary with `sync-replicas` refuses commands until its replica is back.
pub fn reconnect_delay(down_for: Duration) -> Duration {
    recopy_delay(down_for).min(Duration::from_secs(1))
}

/// The delay after a failed copy, which is expensive to repeat: 100 ms at first, at most 30 s.
pub fn recopy_delay(down_for: Duration) -> Duration {
    (down_for / 10).clamp(Duration::from_millis(100), Duration::from_secs(30))
}

impl NodeList {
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
        self.after(failed).unwrap_or(failed).clone()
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
}
