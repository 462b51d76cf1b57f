//! The real [`Shard`] in a simulated process: its hints, its routes and its effects.

use std::collections::{BTreeMap, VecDeque};

use idem_cluster::register::Topology;
use idem_protocol::Lsn;
use idem_protocol::shard::{Change, Hint, Step};
use idem_protocol::slot::slot;
use idem_shard::{Effect, Inputs, Peer, Route, Shard};

use super::log::DiskResult;
use super::moves::{Exporter, Importer};
use super::{Process, Shutdown};
use crate::sim::clients::Request;
use crate::sim::env::Env;
use crate::sim::rule::Rule;
use crate::sim::wire::{NodeIndex, Packet, shard_id, shard_nodes};

/// A node repeats its hint at this interval, in place of new subscriptions and heartbeats.
const HINT_EVERY_MS: u64 = 400;
/// A link that is silent for this long has failed.
pub(super) const SILENCE_MS: u64 = 3000;

pub(in crate::sim) struct Sharding {
    pub(in crate::sim) shard: Shard,
    /// The packets from and to other nodes.
    pub(in crate::sim) inbox: VecDeque<(NodeIndex, Packet)>,
    pub(in crate::sim) outbox: Vec<(NodeIndex, Packet)>,
    /// The record that this node has announced in its last step.
    pub(in crate::sim) announced: Option<Lsn>,
    pub(super) exporter: Option<Exporter>,
    pub(super) importer: Option<Importer>,
    own: NodeIndex,
    /// The time at which each subscription fails.
    subscriptions: BTreeMap<Peer, u64>,
    hint_at: u64,
    /// The requests that wait for their slot.
    paused: Vec<Request>,
}

impl Sharding {
    pub(super) fn new(env: &Env<'_>, shard: usize, machine: usize) -> Sharding {
        let own = NodeIndex { shard, machine };
        Sharding {
            shard: Shard::new(own.peer(), env.boot_time()),
            inbox: VecDeque::new(),
            outbox: Vec::new(),
            announced: None,
            exporter: None,
            importer: None,
            own,
            subscriptions: BTreeMap::new(),
            hint_at: 0,
            paused: Vec::new(),
        }
    }

    pub(super) fn learn(&mut self, topology: &Topology) {
        self.shard.set_nodes(shard_nodes(self.own.shard, topology));
    }

    fn route(&self, request: &Request) -> Route {
        self.shard.route(slot(request.command.key.as_bytes()), false)
    }

    /// Takes the first request, unless this node must run it. A redirect is dropped, because every primary has clients.
    pub(super) fn diverts(&mut self, env: &mut Env<'_>, requests: &mut VecDeque<Request>) -> bool {
        match self.route(&requests[0]) {
            Route::Run => return false,
            Route::Wait if env.lacks(Rule::PauseSlots) => return false,
            Route::Wait => {
                env.coverage.paused_requests += 1;
                self.paused.extend(requests.pop_front());
            }
            Route::Moved(_) | Route::Down(_) => drop(requests.pop_front()),
        }
        true
    }

    fn publish(&mut self, env: &Env<'_>) {
        self.hint_at = env.now + HINT_EVERY_MS;
        let others = NodeIndex::all().filter(|node| *node != self.own);
        self.outbox
            .extend(others.map(|node| (node, Packet::Hint(self.shard.hint().clone()))));
    }

    fn hear(&mut self, env: &Env<'_>, peer: &Peer, hint: Hint) {
        if let Some(fails_at) = self.subscriptions.get_mut(peer) {
            *fails_at = env.now + SILENCE_MS;
            self.shard.note_link(peer, Ok(hint));
        }
    }

    fn check_timers(&mut self, env: &Env<'_>) {
        if env.now >= self.hint_at {
            self.publish(env);
        }
        for (peer, fails_at) in self.subscriptions.iter_mut().filter(|(_, at)| env.now >= **at) {
            *fails_at = env.now + SILENCE_MS;
            self.shard.note_link(peer, Err("timed out".to_owned()));
        }
    }
}

impl Process {
    pub(in crate::sim) fn shard(&self) -> &Shard {
        &self.sharding.as_ref().expect("the node belongs to a shard").shard
    }

    pub(super) fn may_append(&self) -> bool {
        !self.role.is_paused() && !matches!(self.shutdown, Some(Shutdown::Stopping(_)))
    }

    /// Handles the packets of other nodes, and gives each task of a move one turn.
    pub(super) fn step_shard(&mut self, env: &mut Env<'_>) -> DiskResult {
        while let Some(sharding) = &mut self.sharding
            && let Some((from, packet)) = sharding.inbox.pop_front()
        {
            match packet {
                Packet::Hint(hint) => sharding.hear(env, &from.peer(), hint),
                Packet::Move(link, message) => self.receive_on_move_link(env, from, link, message),
            }
            self.advance_shard(env);
        }
        let Some(sharding) = &mut self.sharding else {
            return Ok(());
        };
        sharding.check_timers(env);
        self.step_moves(env)?;
        self.advance_shard(env);
        Ok(())
    }

    pub(super) fn advance_shard(&mut self, env: &mut Env<'_>) {
        let Some(index) = env.shard else { return };
        let (cluster, register) = (self.overview(), &self.overview().topology().register);
        let inputs = Inputs {
            now: env.boot_time(),
            time: self.time(env),
            may_append: self.may_append(),
            hint: Hint {
                shard: shard_id(index),
                node: self.id,
                epoch: register.epoch,
                primary: register.primary,
                is_serving: cluster.is_serving(),
                ..Hint::default()
            },
        };
        let mut sharding = self.sharding.take().expect("the node belongs to a shard");
        let machine = sharding.shard.machine();
        let (was_primary, announced) = (machine.is_primary(), machine.announced().map(|record| record.lsn));
        let handed_over = self
            .engine
            .keyspace()
            .ownership()
            .and_then(|record| record.move_at(&[Step::Received, Step::Given]));
        env.coverage.inherited_moves +=
            u64::from(handed_over.is_some() && !was_primary && !self.engine.is_replica());
        sharding.shard.advance(&mut self.engine, &mut self.log, inputs);
        if let Some(record) = sharding
            .shard
            .machine()
            .announced()
            .filter(|record| Some(record.lsn) != announced)
        {
            sharding.announced = Some(record.lsn);
            env.coverage.moves += u64::from(record.change == Change::Owned);
            env.coverage.cancelled_moves += u64::from(record.change == Change::Cancelled);
        }
        while let Some(effect) = sharding.shard.next_effect() {
            self.perform_for_shard(env, &mut sharding, effect);
        }
        assert!(
            sharding
                .paused
                .iter()
                .all(|request| matches!(sharding.route(request), Route::Wait)),
            "a request waits although its pause has ended"
        );
        self.sharding = Some(sharding);
    }

    fn perform_for_shard(&mut self, env: &mut Env<'_>, sharding: &mut Sharding, effect: Effect) {
        match effect {
            Effect::Publish(_) => sharding.publish(env),
            Effect::Subscribe(peers) => {
                sharding.subscriptions.retain(|peer, _| peers.contains(peer));
                for peer in peers {
                    sharding.subscriptions.entry(peer).or_insert(env.now + SILENCE_MS);
                }
            }
            Effect::Export(id, target) => sharding.open_export(env, id, NodeIndex::of(&target)),
            Effect::ResumeClients => self.requests.extend(sharding.paused.drain(..)),
            // The operator looks at the records instead.
            Effect::Answer(..) => {}
            Effect::Info(text) | Effect::Warn(text) => self.note(env, format_args!("logs: {text}")),
            // A replaced primary can hear that its successor has moved slots.
            Effect::Error(text) => {
                self.note(env, format_args!("logs: {text}"));
                let is_replaced = self.engine.epoch().number < env.topology().register.epoch;
                assert!(is_replaced || env.without.is_some(), "{text}");
            }
        }
    }
}
