//! Drives [`Shard`]: passes it the node's state after every event, and performs its effects.

use std::rc::Rc;

use idem_cluster::role::RoleMachine;
use idem_engine::Node;
use idem_protocol::shard::{Hint, MoveId, ShardId, ShardNode};
use idem_protocol::{ClusterId, NodeId};
use idem_shard::{Effect, Inputs, Peer, Shard};
use idem_transport::{NodeAddress, Stream};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

use super::timers::Timers;
use crate::clients::{Clients, Wait};
use crate::os::clock::{Clock, boot_time};
use crate::shards::Subscriptions;
use idem_store::StoreLog;

/// The error of a server without `shard` whose log has an Ownership record.
pub(crate) const NEEDS_OPTION: &str =
    "the data belongs to a shard; start every node of the shard with --shard yes, and without replicaof";

/// A node's client ports.
#[derive(Clone, Debug)]
pub(crate) struct Ports {
    /// The address that the node announces.
    pub(crate) own: NodeAddress,
    /// The ports for other nodes' clients, without and with TLS. A closed port is 0.
    pub(crate) public: [u16; 2],
    /// The TLS port that the node listens on.
    pub(crate) tls: Option<u16>,
}

/// One side of a transfer, for a task on the command thread.
pub(super) enum Job {
    Export(MoveId, Peer),
    Import(ShardId, MoveId, Box<Stream>),
}

/// The parts of the core that [`Sharding::advance`] needs.
pub(super) struct Context<'a> {
    pub(super) node: &'a mut Node,
    pub(super) log: &'a mut StoreLog,
    pub(super) clients: &'a mut Clients,
    pub(super) role: &'a RoleMachine,
    pub(super) clock: &'a Clock,
    pub(super) timers: &'a Timers,
    /// The cluster id of the local log.
    pub(super) log_id: ClusterId,
}

/// The sharding state of a run.
pub(crate) struct Sharding {
    pub(crate) shard: Shard,
    pub(crate) ports: Ports,
    pub(crate) subscriptions: Subscriptions,
    jobs: UnboundedSender<Job>,
    /// Wakes the tasks that wait for a cleanup, after each event.
    pub(super) progress: Rc<Notify>,
}

impl Sharding {
    pub(super) fn new(
        role: &RoleMachine,
        ports: Ports,
        subscriptions: Subscriptions,
        jobs: UnboundedSender<Job>,
    ) -> Sharding {
        let own = Peer::new(ShardId::default(), &node_at(role.node_id(), &ports.own));
        let mut sharding = Sharding {
            shard: Shard::new(own, boot_time()),
            ports,
            subscriptions,
            jobs,
            progress: Rc::default(),
        };
        sharding.note_nodes(role);
        sharding
    }

    /// Tells the shard its data nodes, after a change of the voters.
    pub(super) fn note_nodes(&mut self, role: &RoleMachine) {
        let Some(cluster) = role.cluster() else {
            return self
                .shard
                .set_nodes(vec![node_at(role.node_id(), &self.ports.own)]);
        };
        let voters = cluster.topology().voters.iter().filter(|voter| !voter.is_witness);
        let mut nodes = Vec::from_iter(voters.map(|voter| {
            let (client, peer_port) = (voter.address.clone(), voter.peer_port);
            node_at(voter.id, &NodeAddress { client, peer_port })
        }));
        // A replaced node shares its address with its successor for a short time.
        nodes.dedup_by_key(|node| (node.host.clone(), node.port));
        self.shard.set_nodes(nodes);
    }

    /// Takes the link of a source that has sent `Start`.
    pub(super) fn accept_move(&self, source: ShardId, id: MoveId, stream: Box<Stream>) {
        let _ = self.jobs.send(Job::Import(source, id, stream));
    }

    /// Ends the links that a removed secret may have opened.
    pub(super) fn close_links(&mut self) {
        self.subscriptions.reconnect();
        if let Some(transfer) = self.shard.machine().transfer() {
            self.shard.fail_transfer(transfer.id, "a secret was removed");
        }
    }

    pub(super) fn advance(&mut self, core: Context<'_>) {
        let now = boot_time();
        let inputs = Inputs {
            now,
            time: core.clock.at(now),
            may_append: may_append(core.role, core.timers),
            hint: self.hint(&core),
        };
        self.shard.advance(core.node, core.log, inputs);
        while let Some(effect) = self.shard.next_effect() {
            match effect {
                Effect::Publish(hint) => self.subscriptions.publish(hint),
                Effect::Subscribe(peers) => self.subscriptions.set(peers, self.shard.hint().shard),
                Effect::Export(id, target) => _ = self.jobs.send(Job::Export(id, target)),
                Effect::ResumeClients => core.clients.waits.wake(Wait::Pause),
                Effect::Answer(client, result) => core.clients.reply_to_background(client, result),
                Effect::Info(text) => tracing::info!("{text}"),
                Effect::Warn(text) => tracing::warn!("{text}"),
                Effect::Error(text) => tracing::error!("{text}"),
            }
        }
        if self.shard.is_cleaning() {
            self.progress.notify_waiters();
        }
    }

    /// This node's view of its shard, without the Ownership record.
    fn hint(&self, core: &Context<'_>) -> Hint {
        let node = core.role.node_id();
        let [plain_port, tls_port] = self.ports.public;
        let mut hint = Hint {
            shard: core.log_id,
            node,
            plain_port,
            tls_port,
            epoch: 0,
            primary: node,
            is_serving: true,
            record: None,
        };
        if let Some(cluster) = core.role.cluster() {
            let topology = cluster.topology();
            let register = &topology.register;
            // The log of a witness or of a new node has another id than the cluster.
            let ownership = core.node.keyspace().ownership();
            hint.shard = ownership.map_or(topology.cluster, |record| record.shard);
            hint.epoch = register.epoch;
            hint.primary = register.primary;
            hint.is_serving = cluster.is_serving();
        }
        hint
    }
}

/// False during a switchover and a shutdown. Ticks stop when the log begins to close.
pub(super) fn may_append(role: &RoleMachine, timers: &Timers) -> bool {
    !role.is_paused() && timers.is_ticking()
}

fn node_at(id: NodeId, address: &NodeAddress) -> ShardNode {
    ShardNode {
        id,
        host: address.client.host.clone(),
        port: address.client.port,
        peer_port: address.peer_port,
    }
}
