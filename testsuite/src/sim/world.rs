//! The event loop and the phases of a run.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use idem_cluster::register::{Register, Topology, Voter};
use idem_cluster::role::Change;
use idem_protocol::ClusterId;
use idem_wal::results::marks;

use super::clients::Clients;
use super::disks;
use super::env::{Actor, Env};
use super::faults::{Faults, inject_lasting};
use super::invariants::{
    Checker, History, Violation, files_settle, liveness, named, no_doubt_without_damage, same_files,
    state_equals_replay,
};
use super::machine::{Machine, restore_lost_files};
use super::mix::{HEALED_AT, MACHINES, Noise, address, name};
use super::node::start::Refused;
use super::register::Raft;
use crate::model::Clocks;
use crate::nodes::text;

/// The clients, and the history of their calls. Two shards have the same ones.
#[derive(Default)]
pub(super) struct Callers {
    pub(super) clients: Clients,
    pub(super) history: History,
    requests: u64,
}

impl Callers {
    pub(super) fn next_id(&mut self) -> u64 {
        self.requests += 1;
        self.requests
    }
}

/// One cluster.
pub(super) struct World<'a> {
    pub(super) env: Env<'a>,
    pub(super) machines: Vec<Machine>,
    raft: Raft,
    faults: Faults,
    pub(super) checker: Checker,
    /// The result files that were compared since the start of each process.
    seen_files: [BTreeSet<String>; MACHINES],
}

impl<'a> World<'a> {
    /// Three empty nodes whose Raft threads have just formed a cluster.
    pub(super) fn new(mut env: Env<'a>) -> Self {
        let machines: Vec<Machine> = (0..MACHINES).map(|index| Machine::new(&mut env, index)).collect();
        let voter = |index: usize| Voter {
            id: machines[index].id,
            address: address(index),
            peer_port: 0,
            is_witness: index >= env.mix.data_nodes(),
        };
        let voters: Vec<Voter> = (0..MACHINES).map(voter).collect();
        env.topologies.push(Topology {
            cluster: ClusterId::default(),
            register: Register::first(machines[0].id, &voters),
            voters,
        });
        env.wake_in(Actor::Register, 0, 0);
        env.wake_in(Actor::Clients, 0, 0);
        let faults = Faults::new(&mut env);
        env.rng = env.rng.part(env.variation);
        World {
            faults,
            seen_files: Default::default(),
            env,
            machines,
            raft: Raft::default(),
            checker: Checker::default(),
        }
    }

    pub(super) fn run(mut self) -> Result<(), Violation> {
        let mut callers = Callers::default();
        self.run_phases(&mut callers)?;
        callers.history.check(Clocks::Lagging)
    }

    fn run_phases(&mut self, callers: &mut Callers) -> Result<(), Violation> {
        let has_small_disks = self.env.mix.store.capacities.is_some();
        (callers.clients.has_short_keys, callers.clients.fills_disks) = (has_small_disks, has_small_disks);
        self.run_until(callers, HEALED_AT, |_, _| false)?;
        let timeouts = self.env.timeouts;
        self.heal();
        if self.env.mix.has_slow_nodes {
            self.env.timeouts.rejoin = timeouts.rejoin;
        }
        if has_small_disks {
            (callers.clients.fills_disks, self.env.mix.request_gap_ms) = (false, 300);
        }
        let is_recovered = |world: &Self, clients: &Clients| {
            clients.acquired_sent_at > HEALED_AT + liveness::SETTLE_MS && world.is_complete()
        };
        self.run_until(callers, liveness::BACK_OFF_MS, |world, _| !world.backs_off())?;
        let deadline = self.env.now + liveness::RECOVERY_MS;
        let is_early = self.run_until(callers, deadline - liveness::SETTLE_MS, is_recovered)?;
        // A wait can end just before the deadline, and the other nodes learn that later.
        let was_waiting = liveness::delays_rejoin(&self.machines);
        let has_recovered = is_early
            || self.run_until(callers, deadline, is_recovered)?
            || (callers.clients.acquired_sent_at > HEALED_AT
                && (was_waiting || liveness::delays_rejoin(&self.machines))
                && self.run_until(callers, self.env.now + liveness::REJOIN_MS, is_recovered)?)
            || (self.force_failover()
                && self.run_until(callers, self.env.now + liveness::RECOVERY_MS, is_recovered)?);
        liveness::require(
            has_recovered,
            "the cluster did not recover after the faults had ended",
        )?;

        // A mere delay must not count as the proof that a rule is necessary.
        if self.env.without.is_some() {
            return Ok(());
        }

        self.env.timeouts.rejoin = Duration::ZERO;
        self.calm_down(callers)?;
        callers.clients.only_writes = true;
        // A node counts as unhealthy for ten seconds after a fault of its disk.
        let is_healthy = |machine: &Machine| {
            machine
                .process
                .as_ref()
                .is_some_and(|process| process.overview().status().is_healthy)
        };
        self.run_until(callers, self.env.now + 11_000, |world, _| {
            world.machines.iter().all(is_healthy)
        })?;
        self.run_until(callers, self.env.now + liveness::SETTLE_MS, |_, _| false)?;
        self.env.timeouts = timeouts;
        let (fault, began) = (inject_lasting(&mut self.env, &mut self.machines), self.env.now);
        let limit_ms = super::faults::outage_limit_ms(fault);
        let has_written = self.run_until(callers, began + limit_ms, |_, clients| {
            clients.acquired_sent_at > began
        })?;
        liveness::require(
            has_written,
            &format!("no write succeeded within {limit_ms} ms of a single {fault:?}"),
        )?;
        self.check_disks()
    }

    /// The clients pause until the files have settled. The disks are large afterwards.
    fn calm_down(&mut self, callers: &mut Callers) -> Result<(), Violation> {
        let deadline = self.env.now + files_settle::LIMIT_MS;
        callers.clients.is_idle = true;
        while self.env.now < deadline && !(self.is_complete() && self.check_files().is_ok()) {
            self.run_until(callers, self.env.now + 300, |_, _| false)?;
        }
        (callers.clients.is_idle, self.env.mix.store.capacities) = (false, None);
        self.machines
            .iter()
            .for_each(|machine| machine.disk.set_space(None));
        self.check_files()
    }

    pub(super) fn check_files(&self) -> Result<(), Violation> {
        named(
            "files_settle",
            files_settle::in_cluster(&self.machines[..self.env.mix.data_nodes()]),
        )
    }

    /// Ends the faults that have no deadline.
    pub(super) fn heal(&mut self) {
        self.env.note(format_args!("all faults have ended"));
        self.env.mix.noise = Noise::default();
        // Some mixes have a disk that is always slow. Its node must become a member too, so the detection pauses until
        // the lasting fault. Simulated waits are expensive, so only seeds with slow nodes keep them.
        (self.env.timeouts.lag, self.env.timeouts.rejoin) = Default::default();
        self.machines
            .iter()
            .for_each(|machine| machine.disk.crash_after(u64::MAX));
    }

    /// Whether the cluster has recovered from all faults.
    pub(super) fn is_complete(&self) -> bool {
        self.raft.has_leader()
            && !self.raft.is_changing(&self.env)
            && liveness::is_complete(self.env.topology(), &self.machines)
    }

    pub(super) fn backs_off(&self) -> bool {
        liveness::backs_off(self.env.topology(), &self.machines)
    }

    /// Sends FAILOVER FORCE, if the cluster waits for it.
    pub(super) fn force_failover(&mut self) -> bool {
        let index = liveness::needs_force(self.env.topology(), &self.machines);
        let process = index.and_then(|index| self.machines[index].process.as_mut());
        self.env.coverage.forced_failovers += u64::from(process.is_some());
        process
            .map(|process| process.change = Some(Change::Force))
            .is_some()
    }

    pub(super) fn check_disks(&mut self) -> Result<(), Violation> {
        let check = |machine| state_equals_replay::on_disk(&mut self.env, machine);
        named(
            "state_equals_replay",
            self.machines.iter_mut().try_for_each(check),
        )
    }

    /// Returns false if `deadline` comes first.
    pub(super) fn run_until(
        &mut self,
        callers: &mut Callers,
        deadline: u64,
        is_done: impl Fn(&Self, &Clients) -> bool,
    ) -> Result<bool, Violation> {
        while self.env.now < deadline {
            self.step(callers)?;
            if is_done(self, &callers.clients) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Runs the next actor, and checks the cluster.
    pub(super) fn step(&mut self, callers: &mut Callers) -> Result<(), Violation> {
        let topologies = self.env.topologies.len();
        match self.env.advance() {
            Actor::Machine(index) => self.step_machine(index, callers)?,
            Actor::Register => {
                self.raft.step(&mut self.env, &self.machines);
                if self.env.has_damage && self.env.now >= HEALED_AT {
                    restore_lost_files(&mut self.env, &self.machines);
                }
            }
            Actor::Clients => self.send_request(callers),
            Actor::Faults => {
                let is_changing = self.raft.is_changing(&self.env);
                self.faults.step(&mut self.env, &mut self.machines, is_changing);
            }
        }
        if self.env.topologies.len() > topologies {
            self.faults.topology_changed(&mut self.env, &self.machines);
        }
        self.checker
            .check_cluster(&self.env.topology().register, &self.machines)
    }

    fn step_machine(&mut self, index: usize, callers: &mut Callers) -> Result<(), Violation> {
        let env = &mut self.env;
        let was_down = self.machines[index].process.is_none();
        if env.has_damage {
            env.served_disks =
                std::array::from_fn(|peer| Some(self.machines[peer].process.as_ref()?.log.storage.clone()));
        }
        let (machine, seen) = (&mut self.machines[index], &mut self.seen_files[index]);
        let result = machine.step(env);
        for (id, command) in env.executed.drain(..) {
            callers.history.note_execution(id, command, env.now);
        }
        if was_down {
            seen.clear();
        }
        if machine
            .process
            .as_mut()
            .is_some_and(|process| std::mem::take(&mut process.workers.has_written))
        {
            named("same_files", same_files::check(env, &machine.disk, seen))?;
        }
        if was_down {
            named(
                "state_equals_replay",
                state_equals_replay::in_memory(env, machine),
            )?;
        }
        if let Some(process) = &mut self.machines[index].process
            && let Some(proposal) = process.proposal.take()
        {
            named(
                "no_member_loop",
                self.checker.rejoins.check(env, process.overview(), &proposal),
            )?;
            self.raft.propose(env, &self.machines, index, proposal.register);
        }
        let machine = &mut self.machines[index];
        self.checker.check_records(index, machine.process.as_ref())?;
        if let Some(process) = &mut machine.process {
            while let Some(reply) = process.released.pop_front() {
                let command = &reply.request.command;
                process.note(
                    env,
                    format_args!(
                        "answers {command:?}: {:.80}, lsn {}",
                        text(&reply.value),
                        reply.depends_on
                    ),
                );
                self.checker.check_reply(&reply, &process.log)?;
                let call = callers.history.note_reply(&reply);
                env.coverage.count_reply(call);
                callers.clients.receive(call, reply.request.sent_at, env.now);
            }
            if let Some(lsn) = process
                .sharding
                .as_mut()
                .and_then(|sharding| sharding.announced.take())
            {
                self.checker.check_announcement(lsn, process)?;
                if env.rng.chance(env.mix.noise.follow_up_percent / 3) {
                    self.faults.follow_up(env);
                }
            }
        }
        if !machine.disk.is_crashed() {
            result.or_else(|error| self.handle_exit(index, &*error))?;
            return named(
                "no_doubt_without_damage",
                no_doubt_without_damage::check(&mut self.env),
            );
        }
        // Every read fails after the crash.
        env.doubt = None;
        env.note(format_args!("{} crashes in its disk work", name(machine.id)));
        let until = HEALED_AT.min(env.now + env.rng.below(500));
        if env.rng.chance(70) {
            machine.lose_power(env, until);
        } else {
            machine.kill(env, until);
        }
        if env.rng.chance(30) {
            machine.disk.crash_after(env.rng.below(30));
        }
        Ok(())
    }

    /// Only a lost result file or a full disk may end a process.
    fn handle_exit(&mut self, index: usize, error: &(dyn Error + 'static)) -> Result<(), Violation> {
        let (env, text) = (
            &mut self.env,
            format!("{} exits: {error}", name(self.machines[index].id)),
        );
        let Some(Refused(unknown)) = error.downcast_ref() else {
            liveness::require(text.contains(&std::io::ErrorKind::StorageFull.to_string()), &text)?;
            env.note(format_args!("{text}"));
            // A truncation first copies the tail or its segment. Without room for that, the server waits for an operator.
            env.mix
                .store
                .capacities
                .take_if(|_| text.contains(" tail") || text.contains("replacing wal/"));
            self.machines[index].kill(env, env.now + 500);
            return Ok(());
        };
        env.note_doubt(text);
        // The node gives up its log for a copy. If the cluster cannot spare that log, an operator must bring the files.
        let copies = self
            .faults
            .allow_loss(env, &self.machines, self.raft.is_changing(env));
        let machine = &mut self.machines[index];
        for (file, _) in unknown {
            if copies {
                let _ = marks::set(&machine.disk.storage(), file.id);
            } else {
                disks::restore(env, &machine.disk, file.id);
            }
        }
        if copies {
            env.coverage.copies_after_refusal += 1;
            machine.rot(env, 0);
        }
        Ok(())
    }

    /// Every node that acts as a primary has clients, also a paused or replaced one.
    fn send_request(&mut self, callers: &mut Callers) {
        let env = &mut self.env;
        env.wake_in(
            Actor::Clients,
            1,
            if callers.clients.only_writes {
                50
            } else {
                env.mix.request_gap_ms
            },
        );
        for (index, machine) in self.machines.iter_mut().enumerate() {
            if let Some(process) = machine.process.as_mut().filter(|process| {
                !process.engine.is_replica() && !process.lacks_space && !callers.clients.is_idle
            }) {
                let command = callers.clients.next_command(&env.mix, &mut env.rng);
                let request = self.checker.request(callers.next_id(), command, env.now);
                process.requests.push_back(request);
                env.wake_in(Actor::Machine(index), 0, 0);
            }
        }
    }
}
