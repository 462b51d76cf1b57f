//! Moves Sentinel clients to the current primary, by Sentinel's events and by closing connections.

use idem_cluster::role::{Announcement, Stranding};
use idem_protocol::Lsn;
use idem_replica::Address;

use super::state::State;
use crate::clients::{Client, Clients, DropReason};
use crate::pubsub::Publication;

/// The `lib-name` of StackExchange.Redis.
const STACKEXCHANGE_REDIS: &str = "SE.Redis";

/// Publishes Sentinel's events.
///
/// node-redis does not receive `+switch-master`, because its pattern lacks the plus. It needs the other events.
pub(super) fn announce(state: &mut State, announcement: &Announcement) {
    let spaced = |address: &Address| format!("{} {}", address.host, address.port);
    match announcement {
        Announcement::Down(primary) => publish(state, "+sdown", |name| {
            format!("master {name} {}", spaced(primary))
        }),
        Announcement::Up(primary) => publish(state, "-sdown", |name| {
            format!("master {name} {}", spaced(primary))
        }),
        Announcement::Switched { old, new } => {
            let (from, to) = (spaced(old), spaced(new));
            publish(state, "+switch-master", |name| format!("{name} {from} {to}"));
            publish(state, "+slave", |name| {
                format!("slave {old} {from} @ {name} {to}")
            });
            // With RESP2, StackExchange.Redis then reads the roles of all nodes again.
            publish(state, "__Booksleeve_MasterChanged", |_| "*".to_owned());
        }
    }
}

fn publish(state: &mut State, channel: &str, message: impl Fn(&str) -> String) {
    let options = state.config.options();
    let event = Publication::event(channel, &message(options.cluster_name()));
    let receivers = state.pubsub.event_receivers(channel.as_bytes());
    let receivers = receivers.iter().map(|(pattern, ids)| (*pattern, ids.as_slice()));
    state
        .clients
        .publish(&event, receivers, Lsn::ZERO, options.client_output_buffer_limit);
    while state.clients.wake_subscribers() {}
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
