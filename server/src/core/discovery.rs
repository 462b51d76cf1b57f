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
    let clients = &state.clients;
    let name = state.config.options().cluster_name();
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
pub(super) fn drop_stranded_clients(clients: &Clients, cause: Stranding, except: &[u64]) {
    for client in clients.active(None) {
        if is_stranded(client, cause) && !except.contains(&client.id) {
            client.disconnect(DropReason::PrimaryLost);
        }
    }
}

fn is_stranded(client: &Client, cause: Stranding) -> bool {
    let uses = |library| client.state.borrow().library_name.starts_with(library);
    match cause {
        // This library connects to every node, and reads a node's role only when it connects. It can subscribe on its
        // command connection.
        Stranding::ServingChanged => uses(STACKEXCHANGE_REDIS),
        // A subscriber may wait for Sentinel's events.
        _ if client.is_subscribed() => false,
        // Few clients look for another primary after NOREPLICAS. An operator's tool can connect again.
        Stranding::TimedOut => true,
        // READONLY is safe to retry, unlike a closed connection. But these libraries stay on the node after it.
        Stranding::Replaced => uses("ioredis") || uses("Lettuce"),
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
        && state.role.answers_discovery()
        && !state.role.names_itself()
}
