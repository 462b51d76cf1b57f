//! Advances the shard of a process, and performs its effects.

use idem_protocol::shard::{Change, Hint, MoveStep};
use idem_shard::{Effect, Inputs, Route, Shard};

use super::move_link::SILENCE_MS;
use super::sharding::Sharding;
use super::{Process, Shutdown};
use crate::sim::env::Env;
use crate::sim::wire::{NodeIndex, Packet, shard_id};

impl Process {
    pub(in crate::sim) fn shard(&self) -> &Shard {
        &self.sharding.as_ref().expect("the node belongs to a shard").shard
    }

    pub(super) fn may_append(&self) -> bool {
        !self.role.is_paused() && !matches!(self.shutdown, Some(Shutdown::Stopping(_)))
    }

    /// Handles the packets of other nodes, and gives each task of a move one turn.
    pub(super) fn step_shard(&mut self, env: &mut Env<'_>) {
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
            return;
        };
        sharding.check_timers(env);
        self.step_moves(env);
        self.advance_shard(env);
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
            .and_then(|record| record.move_at(&[MoveStep::Received, MoveStep::Given]));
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
