//! Injects one random fault at a time, and counts those that took effect.
//!
//! A primary that is paused or cut off usually has records that its successor lacks. It must then truncate its log and load
//! its keys again, which frees leaked memory as a restart does. The survivor therefore gets these faults only as a replica,
//! and leaves the primary's role by a switchover.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use idem_harness::nodes::Node;
use idem_harness::process::tear;
use idem_harness::rng::Rng;
use idem_harness::walctl;
use rustix::process::Signal;

use crate::deployment::{Deployment, SURVIVOR};

/// A node writes its log many times within this time.
const TEAR_WITHIN: Duration = Duration::from_secs(1);
/// The tear must fall inside the next frame, and few frames are shorter than this.
const TORN_BYTES_MAX: u64 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Kill,
    TornWrite,
    Wipe,
    Pause,
    Partition,
    BackupPause,
    Switchover,
}

impl Kind {
    pub(crate) const ALL: [Kind; 7] = [
        Kind::Kill,
        Kind::TornWrite,
        Kind::Wipe,
        Kind::Pause,
        Kind::Partition,
        Kind::BackupPause,
        Kind::Switchover,
    ];

    pub(crate) fn plural(self) -> &'static str {
        match self {
            Kind::Kill => "kills",
            Kind::TornWrite => "kills after a torn write",
            Kind::Wipe => "kills that lost the node's directory",
            Kind::Pause => "pauses of a node",
            Kind::Partition => "partitions",
            Kind::BackupPause => "pauses of the backup",
            Kind::Switchover => "switchovers",
        }
    }
}

pub(crate) struct Faults {
    rng: Rng,
    counts: BTreeMap<Kind, usize>,
    /// How often the survivor has become the primary, and then a replica again.
    pub(crate) survivor_terms: usize,
}

impl Faults {
    pub(crate) fn new(seed: u64) -> Faults {
        Faults {
            rng: Rng::new(seed),
            counts: BTreeMap::new(),
            survivor_terms: 0,
        }
    }

    /// The faults of this kind that took effect.
    pub(crate) fn count(&self, kind: Kind) -> usize {
        self.counts.get(&kind).copied().unwrap_or(0)
    }

    /// Injects a fault, ends it, and waits until the cluster is whole again.
    pub(crate) fn run_one(&mut self, deployment: &mut Deployment) {
        let primary = deployment.cluster.wait_until_whole();
        let kind = self.pick_kind(primary);
        let node = self.pick_node(kind, primary);
        if self.inject(kind, node, deployment) {
            *self.counts.entry(kind).or_default() += 1;
        }
        deployment.assert_all_run();
        let successor = deployment.cluster.wait_until_whole();
        self.survivor_terms += usize::from(primary == SURVIVOR && successor != SURVIVOR);
    }

    /// A kind that has not taken effect yet comes first, so that a short run sees all kinds.
    fn pick_kind(&mut self, primary: usize) -> Kind {
        if let Some(kind) = Kind::ALL.into_iter().find(|kind| self.count(*kind) == 0) {
            return kind;
        }
        // Failovers often promote the survivor, and only a switchover demotes it.
        if self.survivor_terms == 0 || (primary == SURVIVOR && self.rng.chance(25)) {
            return Kind::Switchover;
        }
        self.rng.pick(&Kind::ALL)
    }

    /// The node that gets the fault. For a switchover, it is the new primary.
    fn pick_node(&mut self, kind: Kind, primary: usize) -> usize {
        let other = self.rng.pick(&[1, 2]);
        match kind {
            _ if primary == SURVIVOR => other,
            Kind::Switchover => SURVIVOR,
            Kind::Pause | Kind::Partition => self.rng.pick(&[primary, SURVIVOR, other]),
            _ => self.rng.pick(&[primary, other]),
        }
    }

    /// Returns whether the fault took effect. The harness itself waits until a process has stopped or exited.
    fn inject(&mut self, kind: Kind, node: usize, deployment: &mut Deployment) -> bool {
        let Deployment {
            cluster,
            network,
            backup,
            ..
        } = deployment;
        // A fault may end before the removal of a member, before the failover, or after both.
        let duration = Duration::from_millis(self.rng.between(300, 3500));
        match kind {
            Kind::Kill | Kind::Wipe => {
                cluster[node].kill();
                sleep(duration);
                if kind == Kind::Wipe {
                    cluster[node].wipe();
                }
                cluster[node].start();
                true
            }
            Kind::TornWrite => {
                let has_effect = self.tear_next_write(&cluster[node]);
                kill_after_tear(&cluster[node]);
                sleep(duration);
                cluster[node].start();
                has_effect
            }
            Kind::Pause => {
                cluster[node].pause();
                sleep(duration);
                cluster[node].resume();
                true
            }
            Kind::Partition => {
                let held_back_before = network.chunks_held_back();
                network.cut_at_random(node, &mut self.rng);
                sleep(duration);
                network.heal();
                network.chunks_held_back() > held_back_before
            }
            Kind::BackupPause => {
                backup.process.pause();
                sleep(duration);
                backup.resume();
                true
            }
            Kind::Switchover => {
                cluster.switch_to_announced(node, network.addresses()[node]);
                true
            }
        }
    }

    /// Returns whether a write of the node's log has failed.
    fn tear_next_write(&mut self, node: &Node) -> bool {
        // The end of the log must not move before the limit is set.
        node.pause();
        let offset = tear::next_frame_offset(walctl::verify(&node.data).last());
        let limit = offset + self.rng.between(1, TORN_BYTES_MAX);
        tear::limit_writes(node.server().pid(), Some(limit)).expect("the node is a child of this process");
        node.resume();
        let began = Instant::now();
        while began.elapsed() < TEAR_WITHIN {
            if node.server().stderr().contains(tear::WRITE_FAILED) {
                return true;
            }
            sleep(Duration::from_millis(5));
        }
        false
    }
}

/// Ends a node whose writes are limited.
///
/// The limit applies to the file `raft` too. The cluster reacts to the failed write with a new register, and the node exits by
/// itself if that arrives before the kill, because it cannot store it. Any other exit is a bug.
fn kill_after_tear(node: &Node) {
    let status = node.server().sigkill();
    let stderr = node.server().stderr();
    let fatal = format!(
        "FATAL cannot write {}: File too large",
        node.data.join("raft").display()
    );
    assert!(
        status.signal() == Some(Signal::KILL.as_raw()) || stderr.contains(&fatal),
        "the server exited before the kill, with {status}"
    );
}
