//! The character of one run, drawn from its seed.

use std::time::Duration;

use idem_cluster::failover::Timeouts;
use idem_protocol::NodeId;
use idem_replica::Address;
use idem_server::config::Options;
use idem_store::Settings;

use crate::rng::Rng;

/// The machines of a cluster.
pub(super) const MACHINES: usize = 3;

/// All random faults end by this time.
pub(super) const HEALED_AT: u64 = 15_000;

/// In a seed with this bit, no node is slow and removed nodes rejoin at once. Their frequent changes test the safety rules harder.
pub const EAGER: u64 = 1 << 63;

/// The server's default timeouts, which detect slow members. Two kinds of seeds differ.
pub(super) fn timeouts(seed: u64) -> Timeouts {
    let defaults = Options::default().cluster_timeouts();
    let lower_half = seed % (1 << 32);
    if seed & EAGER != 0 {
        // By default, a removed node stays out for most of a run, and the register rarely changes again.
        Timeouts {
            lag: Duration::ZERO,
            rejoin: Duration::ZERO,
            ..defaults
        }
    } else if lower_half % 7 == 6 {
        // The guide offers these values for a faster failover, so they need seeds too.
        Timeouts {
            member: Duration::from_millis(600),
            failover: Duration::from_millis(900),
            ..defaults
        }
    } else {
        defaults
    }
}

/// A constant delay of a disk or a link.
#[derive(Clone, Copy, Default)]
pub(super) struct Slowness {
    pub(super) delay_ms: u64,
    pub(super) until: u64,
}

impl Slowness {
    pub(super) fn added_ms(self, now: u64) -> u64 {
        if now < self.until { self.delay_ms } else { 0 }
    }
}

/// The name of a node in the trace: its machine as a letter, and the number of disks that the machine has lost.
pub(super) fn name(node: NodeId) -> String {
    format!("{}{}", char::from(b'a' + node.0[1]), node.0[2])
}

pub(super) fn address(machine: usize) -> Address {
    Address {
        host: format!("machine-{machine}"),
        port: 6379,
    }
}

pub(super) fn machine_at(voter: &Address) -> usize {
    (0..MACHINES)
        .find(|machine| address(*machine) == *voter)
        .expect("the address is a voter's")
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Mix {
    /// The last machine holds no data.
    pub(super) has_witness: bool,
    /// Most requests come from the workload. The seed decides, so that the other seeds keep their known failures.
    pub(super) has_jobs: bool,
    /// The faults include slow disks, slow links and repeated pauses.
    pub(super) has_slow_nodes: bool,
    pub(super) page_bytes: usize,
    pub(super) store: StoreMix,
    /// The longest durations without a fault.
    pub(super) latency_ms: u64,
    pub(super) sync_ms: [u64; MACHINES],
    /// The longest intervals between two requests and between two faults.
    pub(super) request_gap_ms: u64,
    pub(super) fault_gap_ms: u64,
    /// The lead of each wall clock.
    pub(super) skew_ms: [u64; MACHINES],
    /// The wall clock of this machine jumps forward at its starts, and the other clocks are right.
    pub(super) fast_clock: Option<usize>,
    pub(super) noise: Noise,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct StoreMix {
    /// The nodes have different options, because no option may change a file.
    pub(super) settings: [Settings; MACHINES],
    pub(super) hash_bits: u32,
    pub(super) part_keys: usize,
    /// The disks are so small that the load fills them. All keys then expire, and results are large.
    pub(super) capacities: Option<[u64; MACHINES]>,
}

impl StoreMix {
    fn draw(mut rng: Rng) -> StoreMix {
        StoreMix {
            settings: std::array::from_fn(|_| Settings {
                snapshot_wal_bytes: rng.pick(&[1000, 8000]),
                result_memory_bytes: rng.pick(&[1, 200, 1000]),
                wal_keep_bytes: rng.pick(&[0, 0, 20_000]),
                ..Settings::default()
            }),
            hash_bits: rng.pick(&[3, 64, 64]),
            part_keys: rng.pick(&[2, 16]),
            capacities: None,
        }
    }
}

/// Small, frequent faults. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Noise {
    pub(super) lost_status_percent: u64,
    pub(super) lost_proposal_percent: u64,
    /// Such a proposal arrives a second time, seconds later.
    pub(super) repeated_proposal_percent: u64,
    pub(super) proposal_delay_ms: u64,
    /// A start sees a topology that is up to this many changes older than the last one.
    pub(super) forgotten_topologies: usize,
    /// The share of links and truncations that need a whole copy although the primary still has their log.
    pub(super) copy_percent: u64,
    pub(super) copy_ms: u64,
    /// The share of register changes that a fault follows at once. Nodes are most vulnerable then.
    pub(super) follow_up_percent: u64,
    /// The share of a node's timers in which an operator sends BGSAVE, and likewise COMPACT.
    pub(super) saves_per_mille: u64,
    /// The share of the store's steps that take very long.
    pub(super) slow_step_percent: u64,
    /// The share of faults that come with damage in `results/` or `index/`.
    pub(super) damage_percent: u64,
}

impl Mix {
    pub(super) fn draw(rng: &mut Rng) -> Mix {
        let (has_witness, page_bytes) = (rng.chance(30), rng.pick(&[512, 4096]));
        let store = StoreMix::draw(Rng::new(rng.next()));
        let (slow_step_percent, damage_percent) =
            rng.pick(&[(0, 0), (0, 0), (5, 0), (20, 0), (0, 100), (5, 50)]);
        let saves_per_mille = rng.pick(&[0, 10, 50]);
        Mix {
            has_witness,
            has_jobs: false,
            has_slow_nodes: false,
            page_bytes,
            store,
            latency_ms: rng.pick(&[1, 5, 25]),
            sync_ms: std::array::from_fn(|_| rng.pick(&[2, 10, 40])),
            request_gap_ms: rng.pick(&[40, 120, 300]),
            fault_gap_ms: rng.pick(&[700, 2000, 4000]),
            skew_ms: std::array::from_fn(|_| rng.pick(&[0, 200, 3_600_000])),
            fast_clock: None,
            noise: Noise {
                lost_status_percent: rng.pick(&[0, 0, 30, 85]),
                lost_proposal_percent: rng.pick(&[0, 0, 70]),
                repeated_proposal_percent: rng.pick(&[0, 50, 100]),
                proposal_delay_ms: rng.pick(&[0, 100, 1000]),
                forgotten_topologies: rng.pick(&[0, 2, 3]),
                copy_percent: rng.pick(&[0, 40]),
                copy_ms: rng.pick(&[20, 300, 2500]),
                follow_up_percent: rng.pick(&[0, 25, 60]),
                saves_per_mille,
                slow_step_percent,
                damage_percent,
            },
        }
    }

    pub(super) fn data_nodes(&self) -> usize {
        MACHINES - usize::from(self.has_witness)
    }
}
