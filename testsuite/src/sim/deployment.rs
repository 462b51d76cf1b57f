//! Two clusters as the shards of one deployment. An operator moves slots between them, while each has its own faults.
//!
//! The clusters keep their own invariants, and their clients compete for the same keys. After the faults, the open move
//! must end, a new one must succeed, and every key must be where the routes lead.

use idem_protocol::shard::{Layout, Ownership, ShardMessage};
use idem_shard::Request;

use super::env::{Actor, Env};
use super::invariants::{Violation, files_settle, liveness, named, one_owner};
use super::machine::Machine;
use super::mix::HEALED_AT;
use super::node::Process;
use super::wire::{NodeIndex, PARTS, Packet, SHARDS, Wire, part, shard_id, shard_nodes};
use super::world::{Callers, World};
use crate::model::Clocks;
use crate::rng::Rng;

pub(super) struct Deployment<'a> {
    worlds: [World<'a>; SHARDS],
    wire: Wire,
    callers: Callers,
    rng: Rng,
    now: u64,
    layout: Layout,
    /// The operator begins moves.
    is_moving: bool,
    operator_at: u64,
    fault_at: u64,
}

impl<'a> Deployment<'a> {
    pub(super) fn new(envs: [Env<'a>; SHARDS]) -> Self {
        let mut worlds = envs.map(World::new);
        let entry = |shard: usize| (shard_id(shard), shard_nodes(shard, worlds[shard].env.topology()));
        Deployment {
            layout: Layout::new((0..SHARDS).map(entry).collect()),
            rng: Rng::new(worlds[0].env.rng.next()),
            worlds,
            wire: Wire::default(),
            callers: Callers::default(),
            now: 0,
            is_moving: true,
            operator_at: 0,
            fault_at: 1000,
        }
    }

    pub(super) fn run(mut self) -> Result<(), Violation> {
        self.run_until(HEALED_AT, |_| false)?;
        self.worlds.iter_mut().for_each(World::heal);
        self.is_moving = false;
        self.run_until(liveness::BACK_OFF_MS, |deployment| {
            !deployment.worlds.iter().any(World::backs_off)
        })?;
        let has_settled = self.run_until(self.now + liveness::RECOVERY_MS, Self::is_settled)?
            || (self.worlds.each_mut().map(World::force_failover).contains(&true)
                && self.run_until(self.now + liveness::RECOVERY_MS, Self::is_settled)?);
        liveness::require(
            has_settled,
            "the shards did not settle after the faults had ended",
        )?;

        self.calm_down()?;

        let owned = |deployment: &Self| deployment.records()[0].map(|record| record.owned.clone());
        let before = owned(&self);
        self.is_moving = true;
        let has_moved = self.run_until(self.now + liveness::RECOVERY_MS, |after| owned(after) != before)?;
        self.is_moving = false;
        let has_ended = has_moved && self.run_until(self.now + liveness::RECOVERY_MS, Self::is_settled)?;
        liveness::require(has_ended, "no move succeeded without faults")?;

        for command in self.callers.clients.inspections() {
            for world in &mut self.worlds {
                let request = world
                    .checker
                    .request(self.callers.next_id(), command.clone(), self.now);
                primaries(&mut world.machines)
                    .next()
                    .expect("the shard has settled")
                    .requests
                    .push_back(request);
            }
        }
        self.run_until(self.now + 1000, |_| false)?;
        self.worlds.iter_mut().try_for_each(World::check_disks)?;
        self.callers.history.check(Clocks::Sharded)
    }

    /// The clients pause until the files of both shards have settled.
    fn calm_down(&mut self) -> Result<(), Violation> {
        let check = |deployment: &Self| deployment.worlds.iter().try_for_each(World::check_files);
        self.callers.clients.is_idle = true;
        self.run_until(self.now + files_settle::LIMIT_MS, |deployment| {
            check(deployment).is_ok()
        })?;
        self.callers.clients.is_idle = false;
        check(self)
    }

    fn records(&self) -> [Option<&Ownership>; SHARDS] {
        self.worlds.each_ref().map(|world| world.checker.ownership())
    }

    fn is_settled(&self) -> bool {
        let primaries = self
            .worlds
            .each_ref()
            .map(|world| world.machines.iter().find_map(Machine::primary));
        let [Some(a), Some(b)] = primaries else {
            return false;
        };
        let machines = self.worlds.iter().flat_map(|world| &world.machines);
        one_owner::is_complete(self.records())
            && [a, b]
                .iter()
                .all(|primary| primary.shard().machine().is_committed())
            && self.worlds.iter().all(World::is_complete)
            && machines
                .flat_map(|machine| &machine.process)
                .all(|process| one_owner::is_settled(process, [a, b]))
    }

    /// Returns false if `deadline` comes first.
    fn run_until(&mut self, deadline: u64, is_done: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        while self.now < deadline {
            let shard = usize::from(self.worlds[1].env.next_at() < self.worlds[0].env.next_at());
            let world_at = self.worlds[shard].env.next_at();
            self.now = world_at
                .min(self.wire.next_at())
                .min(self.operator_at)
                .min(self.fault_at);
            if self.now == world_at {
                self.step_world(shard)?;
            } else if self.now == self.fault_at {
                self.inject_fault();
            } else if self.now != self.operator_at {
                self.deliver();
            } else if is_done(self) {
                return Ok(true);
            } else {
                self.operate();
            }
        }
        Ok(false)
    }

    fn step_world(&mut self, shard: usize) -> Result<(), Violation> {
        let world = &mut self.worlds[shard];
        world.step(&mut self.callers)?;
        for (machine, process) in world
            .machines
            .iter_mut()
            .map(|machine| &mut machine.process)
            .enumerate()
        {
            let sharding = process.as_mut().and_then(|process| process.sharding.as_mut());
            for (to, packet) in sharding
                .into_iter()
                .flat_map(|sharding| sharding.outbox.drain(..))
            {
                let at = self.now + self.rng.between(1, world.env.mix.latency_ms);
                self.wire.send(NodeIndex { shard, machine }, to, packet, at);
            }
        }
        named("one_owner", one_owner::check(self.records()))
    }

    fn deliver(&mut self) {
        let (from, to, packet) = self.wire.receive();
        let world = &mut self.worlds[to.shard];
        let process = world.machines[to.machine].process.as_mut();
        match (process.and_then(|process| process.sharding.as_mut()), packet) {
            (Some(sharding), packet) => {
                sharding.inbox.push_back((from, packet));
                world.env.wake_at(Actor::Machine(to.machine), self.now);
            }
            (None, Packet::Hint(_) | Packet::Move(_, ShardMessage::Refused(_))) => {}
            (None, Packet::Move(link, _)) => {
                let refusal = ShardMessage::Refused("the node is down".to_owned());
                self.wire
                    .send(to, from, Packet::Move(link, refusal), self.now + 1);
            }
        }
    }

    fn inject_fault(&mut self) {
        let (fault, node, until) = self.wire.inject(&mut self.rng, self.now);
        let env = &mut self.worlds[node.shard].env;
        env.note(format_args!(
            "FAULT {fault:?} between shards on machine {} until {until}",
            node.machine
        ));
        self.fault_at = Some(self.now + self.rng.between(1, 2 * env.mix.fault_gap_ms))
            .filter(|at| *at < HEALED_AT)
            .unwrap_or(u64::MAX);
    }

    /// The operator asks every node that acts as a primary, also a replaced one, and does not wait for an answer.
    fn operate(&mut self) {
        self.operator_at = self.now + self.rng.between(1, 300);
        let shard = self.rng.index(SHARDS);
        let slots = part(self.rng.index(PARTS)).with(&part(self.rng.index(PARTS)));
        for primary in primaries(&mut self.worlds[shard].machines) {
            let request = match primary
                .engine
                .keyspace()
                .ownership()
                .map(|record| slots.within(&record.owned))
            {
                None => Request::Create(self.layout.clone()),
                Some(slots) if self.is_moving && !slots.is_empty() => {
                    Request::Move(shard_id(1 - shard), slots)
                }
                Some(_) => continue,
            };
            primary
                .sharding
                .as_mut()
                .expect("the node belongs to a shard")
                .shard
                .request(0, request);
        }
    }
}

fn primaries(machines: &mut [Machine]) -> impl Iterator<Item = &mut Process> {
    let processes = machines.iter_mut().flat_map(|machine| &mut machine.process);
    processes.filter(|process| !process.engine.is_replica())
}
