//! Moves Sentinel clients to the current primary, by Sentinel's events and by closing connections.

use idem_cluster::role::{Announcement, Stranding};
use idem_replica::Address;

use super::state::State;
use crate::clients::{Client, Clients, DropReason};
use crate::pubsub::Channel;

/// The `lib-name` of StackExchange.Redis.
const STACKEXCHANGE_REDIS: &str = "SE.Redis";

/// Publishes Sentinel's events.
///
/// node-redis does not receive `+switch-master`, because its pattern lacks the plus. It needs the other events.
pub(super) fn announce(state: &State, announcement: &Announcement) {
    let (clients, name) = (&state.clients, state.config.options().cluster_name());
    let spaced = |address: &Address| format!("{} {}", address.host, address.port);
    let master = |primary| format!("master {name} {}", spaced(primary));
    match announcement {
        Announcement::Down(primary) => clients.publish(Channel::Down, &master(primary)),
        Announcement::Up(primary) => clients.publish(Channel::Up, &master(primary)),
        Announcement::Switched { old, new } => {
            let (from, to) = (spaced(old), spaced(new));
            clients.publish(Channel::Switched, &format!("{name} {from} {to}"));
            clients.publish(Channel::Replica, &format!("slave {old} {from} @ {name} {to}"));
            clients.publish(Channel::StackExchange, "*");
        }
    }
}

/// Closes the connections that would otherwise stay on a node that no longer serves as the primary.
///
/// A real Sentinel closes all connections of a replaced primary. Here, other clients get an error that is safe to retry.
pub(super) fn drop_stranded_clients(clients: &Clients, cause: Stranding, except: &[u64]) {
    let libraries: &[&str] = match cause {
        // These libraries do not look for another primary after READONLY.
        Stranding::Replaced => &["ioredis", "Lettuce"],
        // Nor do these after NOREPLICAS.
        Stranding::TimedOut => &["go-redis", "ioredis", "Lettuce", "redis-py"],
        // This library connects to every node, and reads a node's role only when it connects.
        Stranding::ServingChanged => &[STACKEXCHANGE_REDIS],
    };
    // A subscriber may wait for the events. StackExchange.Redis can subscribe on its command connection.
    let keeps_subscribers = cause != Stranding::ServingChanged;
    for client in clients
        .active(None)
        .filter(|client| !(keeps_subscribers && client.is_subscribed()))
        .filter(|client| !except.contains(&client.id))
    {
        let library = &client.state.borrow().library_name;
        if libraries.iter().any(|name| library.starts_with(name)) {
            client.disconnect(DropReason::PrimaryLost);
        }
    }
}

/// Whether INFO reports the role `slave` to this client, although the node may be the primary.
///
/// Of two nodes with the role `master`, StackExchange.Redis keeps the first one, even if that one cannot commit.
pub(crate) fn hides_role(state: &State, client: &Client) -> bool {
    client
        .state
        .borrow()
        .library_name
        .starts_with(STACKEXCHANGE_REDIS)
        && state.role.cluster().is_some_and(|cluster| !cluster.is_serving())
}
