//! The real [`Shard`] in a simulated process: its hints and its routes.

use std::collections::{BTreeMap, VecDeque};

use idem_cluster::register::Topology;
use idem_protocol::Lsn;
use idem_protocol::shard::{Hint, MoveId, ShardMessage};
use idem_protocol::slot::slot;
use idem_shard::{Peer, Route, Shard};

use super::move_link::{Exporter, Importer, Link, SILENCE_MS};
use crate::sim::clients::Request;
use crate::sim::env::Env;
use crate::sim::rule::Rule;
use crate::sim::wire::{NodeIndex, Packet, shard_nodes};

/// A node repeats its hint at this interval, in place of new subscriptions and heartbeats.
const HINT_EVERY_MS: u64 = 400;

pub(in crate::sim) struct Sharding {
    pub(in crate::sim) shard: Shard,
    /// The packets from and to other nodes.
    pub(in crate::sim) inbox: VecDeque<(NodeIndex, Packet)>,
    pub(in crate::sim) outbox: Vec<(NodeIndex, Packet)>,
    /// The record that this node has announced in its last step.
    pub(in crate::sim) announced: Option<Lsn>,
    pub(super) exporter: Option<Exporter>,
    pub(super) importer: Option<Importer>,
    pub(super) own: NodeIndex,
    /// The time at which each subscription fails.
    pub(super) subscriptions: BTreeMap<Peer, u64>,
    hint_at: u64,
    /// The requests that wait for their slot.
    pub(super) paused: Vec<Request>,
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

    pub(super) fn route(&self, request: &Request) -> Route {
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

    pub(super) fn publish(&mut self, env: &Env<'_>) {
        self.hint_at = env.now + HINT_EVERY_MS;
        let others = NodeIndex::all().filter(|node| *node != self.own);
        self.outbox
            .extend(others.map(|node| (node, Packet::Hint(self.shard.hint().clone()))));
    }

    pub(super) fn hear(&mut self, env: &Env<'_>, peer: &Peer, hint: Hint) {
        if let Some(fails_at) = self.subscriptions.get_mut(peer) {
            *fails_at = env.now + SILENCE_MS;
            self.shard.note_link(peer, Ok(hint));
        }
    }

    pub(super) fn check_timers(&mut self, env: &Env<'_>) {
        if env.now >= self.hint_at {
            self.publish(env);
        }
        for (peer, fails_at) in self.subscriptions.iter_mut().filter(|(_, at)| env.now >= **at) {
            *fails_at = env.now + SILENCE_MS;
            self.shard.note_link(peer, Err("timed out".to_owned()));
        }
    }

    pub(super) fn open_export(&mut self, env: &mut Env<'_>, id: MoveId, other: NodeIndex) {
        let link = Link {
            number: env.rng.next(),
            other,
            id,
            fails_at: 0,
            is_ending: false,
            next: None,
        };
        let source = self.shard.hint().shard;
        self.exporter
            .insert(link)
            .send(env, &mut self.outbox, ShardMessage::Start { source, id });
    }

    pub(super) fn close<T>(&mut self, env: &Env<'_>, mut link: Link<T>, reason: &str) {
        self.shard.fail_transfer(link.id, reason);
        link.send(env, &mut self.outbox, ShardMessage::Refused(reason.to_owned()));
    }
}
