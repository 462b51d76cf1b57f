//! A primary and one replica outside a cluster, with the same nodes, links and disks as a cluster's simulation.
//!
//! Processes die, machines lose power, and links are cut. The primary also starts on old copies, is reverted within its
//! epoch, loses the end of its log, and is replaced while it still runs. An operator follows the rules of `idemctl status`.
//! Under `auto`, the first replica joins a primary that is serving, a second one joins and is retired, and either server crashes
//! at each step of a joining. Clients send each BEGIN and COMPLETE to either machine. The invariants are:
//!
//! * A crash never makes a start fail. The stored floor covers every record that is two seconds old, and a start accepts a
//!   damaged log only if it has those records.
//! * A replica gives up no record, unless the operator has emptied its directory. The one exception cannot be detected: a primary
//!   is reverted within its epoch, and retention passes the replica's end before that replica has ever compared the logs.
//! * Unless `sync-replicas` is 0, each reply comes from a log that has all records of the earlier replies, and no key is acquired twice.
//!   Two disks have every record that a reply reveals: with 1 always, and under `auto` once a replica has counted.
//! * A replica is told that it counts only when it has every revealed record, and its primary has stored the number.

mod faults;
mod joining;
mod operator;

use std::collections::{BTreeMap, VecDeque};

use idem_engine::Session;
use idem_protocol::Lsn;
use idem_protocol::control::Role;
use idem_protocol::wal::{Record, scan};
use idem_wal::storage::Dir;
use idem_wal::storage::durable::list_lsns;
use idem_wal::storage::sim::Image;

use super::clients::{Reply, Request};
use super::env::{Actor, Coverage, Env};
use super::machine::Machine;
use super::mix::{HEALED_AT, MACHINES, Noise, address};
use super::node::Process;
use super::node::log::new_disk;
use super::rule::PairRule;
use crate::model::{Action, Attempt, Begin, Command, Payload};
use crate::nodes::text;

/// Faults last this long, so that old records exist when a log is damaged.
const FAULTS_END_AT: u64 = 2 * HEALED_AT;
/// The pair must serve again within this time after the faults.
const RECOVERY_MS: u64 = 60_000;
/// No key expires during a run.
const TTL_MS: u64 = 600_000;
/// A new replica copies, follows, has caught up in the eyes of its primary, and has stored that it counts.
const JOIN_STEPS: usize = 4;

/// The events that runs have reached.
#[derive(Clone, Copy, Debug, Default)]
pub struct PairCoverage {
    /// BEGINs that got `acquired`.
    pub grants: u64,
    /// Grants of a key that had one before. Unless `sync-replicas` is 0, each is a violation.
    pub second_grants: u64,
    /// Promotions of a replica that was ahead of its primary.
    pub replicas_ahead: u64,
    /// Old primaries that were ahead as replicas, and were emptied.
    pub old_primaries_ahead: u64,
    /// Primaries that have continued their epoch from an earlier lsn.
    pub reverts: u64,
    /// Promotions beside a running primary.
    pub mistaken_promotions: u64,
    /// Damaged logs that a start refuses.
    pub refused_logs: u64,
    /// Sends from the primary's backlog.
    pub direct_sends: u64,
    /// Links that have returned to their thread, because the backlog lacked their next record.
    pub returns_to_disk: u64,
    /// Crashes of the primary, and of a new replica, right after each step of a joining.
    pub crashes_in_joining: [[u64; 2]; JOIN_STEPS],
    /// Replies from before the first replica has counted.
    pub lone_replies: u64,
    /// Replicas that were retired after a second one had counted.
    pub retirements: u64,
}

/// Runs one seed, and adds its events to `coverage`. A `sync_replicas` of `None` is `auto`. An error describes a violation.
pub fn simulate_pair(
    seed: u64,
    sync_replicas: Option<u8>,
    without: Option<PairRule>,
    coverage: &mut PairCoverage,
    trace: Option<&mut dyn FnMut(&str)>,
) -> Result<(), String> {
    let uncounted = &mut Coverage::default();
    let mut env = Env::new(seed, None, None, uncounted, trace.map(|trace| trace as _));
    (env.pair, env.pair_without) = (Some(sync_replicas), without);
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
    pair.coverage.direct_sends += pair.env.coverage.direct_sends_to_replicas;
    pair.coverage.returns_to_disk += pair.env.coverage.returns_to_disk;
    Ok(())
}

#[derive(Default)]
struct Joining {
    /// The number of steps that each machine has taken since its disk was empty.
    steps: [usize; MACHINES],
    /// Some replica has stored that it counts.
    has_counted: bool,
    /// The machine of a second replica.
    second: Option<usize>,
    /// The operator has stopped one of two replicas, and has yet to lower the number.
    has_stopped_one: bool,
}

struct Pair<'a, 'c> {
    env: Env<'a>,
    coverage: &'c mut PairCoverage,
    machines: [Machine; MACHINES],
    /// The last known synced records of each machine.
    synced: [Vec<u8>; MACHINES],
    /// The machine that the operator has made the primary.
    primary: usize,
    /// The other machine of the pair. The third one is off, unless it is joining.
    replica: usize,
    joining: Joining,
    /// The REPLICAOF commands that the operator still has to send: the time, the machine, and its new primary.
    commands: VecDeque<(u64, usize, Option<usize>)>,
    /// The replica has caught up since the last promotion. Only then may the operator promote it, or the primary lose records.
    is_protected: bool,
    /// The time at which the operator notices that the replica is ahead.
    noticed_at: Option<u64>,
    /// A copy of the primary's disk, and the seed of the start that has followed it, if any.
    old_copy: Option<(Image, Option<u64>)>,
    /// A primary was reverted within its epoch, and this machine has not compared the logs as a replica since.
    is_revert_unseen: [bool; MACHINES],
    /// The longest log that a reply has revealed.
    revealed: Vec<u8>,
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
        let machines = [0, 1, 2].map(|index| Machine::new(&mut env, index));
        env.wake_in(Actor::Clients, 0, 0);
        env.wake_in(Actor::Faults, 1000, 1000);
        let mut pair = Pair {
            env,
            coverage,
            machines,
            synced: Default::default(),
            primary: 0,
            replica: 1,
            joining: Joining::default(),
            commands: VecDeque::new(),
            is_protected: false,
            noticed_at: None,
            old_copy: None,
            is_revert_unseen: [false; MACHINES],
            revealed: Vec::new(),
            lengths: Vec::new(),
            grants: BTreeMap::new(),
            granted_at: 0,
            completions: Vec::new(),
            requests: 0,
        };
        pair.give_empty_disk(0, Role::Primary);
        pair.give_empty_disk(1, Role::Replica);
        pair.machines[2].down_until = u64::MAX;
        if pair.is_auto() {
            pair.machines[1].down_until = pair.env.rng.below(2000);
        }
        pair
    }

    fn is_auto(&self) -> bool {
        self.env.pair == Some(None)
    }

    fn give_empty_disk(&mut self, index: usize, role: Role) {
        let primary = self.primary;
        self.joining.steps[index] = 0;
        self.machines[index].kill(&mut self.env, 0);
        self.synced[index].clear();
        let node = self.machines[index].id;
        self.machines[index].disk = new_disk(&mut self.env, |control| {
            (control.node, control.role) = (node, role);
            if role == Role::Replica {
                control.primary_address = address(primary).to_string();
            }
        });
    }

    fn process(&self, index: usize) -> Option<&Process> {
        let process = self.machines[index].process.as_ref();
        process.filter(|process| process.restart.is_none())
    }

    fn step(&mut self) -> Result<(), String> {
        match self.env.advance() {
            Actor::Machine(index) => {
                self.step_machine(index)?;
                self.watch_joining()?;
            }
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
        let was_down = self.machines[index].process.is_none();
        let must_keep = was_down && index != self.primary && self.has_protected_records(index);
        let machine = &mut self.machines[index];
        let result = machine.step(&mut self.env);
        result.map_err(|error| format!("machine {index} has failed: {error}"))?;
        self.env.executed.clear();
        let Some(process) = &mut machine.process else {
            return Ok(());
        };
        let (known, synced) = (&mut self.synced[index], process.log.synced_bytes());
        if was_down {
            if must_keep && !synced.starts_with(known) {
                return Err("the replica has given up records".to_owned());
            }
            known.clear();
        }
        let is_ahead = process
            .role
            .upstream()
            .is_some_and(|upstream| upstream.is_ahead());
        self.is_revert_unseen[index] &= !is_ahead;
        if process.role.replicas().any(|replica| !replica.is_copying) {
            self.is_revert_unseen = [false; MACHINES];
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

    /// Whether the replica on this machine has records of clients, and can know whether a copy would lose them.
    fn has_protected_records(&self, index: usize) -> bool {
        let log = &self.synced[index];
        let segments = list_lsns(&self.machines[self.primary].disk.storage(), Dir::Wal).unwrap_or_default();
        let is_comparable = segments.first() < Some(&Lsn::new(log.len() as u64));
        let has_records =
            scan::records(log).any(|(_, raw)| !matches!(raw.decode(), Ok(Record::EpochStart { .. })));
        has_records && (is_comparable || !self.is_revert_unseen[index])
    }

    fn check_reply(&mut self, index: usize, reply: &Reply) -> Result<(), String> {
        let is_synchronous = self.env.pair != Some(Some(0));
        let may_be_alone = self.is_auto() && !self.joining.has_counted;
        self.coverage.lone_replies += u64::from(may_be_alone);
        let command = &reply.request.command;
        let process = self.machines[index]
            .process
            .as_ref()
            .expect("a process has replied");
        let revealed = process.log.prefix(reply.depends_on);
        let disks = self.synced.iter().filter(|log| log.starts_with(revealed));
        if is_synchronous && !may_be_alone && disks.count() < 2 {
            return Err(format!(
                "the reply to {command:?} reveals a record that only one disk has"
            ));
        }
        let common = revealed.len().min(self.revealed.len());
        if is_synchronous && revealed[..common] != self.revealed[..common] {
            return Err(format!(
                "the reply to {command:?} comes from a log that has lost revealed records"
            ));
        }
        self.revealed.extend(&revealed[common..]);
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
            self.replica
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
}
