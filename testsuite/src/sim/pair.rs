//! A primary and one replica outside a cluster, with the same nodes, links and disks as a cluster's simulation.
//!
//! Processes die, machines lose power, and links are cut. The primary also starts on old copies, loses the end of its log,
//! and is replaced while it still runs. An operator promotes the replica, and later attaches the old primary to it.
//! Clients send each BEGIN and COMPLETE to either machine. The invariants are:
//!
//! * A crash never makes a start fail. The stored floor covers every record that is two seconds old, and a start accepts a
//!   damaged log only if it has those records.
//! * A replica gives up no record, unless the operator has sent it REPLICAOF.
//! * With `sync-replicas 1`, both disks have every record that a reply reveals, and no key is acquired twice.

use std::collections::{BTreeMap, VecDeque};

use idem_cluster::role::LinkState;
use idem_engine::Session;
use idem_protocol::control::Role;
use idem_protocol::wal::{SEGMENT_HEADER_BYTES, parse_segment_name};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{Image, SimDisk};

use super::clients::{Reply, Request};
use super::env::{Actor, Coverage, Env};
use super::machine::Machine;
use super::mix::{HEALED_AT, Noise, address};
use super::network::Plane;
use super::node::Process;
use super::node::log::{Replay, new_disk};
use crate::model::{Action, Attempt, Begin, Command, Payload};
use crate::nodes::text;

/// Faults last this long, so that old records exist when a log is damaged.
const FAULTS_END_AT: u64 = 2 * HEALED_AT;
/// The pair must serve again within this time after the faults.
const RECOVERY_MS: u64 = 60_000;
/// The stored floor must cover each record of this age. The promise says five seconds, which leaves time for a slow disk.
const FLOOR_AGE_MS: u64 = 2000;
/// No key expires during a run.
const TTL_MS: u64 = 600_000;

/// The events that runs have reached.
#[derive(Clone, Copy, Debug, Default)]
pub struct PairCoverage {
    /// BEGINs that got `acquired`.
    pub grants: u64,
    /// Grants of a key that had one before. With `sync-replicas 1`, each is a violation.
    pub second_grants: u64,
    /// Promotions of a replica that was ahead of its primary.
    pub replicas_ahead: u64,
    /// Promotions beside a running primary.
    pub mistaken_promotions: u64,
    /// Damaged logs that a start refuses.
    pub refused_logs: u64,
}

/// Runs one seed, and adds its events to `coverage`. An error describes a violation.
pub fn simulate_pair(
    seed: u64,
    sync_replicas: usize,
    coverage: &mut PairCoverage,
    trace: Option<&mut dyn FnMut(&str)>,
) -> Result<(), String> {
    let uncounted = &mut Coverage::default();
    let mut env = Env::new(seed, None, None, uncounted, trace.map(|trace| trace as _));
    env.pair = Some(sync_replicas);
    // Full disks, damaged results and wrong clocks have their own simulations.
    (env.mix.noise, env.mix.store.capacities) = (Noise::default(), None);
    (env.mix.has_jobs, env.mix.fast_clock) = (false, None);
    let mut pair = Pair::new(env, coverage);
    while pair.env.now < FAULTS_END_AT || !pair.is_protected || pair.granted_at < FAULTS_END_AT {
        if pair.env.now > FAULTS_END_AT + RECOVERY_MS {
            return Err("the pair did not serve again after the faults had ended".to_owned());
        }
        pair.step()?;
    }
    Ok(())
}

struct Pair<'a, 'c> {
    env: Env<'a>,
    coverage: &'c mut PairCoverage,
    machines: [Machine; 2],
    /// The last known synced records of each machine.
    synced: [Vec<u8>; 2],
    /// The machine that the operator has made the primary.
    primary: usize,
    /// The REPLICAOF commands that the operator still has to send: the time, the machine, and its new primary.
    commands: VecDeque<(u64, usize, Option<usize>)>,
    /// The replica has caught up since the last promotion. Only then may the operator promote it, or the primary lose records.
    is_protected: bool,
    old_copy: Option<Image>,
    /// The times at which the primary's synced log had these lengths.
    lengths: Vec<(u64, usize)>,
    /// The number of grants of each key.
    grants: BTreeMap<String, u64>,
    granted_at: u64,
    completions: Vec<Command>,
    requests: u64,
}

impl<'a, 'c> Pair<'a, 'c> {
    fn new(mut env: Env<'a>, coverage: &'c mut PairCoverage) -> Self {
        let machines = [0, 1].map(|index| Machine::new(&mut env, index));
        env.wake_in(Actor::Clients, 0, 0);
        env.wake_in(Actor::Faults, 1000, 1000);
        let mut pair = Pair {
            env,
            coverage,
            machines,
            synced: Default::default(),
            primary: 0,
            commands: VecDeque::new(),
            is_protected: false,
            old_copy: None,
            lengths: Vec::new(),
            grants: BTreeMap::new(),
            granted_at: 0,
            completions: Vec::new(),
            requests: 0,
        };
        pair.give_empty_disk(0, Role::Primary);
        pair.give_empty_disk(1, Role::Replica);
        pair
    }

    fn give_empty_disk(&mut self, index: usize, role: Role) {
        let node = self.machines[index].id;
        self.machines[index].disk = new_disk(&mut self.env, |control| {
            (control.node, control.role) = (node, role);
            if role == Role::Replica {
                control.primary_address = address(1 - index).to_string();
            }
        });
    }

    fn process(&self, index: usize) -> Option<&Process> {
        let process = self.machines[index].process.as_ref();
        process.filter(|process| process.restart.is_none())
    }

    fn step(&mut self) -> Result<(), String> {
        match self.env.advance() {
            Actor::Machine(index @ (0 | 1)) => self.step_machine(index)?,
            Actor::Clients => {
                self.send_request();
                self.operate()?;
            }
            Actor::Faults if self.env.now < FAULTS_END_AT => self.inject_fault()?,
            _ => {}
        }
        Ok(())
    }

    fn step_machine(&mut self, index: usize) -> Result<(), String> {
        let machine = &mut self.machines[index];
        let was_down = machine.process.is_none();
        let result = machine.step(&mut self.env);
        result.map_err(|error| format!("machine {index} has failed: {error}"))?;
        self.env.executed.clear();
        let Some(process) = &mut machine.process else {
            return Ok(());
        };
        let (known, synced) = (&mut self.synced[index], process.log.synced_bytes());
        if was_down {
            if index != self.primary && self.is_protected && !synced.starts_with(known) {
                return Err("the replica has given up records".to_owned());
            }
            known.clear();
        }
        if synced.len() > known.len() {
            known.extend(&synced[known.len()..]);
            self.lengths
                .extend((index == self.primary).then_some((self.env.now, known.len())));
        }
        let replies = std::mem::take(&mut process.released);
        replies
            .iter()
            .try_for_each(|reply| self.check_reply(index, reply))
    }

    fn check_reply(&mut self, index: usize, reply: &Reply) -> Result<(), String> {
        let is_synchronous = self.env.pair != Some(0);
        let command = &reply.request.command;
        let process = self.machines[index]
            .process
            .as_ref()
            .expect("a process has replied");
        let revealed = process.log.prefix(reply.depends_on);
        if is_synchronous && !self.synced.iter().all(|log| log.starts_with(revealed)) {
            return Err(format!(
                "the reply to {command:?} reveals a record that only one disk has"
            ));
        }
        let Action::Begin(attempt, _) = &command.action else {
            return Ok(());
        };
        if text(&reply.value) != "[acquired]" {
            return Ok(());
        }
        let grants = self.grants.entry(command.key.clone()).or_default();
        *grants += 1;
        self.coverage.grants += 1;
        self.coverage.second_grants += u64::from(*grants > 1);
        if is_synchronous && *grants > 1 {
            return Err(format!("{} was acquired twice", command.key));
        }
        self.granted_at = self.env.now;
        let result = Payload::new("receipt", 20);
        self.completions
            .push(Action::Complete(attempt.clone(), result).on(&command.key));
        Ok(())
    }

    /// Half of the BEGINs retry one of the last keys.
    fn send_request(&mut self) {
        let env = &mut self.env;
        env.wake_in(Actor::Clients, 1, 80);
        self.requests += 1;
        let command = self.completions.pop().unwrap_or_else(|| {
            let key = (self.grants.len() as u64).saturating_sub(env.rng.below(2) * env.rng.below(20));
            let attempt = Attempt {
                fingerprint: "print".to_owned(),
                owner: self.requests.to_string(),
            };
            // A BEGIN without a reply leaves its key pending, so new keys must not depend on grants alone.
            let key = format!("key-{}-{key}", env.now / 4000);
            Action::Begin(attempt, Begin::plain(TTL_MS)).on(&key)
        });
        let index = if env.rng.chance(70) {
            self.primary
        } else {
            1 - self.primary
        };
        if let Some(process) = &mut self.machines[index].process {
            process.requests.push_back(Request {
                id: self.requests,
                command,
                session: Session::default(),
                sent_at: env.now,
                known_epoch: 0,
            });
            env.wake_in(Actor::Machine(index), 0, 0);
        }
    }

    /// The operator sends a due command, or reads the state of the replica.
    fn operate(&mut self) -> Result<(), String> {
        if let Some(&(at, index, primary)) = self.commands.front() {
            if self.env.now >= at && self.process(index).is_some() {
                self.commands.pop_front();
                self.env
                    .note(format_args!("machine {index} gets REPLICAOF {primary:?}"));
                let process = self.machines[index].process.as_mut().expect("the machine runs");
                process
                    .replica_of(&mut self.env, primary)
                    .map_err(|error| error.to_string())?;
            }
            return Ok(());
        }
        let (Some(primary), Some(replica)) = (self.process(self.primary), self.process(1 - self.primary))
        else {
            return Ok(());
        };
        let upstream = replica.role.upstream().expect("the replica has a primary");
        let is_counted = upstream.state() == LinkState::Up
            && primary.role.missing_replicas() == 0
            && primary.role.replicas().any(|replica| !replica.is_copying);
        if upstream.ahead().is_some() && self.is_protected {
            self.coverage.replicas_ahead += 1;
            self.promote(true);
        } else {
            self.is_protected |= is_counted;
        }
        Ok(())
    }

    /// The old primary `returns` with its directory, and keeps its role for a while.
    fn promote(&mut self, returns: bool) {
        let (old, now) = (self.primary, self.env.now);
        (self.primary, self.is_protected, self.old_copy) = (1 - old, false, None);
        self.lengths.clear();
        self.commands.push_back((now, self.primary, None));
        let later = now + self.env.rng.below(3000);
        self.commands
            .extend(returns.then_some((later, old, Some(self.primary))));
    }

    fn inject_fault(&mut self) -> Result<(), String> {
        let env = &mut self.env;
        env.wake_in(Actor::Faults, 1, 3000);
        let (index, until) = (env.rng.index(2), env.now + env.rng.pick(&[0, 100, 3000]));
        let fault = env.rng.below(if self.is_protected { 8 } else { 3 });
        env.note(format_args!(
            "FAULT {fault} on machine {index} or the primary, until {until}"
        ));
        match fault {
            0 => self.machines[index].kill(env, until),
            1 => self.machines[index].lose_power(env, until),
            2 => env.network.channel(Plane::Data, index, 1 - index).cut_until = until,
            3 => {
                self.coverage.mistaken_promotions += 1;
                self.promote(true);
            }
            4 | 5 => self.copy_or_roll_back(until),
            _ => self.damage_log(until)?,
        }
        Ok(())
    }

    fn copy_or_roll_back(&mut self, until: u64) {
        let machine = &mut self.machines[self.primary];
        let Some(copy) = self.old_copy.take() else {
            self.old_copy = Some(machine.disk.image());
            return;
        };
        machine.kill(&mut self.env, until);
        machine.disk = SimDisk::from_image(&copy);
        self.lengths.clear();
    }

    /// Cuts the primary's newest segment, or overwrites its end with zeros.
    fn damage_log(&mut self, until: u64) -> Result<(), String> {
        let (env, old) = (&mut self.env, self.primary);
        let machine = &mut self.machines[old];
        // A machine that is down stores no floor.
        if machine.process.is_none() {
            return Ok(());
        }
        machine.lose_power(env, until);
        let disk = &machine.disk;
        let segments = disk
            .names(Dir::Wal)
            .into_iter()
            .filter(|name| parse_segment_name(name).is_some());
        let newest = segments.max().expect("a log has a segment");
        disk.change(Dir::Wal, &newest, |bytes| {
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            let at = SEGMENT_HEADER_BYTES + env.rng.index(used.saturating_sub(SEGMENT_HEADER_BYTES) + 1);
            if env.rng.chance(30) {
                bytes.truncate(at);
            } else {
                bytes[at..].fill(0);
            }
        });
        let (replay, report) = Replay::read(env, disk).map_err(|error| error.to_string())?;
        let old_records = self.lengths.iter().rfind(|(at, _)| at + FLOOR_AGE_MS <= env.now);
        let old_bytes = old_records.map_or(0, |(_, length)| *length);
        // Simulated segments are short, so the damage alone would rarely reach a record that only the floor protects.
        let floor = report
            .control
            .as_ref()
            .map_or(0, |control| control.committed.get());
        if floor < old_bytes as u64 {
            return Err(format!("the stored floor is {floor}, but lsn {old_bytes} is old"));
        }
        if !report.verdict.starts() {
            self.coverage.refused_logs += 1;
            self.promote(false);
            self.give_empty_disk(old, Role::Replica);
            return Ok(());
        }
        if replay.bytes.len() < old_bytes {
            return Err(format!(
                "a start accepts a log that has lost old records at lsn {}",
                report.end_lsn
            ));
        }
        self.lengths.retain(|(_, length)| *length <= replay.bytes.len());
        Ok(())
    }
}
