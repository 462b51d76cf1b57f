//! Drives [`Shard`]: passes it the node's state after every event, and performs its effects.

use std::rc::Rc;
use std::sync::Arc;

use idem_cluster::role::RoleMachine;
use idem_protocol::Lsn;
use idem_protocol::shard::{Hint, MoveId, ShardId, ShardNode};
use idem_shard::{Effect, Inputs, Peer, Request, Shard};
use idem_transport::{NodeAddress, Stream};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::events::Event;
use super::serving::Serving;
use super::shared::Shared;
use super::timers::Timers;
use super::{Ending, moves};
use crate::clients::Wait;
use crate::os::clock::boot_time;
use crate::results::Room;
use crate::shards::{Connector, Subscriptions};

/// The error of a server without `cluster-enabled` whose log has an Ownership record.
pub(crate) const NEEDS_OPTION: &str = "the data belongs to a shard; start every node of the shard with --cluster-enabled yes, and without replicaof";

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

/// The sharding state of a run.
pub(crate) struct Sharding {
    pub(crate) shard: Shard,
    pub(crate) ports: Ports,
    pub(crate) subscriptions: Subscriptions,
    pub(super) connector: Connector,
    jobs: UnboundedSender<Job>,
    /// Wakes the tasks that wait for a cleanup, after each event.
    pub(super) progress: Rc<Notify>,
    /// [`Room::import_limit`] at the last tick. The primary gets it with this node's status.
    pub(super) import_limit: Option<Lsn>,
}

/// One side of a transfer.
pub(super) enum Job {
    Export(MoveId, Peer),
    Import(ShardId, MoveId, Box<Stream>),
}

/// Makes an open run a node of a shard.
pub(crate) fn start(shared: &Rc<Shared>, ports: Ports) {
    let core = &mut *shared.core.borrow_mut();
    let mut serving = core.serving();
    let (port, events) = (serving.peers(), serving.backend.events.clone());
    let connector = Connector::new(serving.state.config.dialer().clone(), &port.auth, serving.hello());
    // A send fails only after the run has ended.
    let report = Arc::new(move |peer, outcome| drop(events.send(Event::Hint(Box::new((peer, outcome))))));
    let subscriptions = Subscriptions::new(
        port.hints.clone(),
        connector.clone(),
        port.runtime.clone(),
        report,
    );
    let ((jobs, queue), progress) = (unbounded_channel(), Rc::new(Notify::new()));
    shared.tasks.spawn(moves::run_jobs(Rc::clone(shared), queue));
    shared.tasks.spawn(moves::clean(Rc::clone(shared)));
    let own = Peer::new(
        ShardId::default(),
        &node_at(serving.state.role.node_id(), &ports.own),
    );
    serving.state.sharding = Some(Box::new(Sharding {
        shard: Shard::new(own, boot_time()),
        ports,
        subscriptions,
        connector,
        jobs,
        progress,
        import_limit: None,
    }));
    serving.note_shard_nodes();
    serving.advance_shard();
}

/// False during a switchover and a shutdown. Ticks stop when the log begins to close.
pub(super) fn may_append(role: &RoleMachine, timers: &Timers) -> bool {
    !role.is_paused() && timers.is_ticking()
}

fn node_at(id: idem_protocol::NodeId, address: &NodeAddress) -> ShardNode {
    ShardNode {
        id,
        host: address.client.host.clone(),
        port: address.client.port,
        peer_port: address.peer_port,
    }
}

impl Serving<'_> {
    /// Tells the shard its data nodes, after a change of the voters.
    pub(super) fn note_shard_nodes(&mut self) {
        let Some(sharding) = &mut self.state.sharding else {
            return;
        };
        let Some(cluster) = self.state.role.cluster() else {
            return sharding
                .shard
                .set_nodes(vec![node_at(self.state.role.node_id(), &sharding.ports.own)]);
        };
        let voters = cluster.topology().voters.iter().filter(|voter| !voter.is_witness);
        let mut nodes = Vec::from_iter(voters.map(|voter| {
            let (client, peer_port) = (voter.address.clone(), voter.peer_port);
            node_at(voter.id, &NodeAddress { client, peer_port })
        }));
        // A replaced node shares its address with its successor for a short time.
        nodes.dedup_by_key(|node| (node.host.clone(), node.port));
        sharding.shard.set_nodes(nodes);
    }

    pub(super) fn measure_room(&mut self) {
        if let Some(sharding) = &mut self.state.sharding {
            let room = Room::of(self.node, self.state.config.options());
            sharding.import_limit = Some(room.import_limit(self.node.appended()));
        }
    }

    pub(super) fn note_hint(&mut self, peer: &Peer, outcome: Result<Hint, String>) {
        if let Some(sharding) = &mut self.state.sharding {
            sharding.shard.note_link(peer, outcome);
        }
    }

    /// Takes the link of a source that has sent `Start`.
    pub(super) fn accept_move(&mut self, source: ShardId, id: MoveId, stream: Box<Stream>) {
        if let Some(sharding) = &self.state.sharding {
            let _ = sharding.jobs.send(Job::Import(source, id, stream));
        }
    }

    /// Ends the links that a removed secret may have opened.
    pub(super) fn close_shard_links(&mut self) {
        let Some(sharding) = &mut self.state.sharding else {
            return;
        };
        sharding.subscriptions.reconnect();
        if let Some(transfer) = sharding.shard.machine().transfer() {
            sharding.shard.fail_transfer(transfer.id, "a secret was removed");
        }
    }

    /// Queues a SHARDS command. The client waits for its answer.
    pub(crate) fn request_of_shard(&mut self, client: u64, request: Request) {
        let sharding = self.state.sharding.as_mut();
        sharding
            .expect("only a shard accepts the command")
            .shard
            .request(client, request);
    }

    pub(super) fn advance_shard(&mut self) {
        let state = &mut *self.state;
        let Some(sharding) = &mut state.sharding else {
            // A replica gets the record from its primary. After a promotion, it would serve every slot.
            if !state.config.options().cluster_enabled && self.node.keyspace().ownership().is_some() {
                self.ending
                    .get_or_insert(Ending::Refused(NEEDS_OPTION.to_owned()));
            }
            return;
        };
        let (now, node, [plain_port, tls_port]) = (boot_time(), state.role.node_id(), sharding.ports.public);
        let mut hint = Hint {
            shard: state.stats.identity().cluster,
            node,
            plain_port,
            tls_port,
            epoch: 0,
            primary: node,
            is_serving: true,
            record: None,
        };
        if let Some(cluster) = state.role.cluster() {
            let (topology, register) = (cluster.topology(), &cluster.topology().register);
            // The log of a witness or of a new node has another id than the cluster.
            hint.shard = self
                .node
                .keyspace()
                .ownership()
                .map_or(topology.cluster, |record| record.shard);
            (hint.epoch, hint.primary, hint.is_serving) =
                (register.epoch, register.primary, cluster.is_serving());
        }
        let inputs = Inputs {
            now,
            time: state.clock.at(now),
            may_append: may_append(&state.role, self.timers),
            hint,
        };
        sharding.shard.advance(self.node, self.log, inputs);
        while let Some(effect) = sharding.shard.next_effect() {
            match effect {
                Effect::Publish(hint) => sharding.subscriptions.publish(hint),
                Effect::Subscribe(peers) => sharding.subscriptions.set(peers, sharding.shard.hint().shard),
                Effect::Export(id, target) => _ = sharding.jobs.send(Job::Export(id, target)),
                Effect::ResumeClients => state.clients.waits.wake(Wait::Pause),
                Effect::Answer(client, result) => state.clients.finish_background(client, result),
                Effect::Info(text) => tracing::info!("{text}"),
                Effect::Warn(text) => tracing::warn!("{text}"),
                Effect::Error(text) => tracing::error!("{text}"),
            }
        }
        if sharding.shard.is_cleaning() {
            sharding.progress.notify_waiters();
        }
    }
}
