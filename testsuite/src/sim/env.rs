//! The surroundings that all actors share: time, chance, the network and the trace. Times are virtual milliseconds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::fmt;
use std::time::Duration;

use idem_cluster::failover::Timeouts;
use idem_cluster::register::Topology;
use idem_protocol::resp::value::Value;
use idem_protocol::{Epoch, Lsn, UnixMs};
use idem_wal::storage::sim::{SimDisk, SimStorage};

use super::mix::{EAGER, MACHINES, Mix, Slowness, timeouts};
use super::network::{Network, Packet, Plane};
use super::rule::{PairRule, Rule};
use crate::model::{Action, Call, Command};
use crate::rng::Rng;

/// The events that runs have reached. A count near zero means that the runs prove little about that path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Replies from primaries.
    pub replies: u64,
    /// Requests that a primary ran after the register had replaced it.
    pub deposed_requests: u64,
    /// COMPLETEs that got `1`.
    pub completions: u64,
    /// Replies to IDEMMERGE.
    pub merges: u64,
    /// BEGINs with REPEAT that got `acquired`.
    pub repeats: u64,
    /// EXTENDs that got `1`.
    pub extensions: u64,
    /// BEGINs that got `abandoned`.
    pub abandoned: u64,
    /// EpochStart records.
    pub epochs: u64,
    /// Sends from the backlog, of records that the primary had not written yet.
    pub direct_sends: u64,
    /// Sends from the backlog to a replica outside a cluster.
    pub direct_sends_to_replicas: u64,
    /// Links that have returned to their thread, because the backlog lacked their next record.
    pub returns_to_disk: u64,
    /// Killed primaries that never wrote a record which a replica has synced.
    pub unwritten_on_replicas: u64,
    /// Rewinds of a diverged log.
    pub truncations: u64,
    /// Whole copies that replaced a log with records.
    pub copies: u64,
    /// Result files that a copy has taken from the primary.
    pub copied_files: u64,
    /// Result files that a copy has taken from the receiver's own disk.
    pub reused_files: u64,
    /// Result files that were compared with an earlier file of their name.
    pub equal_files: u64,
    /// Deletions and deadline edits of completed records.
    pub edits: u64,
    /// Steps of compactions.
    pub compaction_reads: u64,
    /// Reads of result files for a move.
    pub move_reads: u64,
    /// Shortages of space that have ended in a running node.
    pub ended_shortages: u64,
    /// Removals of listed files during a shortage.
    pub discards: u64,
    /// Commands that got `IOERR`.
    pub doubts: u64,
    /// Result files that a peer has replaced.
    pub repairs: u64,
    /// Indexes that a node has found damaged.
    pub damaged_indexes: u64,
    /// Refused starts that have led to a copy.
    pub copies_after_refusal: u64,
    /// Starts from a snapshot.
    pub snapshot_starts: u64,
    /// Results that a request has read from a file.
    pub result_reads: u64,
    /// Segments that retention has removed.
    pub removed_segments: u64,
    /// Result files that were removed.
    pub removed_result_files: u64,
    /// Starts from an old copy of the disk.
    pub old_copies: u64,
    /// Disks that returned after a start without them.
    pub remounts: u64,
    /// Copies that replaced an unreadable log.
    pub recopies: u64,
    /// Members that a primary has removed as slow.
    pub slow_removals: u64,
    /// Lost disks.
    pub wipes: u64,
    /// Runs that needed FAILOVER FORCE, because the only surviving member had restarted.
    pub forced_failovers: u64,
    /// Moves whose target has taken the slots.
    pub moves: u64,
    /// Moves that their source has cancelled.
    pub cancelled_moves: u64,
    /// Primaries that have inherited a move between `Received` and `Owned`.
    pub inherited_moves: u64,
    /// Requests that have waited for their slot.
    pub paused_requests: u64,
}

impl Coverage {
    pub(super) fn count_reply(&mut self, call: &Call) {
        self.replies += 1;
        let has_changed = call.reply() == Some(&Value::Int(1));
        match &call.command.action {
            Action::Begin(..) if call.word(0) == Some("abandoned") => self.abandoned += 1,
            Action::Begin(_, begin) if begin.repeat_ms.is_some() && call.has_written() => self.repeats += 1,
            Action::Complete(..) if has_changed => self.completions += 1,
            Action::ExtendHold(..) | Action::ExtendTtl(..) if has_changed => self.extensions += 1,
            Action::Delete | Action::Prolong(_) if has_changed => self.edits += 1,
            Action::Merge { .. } => self.merges += 1,
            _ => {}
        }
    }
}

/// An actor checks its own deadlines, so an extra wake-up is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Actor {
    Machine(usize),
    Register,
    Clients,
    Faults,
}

pub(super) struct Env<'a> {
    pub(super) now: u64,
    pub(super) rng: Rng,
    pub(super) mix: Mix,
    pub(super) without: Option<Rule>,
    /// The cluster's index, if it is a shard.
    pub(super) shard: Option<usize>,
    /// The option `sync-replicas`, if the nodes are a pair instead of a cluster. The inner `None` is `auto`.
    pub(super) pair: Option<Option<u8>>,
    /// The rule that a pair runs without.
    pub(super) pair_without: Option<PairRule>,
    /// The machine whose next start draws its nonce from this seed. Two starts of one copy then write into the same epoch.
    pub(super) next_start: Option<(usize, u64)>,
    pub(super) network: Network,
    pub(super) timeouts: Timeouts,
    pub(super) slow_disks: [Slowness; MACHINES],
    pub(super) slow_links: [Slowness; MACHINES],
    /// All committed states of Raft, oldest first. Voter `n` runs on machine `n`.
    pub(super) topologies: Vec<Topology>,
    /// For the bytes of each snapshot, the log before its start. Only the invariants use that log.
    pub(super) replaced_logs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The first bytes that each result file has had on any node.
    pub(super) originals: SimDisk,
    /// A fault has damaged or removed a result file or an index.
    pub(super) has_damage: bool,
    /// The contents that flipped bits have made.
    pub(super) damaged_bytes: BTreeSet<Vec<u8>>,
    /// The first sign of damage in the present step.
    pub(super) doubt: Option<String>,
    /// The requests that a node has executed in the present step: their ids and commands.
    pub(super) executed: Vec<(u64, Command)>,
    /// The disks from which a repair can read.
    pub(super) served_disks: [Option<SimStorage>; MACHINES],
    /// The epoch and the end of the written log of the last primary that was killed before a write.
    pub(super) killed_before_write: Option<(Epoch, Lsn)>,
    /// The upper half of the seed.
    pub(super) variation: u64,
    pub(super) coverage: &'a mut Coverage,
    stepped_back_ms: [u64; MACHINES],
    trace: Option<&'a mut dyn FnMut(&str)>,
    agenda: BinaryHeap<Reverse<(u64, Actor)>>,
}

impl<'a> Env<'a> {
    pub(super) fn new(
        seed: u64,
        without: Option<Rule>,
        shard: Option<usize>,
        coverage: &'a mut Coverage,
        trace: Option<&'a mut dyn FnMut(&str)>,
    ) -> Self {
        let mut rng = Rng::new(seed % (1 << 32)).part(shard.unwrap_or(0) as u64);
        let mut mix = Mix::draw(&mut rng);
        let is_eager = seed & EAGER != 0;
        mix.has_slow_nodes = !is_eager && seed % (1 << 32) % 3 == 1;
        mix.has_jobs = seed % 4 == 2;
        mix.request_gap_ms /= if mix.has_jobs { 4 } else { 1 };
        if seed % 16 == 7 && shard.is_none() {
            // An almost empty node needs up to 220 KB for its spares and its reserve.
            mix.store.capacities = Some(std::array::from_fn(|_| rng.pick(&[240_000, 240_000, 280_000])));
            mix.request_gap_ms = 40;
        }
        if seed % 16 == 10 {
            (mix.fast_clock, mix.skew_ms) = (Some(rng.index(MACHINES)), [0; MACHINES]);
        }
        // The pause of a move is short, and requests must fall into it.
        mix.request_gap_ms /= if shard.is_some() { 4 } else { 1 };
        let mut env = Env {
            now: 0,
            rng,
            mix,
            without,
            shard,
            pair: None,
            pair_without: None,
            next_start: None,
            network: Network::default(),
            timeouts: timeouts(seed),
            slow_disks: Default::default(),
            slow_links: Default::default(),
            topologies: Vec::new(),
            replaced_logs: BTreeMap::new(),
            originals: SimDisk::new(),
            has_damage: false,
            damaged_bytes: BTreeSet::new(),
            doubt: None,
            executed: Vec::new(),
            served_disks: Default::default(),
            killed_before_write: None,
            variation: (seed & !EAGER) >> 32,
            coverage,
            stepped_back_ms: [0; MACHINES],
            trace,
            agenda: BinaryHeap::new(),
        };
        env.note(format_args!("{mix:?}"));
        env
    }

    pub(super) fn lacks(&self, rule: Rule) -> bool {
        self.without == Some(rule)
    }

    pub(super) fn pair_lacks(&self, rule: PairRule) -> bool {
        self.pair_without == Some(rule)
    }

    pub(super) fn note(&mut self, text: fmt::Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            trace(&format!("{:>6} {text}", self.now));
        }
    }

    pub(super) fn note_doubt(&mut self, text: String) {
        self.note(format_args!("{text}"));
        self.doubt.get_or_insert(text);
    }

    /// The true state. Nodes know only the topologies that have reached them.
    pub(super) fn topology(&self) -> &Topology {
        self.topologies.last().expect("the world begins with a topology")
    }

    pub(super) fn boot_time(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    pub(super) fn wall_time(&self, machine: usize) -> UnixMs {
        UnixMs::new(1_700_000_000_000 + self.now + self.mix.skew_ms[machine] - self.stepped_back_ms[machine])
    }

    /// Only a start reads the wall clock. The cluster tolerates steps back on all machines, but steps forward only on one.
    pub(super) fn step_clock(&mut self, machine: usize) {
        const HOUR_MS: u64 = 3_600_000;
        if self.mix.fast_clock == Some(machine) {
            self.mix.skew_ms[machine] += self.rng.pick(&[0, HOUR_MS, 48 * HOUR_MS, 365 * 24 * HOUR_MS]);
        } else if self.mix.has_jobs && self.mix.fast_clock.is_none() {
            self.stepped_back_ms[machine] += self.rng.pick(&[0, 300, HOUR_MS]);
        }
    }

    /// Wakes `actor` after `low..=high` milliseconds, and returns that time.
    pub(super) fn wake_in(&mut self, actor: Actor, low: u64, high: u64) -> u64 {
        let at = self.now + self.rng.between(low, high);
        self.wake_at(actor, at);
        at
    }

    pub(super) fn wake_at(&mut self, actor: Actor, at: u64) {
        self.agenda.push(Reverse((at, actor)));
    }

    /// The time of the next wake-up.
    pub(super) fn next_at(&self) -> u64 {
        self.agenda.peek().expect("the timers never end").0.0
    }

    /// Advances the time to the next wake-up.
    pub(super) fn advance(&mut self) -> Actor {
        let next = self.agenda.pop().expect("the timers never end");
        while self.agenda.peek() == Some(&next) {
            self.agenda.pop();
        }
        let Reverse((at, actor)) = next;
        self.now = at;
        actor
    }

    pub(super) fn send(&mut self, from: usize, to: usize, packet: Packet) {
        let plane = match packet {
            Packet::Open(..) | Packet::Bytes(..) | Packet::Close(_) => Plane::Data,
            Packet::Topology(_) | Packet::Gone(_) | Packet::Status { .. } => Plane::Control,
        };
        if matches!(packet, Packet::Open(..)) && self.now < self.network.drops_connects_until {
            return;
        }
        let channel = self.network.channel(plane, from, to);
        if plane == Plane::Control && self.now < channel.cut_until {
            return;
        }
        let longest = channel
            .slow_until
            .saturating_sub(self.now)
            .clamp(self.mix.latency_ms, 1000);
        let added = self.slow_links[from]
            .added_ms(self.now)
            .max(self.slow_links[to].added_ms(self.now));
        let at = (self.now + added + self.rng.between(1, longest))
            .max(channel.packets.back().map_or(0, |(at, _)| *at));
        channel.packets.push_back((at, packet));
        self.agenda.push(Reverse((at, Actor::Machine(to))));
    }
}
