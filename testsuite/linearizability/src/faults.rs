//! Rounds of faults. A round gives one shard up to three overlapping faults, and then ends them all.
//!
//! A fault counts only with evidence that it took effect. A broken injection would otherwise pass every run.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use idem_harness::process::Strace;
use idem_harness::rng::Rng;
use idem_harness::shards::Shards;
use idem_harness::wait::wait_until;
use idem_protocol::shard::SlotSet;

use crate::deployment::{Deployment, SHARDS};

/// The slots move in blocks of this size. The first division among the shards splits no block.
const SLOTS_PER_MOVE: u64 = 2048;
const BLOCKS: u64 = 8;

/// A round injects its faults in this order, because the first two need nodes that no other fault disturbs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    SlotMove,
    SlowDisk,
    Partition,
    Pause,
    Kill,
}

impl Kind {
    /// The first rounds of a run take the kinds in this order.
    pub(crate) const ALL: [Kind; 5] = [
        Kind::Kill,
        Kind::SlotMove,
        Kind::Partition,
        Kind::Pause,
        Kind::SlowDisk,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::SlowDisk => "slow disk",
            Kind::SlotMove => "slot move",
            Kind::Partition => "partition",
            Kind::Pause => "pause",
            Kind::Kill => "kill",
        }
    }
}

/// A fault in progress.
enum Fault {
    /// Dropping strace ends the delays.
    SlowDisk(Strace),
    SlotMove {
        target: usize,
        slots: SlotSet,
    },
    Partition {
        held_back_before: u64,
    },
    Pause {
        node: usize,
    },
    Kill {
        node: usize,
    },
}

/// Chooses the faults, and counts them.
pub(crate) struct Faults {
    rng: Rng,
    counts: BTreeMap<Kind, u64>,
}

impl Faults {
    pub(crate) fn new(seed: u64) -> Faults {
        Faults {
            rng: Rng::new(seed),
            counts: BTreeMap::new(),
        }
    }

    /// The faults of this kind that took effect.
    pub(crate) fn count(&self, kind: Kind) -> u64 {
        self.counts.get(&kind).copied().unwrap_or(0)
    }

    pub(crate) fn run_round(&mut self, deployment: &mut Deployment) {
        let shard = self.rng.index(SHARDS);
        let primary = deployment.shards[shard].cluster().primary();
        let mut faults = Vec::new();
        for (kind, node) in self.plan(primary) {
            let role = if node == primary { "primary" } else { "replica" };
            let address = deployment.shards[shard].nodes()[node].address;
            match kind {
                Kind::SlotMove => log(kind.name()),
                _ => log(&format!("{}: {address}, {role} of shard {shard}", kind.name())),
            }
            faults.push((kind, self.inject(kind, deployment, shard, node)));
            // A move is brief, so the next fault must follow at once to hit it.
            let gap_ms_max = if kind == Kind::SlotMove { 50 } else { 1500 };
            sleep(Duration::from_millis(self.rng.below(gap_ms_max)));
        }
        // A fault may end before the removal of a member, before the failover, or after both.
        sleep(Duration::from_millis(self.rng.between(300, 3500)));
        log("the faults end");
        // A move can end only after the other faults.
        faults.sort_by_key(|(kind, _)| *kind == Kind::SlotMove);
        for (kind, fault) in faults {
            if fault.end(deployment, shard) {
                *self.counts.entry(kind).or_default() += 1;
            }
        }
    }

    /// The faults of a round, each for another node. The rarest kind is among them, so that a short run sees all kinds.
    fn plan(&mut self, primary: usize) -> Vec<(Kind, usize)> {
        let rarest = Kind::ALL.into_iter().min_by_key(|kind| self.count(*kind));
        let mut kinds = Vec::from_iter(rarest);
        while kinds.len() < 3 && self.rng.chance(50) {
            kinds.push(self.rng.pick(&Kind::ALL));
        }
        let steps_from_primary = self.rng.pick(&[0, 0, 0, 1, 2]);
        let nodes = (0..3).cycle().skip(primary + steps_from_primary);
        let mut plan = Vec::from_iter(kinds.into_iter().zip(nodes));
        plan.sort_by_key(|(kind, _)| *kind);
        // A shard takes part in one move at a time.
        plan.dedup_by(|(a, _), (b, _)| *a == Kind::SlotMove && *b == Kind::SlotMove);
        plan
    }

    fn inject(&mut self, kind: Kind, deployment: &Deployment, shard: usize, node: usize) -> Fault {
        let cluster = deployment.shards[shard].cluster();
        match kind {
            Kind::SlowDisk => {
                // The first two delays make a member slow, and the last one makes it late.
                let delay = Duration::from_millis(self.rng.pick(&[50, 200, 1200]));
                Fault::SlowDisk(cluster.delay_syncs(node, delay))
            }
            Kind::SlotMove => self.begin_move(&deployment.shards),
            Kind::Partition => {
                let network = &deployment.networks[shard];
                let held_back_before = network.chunks_held_back();
                network.cut_at_random(node, &mut self.rng);
                Fault::Partition { held_back_before }
            }
            Kind::Pause => {
                cluster[node].pause();
                Fault::Pause { node }
            }
            Kind::Kill => {
                cluster[node].kill();
                Fault::Kill { node }
            }
        }
    }

    fn begin_move(&mut self, shards: &Shards) -> Fault {
        // The first and the last block stay, so that both shards always have load.
        let first = self.rng.between(1, BLOCKS - 2) * SLOTS_PER_MOVE;
        let range = format!("{first}-{}", first + SLOTS_PER_MOVE - 1);
        let slots = range.parse().expect("the slots are valid");
        let (source, target) = if owns(shards, 0, &slots) { (0, 1) } else { (1, 0) };
        let command = format!("SHARDS MOVE {} {range}", shards[target].record().shard);
        // A fault may refuse or cancel the move, so only the later owner tells whether it counts.
        shards[source].primary().try_ask(&command);
        Fault::SlotMove { target, slots }
    }
}

impl Fault {
    /// Ends the fault. Returns whether it took effect.
    fn end(self, deployment: &mut Deployment, shard: usize) -> bool {
        let Deployment { shards, networks, .. } = deployment;
        match self {
            Fault::SlowDisk(strace) => strace.has_delayed_a_call(),
            Fault::SlotMove { target, slots } => {
                wait_until("the move has ended", || {
                    shards.all.iter().all(|shard| shard.record().open.is_none())
                });
                owns(shards, target, &slots)
            }
            Fault::Partition { held_back_before } => {
                networks[shard].heal();
                networks[shard].chunks_held_back() > held_back_before
            }
            // The harness has seen the threads stop.
            Fault::Pause { node } => {
                shards[shard].nodes()[node].resume();
                true
            }
            // The harness has seen the process exit.
            Fault::Kill { node } => {
                shards[shard].nodes_mut()[node].start();
                true
            }
        }
    }
}

fn owns(shards: &Shards, shard: usize, slots: &SlotSet) -> bool {
    slots.without(&shards[shard].record().owned).is_empty()
}

/// Prints a line with a timestamp, as the nodes' logs have it.
pub(crate) fn log(event: &str) {
    println!("{:.3} {event}", jiff::Timestamp::now());
}
