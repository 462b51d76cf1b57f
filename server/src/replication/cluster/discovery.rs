//! Moves Sentinel clients to the current primary, by Sentinel's events and by closing connections.

use idem_cluster::failover::Service;
use idem_protocol::{Lsn, NodeId};
use idem_replica::Address;

use crate::clients::DropReason;
use crate::core::Core;
use crate::pubsub::Publication;

/// The subject of the last event.
#[derive(Debug)]
pub(super) struct Announced {
    primary: NodeId,
    address: Address,
    is_down: bool,
}

impl Core {
    /// Publishes Sentinel's events if the living primary has changed.
    ///
    /// node-redis does not receive `+switch-master`, because its pattern lacks the plus. It needs the other events.
    pub(super) fn announce_primary(&mut self) {
        let is_down = self.overview().living_primary().is_none();
        let cluster = self.cluster();
        let primary = cluster.view.register.primary;
        if let Some(last) = cluster.announced.as_mut().filter(|last| last.primary == primary) {
            if std::mem::replace(&mut last.is_down, is_down) != is_down {
                let address = spaced(&last.address);
                let channel = if is_down { "+sdown" } else { "-sdown" };
                self.publish_event(channel, |name| format!("master {name} {address}"));
            }
        } else if !is_down && let Some(address) = cluster.address_of(primary) {
            let new = spaced(&address);
            if let Some(last) = cluster.announced.replace(Announced {
                primary,
                address,
                is_down,
            }) {
                let old = spaced(&last.address);
                self.publish_event("+switch-master", |name| format!("{name} {old} {new}"));
                self.publish_event("+slave", |name| {
                    format!("slave {} {old} @ {name} {new}", last.address)
                });
            }
        }
    }

    /// Publishes one message per service name, because some clients ignore the events of other services.
    fn publish_event(&mut self, channel: &str, message: impl Fn(&str) -> String) {
        let configured = &self.config.options().sentinel_names;
        let limit = self.config.options().client_output_buffer_limit;
        let receivers = self.state.pubsub.event_receivers(channel.as_bytes());
        for name in self.overview().cluster.service_names.with(configured) {
            let event = Publication::event(channel, &message(&name));
            let receivers = receivers.iter().map(|(pattern, ids)| (*pattern, ids.as_slice()));
            self.clients.publish(&event, receivers, Lsn::ZERO, limit);
        }
        while self.clients.wake_subscribers() {}
    }

    /// Closes the connections that would otherwise stay on this node after its service has become `service`.
    ///
    /// A real Sentinel closes all connections of a replaced primary. Here, other clients get an error that is safe to retry.
    pub(super) fn drop_stranded_clients(&self, service: Option<Service>) {
        let libraries: &[&str] = match service {
            // These libraries do not look for another primary after READONLY, or after NOREPLICAS.
            None => &["ioredis"],
            Some(Service::Stuck) => &["ioredis", "redis-py"],
            Some(Service::Open | Service::Paused | Service::Refusing) => return,
        };
        for client in self.clients.active(None) {
            let state = client.state.borrow();
            // A subscriber may wait for the events, and FAILOVER still has to reply.
            let is_needed =
                !state.subscriber.is_empty() || self.overview().cluster.changes.has_client(client.id);
            if !is_needed && libraries.iter().any(|name| state.library_name.starts_with(name)) {
                client.disconnect(DropReason::PrimaryLost);
            }
        }
    }
}

fn spaced(address: &Address) -> String {
    format!("{} {}", address.host, address.port)
}
