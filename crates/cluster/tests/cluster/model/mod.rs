//! An exhaustive search over the real `Rules`, `Register::compare_and_set` and `history::common_prefix`.
//!
//! The model has no time: any step can happen at any moment. The register is linearizable, and Raft is not modeled.
//! Proposals and acks arrive late or never. A crash loses the unsynced records. A replaced primary continues until it
//! learns of its successor. The search looks for lost writes, forks, stale reads and stuck states.
//!
//! `--nocapture` prints the number of states and the counterexamples. `IDEM_EXHAUSTIVE=1` adds the large bounds.

#![expect(
    clippy::cast_possible_truncation,
    reason = "the bounds keep every number of the model small"
)]

mod checks;
mod log;
mod product;
mod search;
mod state;
mod steps;
mod system;

use idem_cluster::failover::BrokenRule;
use search::{search, walk};
use state::{Bounds, Budget, Liveness, Switch, Violation};
use system::Model;

fn is_set(variable: &str) -> bool {
    std::env::var(variable).is_ok_and(|value| value == "1")
}

/// `cargo xtask ci search` sets `IDEM_SEED`.
fn first_seed() -> u64 {
    std::env::var("IDEM_SEED").map_or(0, |seed| seed.parse().expect("IDEM_SEED is a number"))
}

/// Parses words such as `crashes=1`. The default is three nodes, one failover and one write.
fn bounds(text: &str) -> Bounds {
    let mut bounds = Bounds {
        nodes: 3,
        minimum: 2,
        budget: Budget {
            failovers: 1,
            writes: 1,
            ..Budget::default()
        },
        begins_alone: false,
        copies: false,
        liveness: Liveness::Unchecked,
    };
    for word in text.split_whitespace() {
        let (name, count) = word.split_once('=').unwrap_or((word, "0"));
        let count: u8 = count.parse().expect("a count is a small number");
        match name {
            "nodes" => bounds.nodes = count.into(),
            "minimum" => bounds.minimum = count.into(),
            "failovers" => bounds.budget.failovers = count,
            "writes" => bounds.budget.writes = count,
            "crashes" => bounds.budget.crashes = count,
            "changes" => bounds.budget.changes = count,
            "lost-disks" => bounds.budget.lost_disks = count,
            "reads" => bounds.budget.reads = count,
            "disconnects" => bounds.budget.disconnects = count,
            "begins-alone" => bounds.begins_alone = true,
            "copies" => bounds.copies = true,
            "live" => bounds.liveness = Liveness::Connected,
            "live-with-cut" => bounds.liveness = Liveness::OneLinkCut,
            _ => panic!("unknown bound {word}"),
        }
    }
    bounds
}

const SMALL_BOUNDS: &[&str] = &[
    "crashes=1 changes=1",
    "crashes=1 live-with-cut",
    "changes=2",
    "nodes=2 minimum=1 changes=3 disconnects=1",
    "reads=1",
    "failovers=0 changes=2 lost-disks=1 live",
    "writes=2 copies",
    "crashes=1 changes=2 begins-alone",
    "nodes=2 minimum=1 failovers=2 crashes=1 changes=1 reads=1",
    "nodes=2 crashes=1 changes=2 lost-disks=1 live",
];

const LARGE_BOUNDS: &[&str] = &[
    "failovers=2 crashes=1 changes=1 live",
    "failovers=2 crashes=1 live-with-cut",
    "crashes=1 changes=1 reads=1 live",
    "changes=2 lost-disks=1 live",
    "failovers=2 writes=2 copies live",
    "failovers=2 crashes=1 changes=2 begins-alone live",
    "nodes=2 minimum=1 failovers=2 writes=2 crashes=2 changes=2 reads=1 live",
    "nodes=2 failovers=2 crashes=1 changes=2 lost-disks=1 live",
];

#[test]
fn no_state_within_the_bounds_has_a_violation() {
    for text in SMALL_BOUNDS.iter().chain(if is_set("IDEM_EXHAUSTIVE") {
        LARGE_BOUNDS
    } else {
        &[]
    }) {
        let states = search(Model::new(bounds(text), None)).expect(text);
        println!("[{text}] {states} states");
        assert!(states > 10_000, "the model makes no progress");
    }
}

#[test]
fn no_long_random_history_has_a_violation() {
    const BATCH: usize = 200;
    let bounds =
        bounds("failovers=6 writes=4 crashes=4 changes=7 lost-disks=1 reads=2 disconnects=2 copies live");
    let batches = if is_set("IDEM_LONG") { 50 } else { 1 };
    let mut seeds = first_seed()..;
    for _ in 0..batches {
        // A new model frees the interned values.
        let mut model = Model::new(bounds, None);
        for seed in seeds.by_ref().take(BATCH) {
            walk(&mut model, seed, 150).unwrap_or_else(|found| panic!("seed {seed}: {found:?}"));
        }
    }
}

#[test]
#[ignore = "slow"]
fn each_rule_is_necessary() {
    use Violation::{LostWrite, StaleRead, Stuck};
    let cases = [
        (Switch::AckBeforeSync, "crashes=1", LostWrite),
        (Switch::FollowOlderEpoch, "failovers=2", LostWrite),
        (Switch::ForgetEpochInCrash, "failovers=2 crashes=1", LostWrite),
        (
            Switch::Rules(BrokenRule::ReuseEpoch),
            "nodes=2 writes=2 crashes=1",
            LostWrite,
        ),
        (Switch::Rules(BrokenRule::RemoveEarly), "changes=1", LostWrite),
        (
            Switch::Rules(BrokenRule::AddLate),
            "nodes=2 minimum=1 changes=2",
            LostWrite,
        ),
        (
            Switch::Rules(BrokenRule::AddWithoutEpochStart),
            "nodes=2 minimum=1 failovers=2 changes=2",
            LostWrite,
        ),
        (
            Switch::CompareWithoutVersion,
            "nodes=2 minimum=1 changes=2",
            LostWrite,
        ),
        (
            Switch::Rules(BrokenRule::ForgetAddition),
            "nodes=2 minimum=1 changes=2",
            LostWrite,
        ),
        (
            Switch::Rules(BrokenRule::PromoteNonMember),
            "changes=1",
            LostWrite,
        ),
        (
            Switch::Rules(BrokenRule::FailoverAlone),
            "changes=1 lost-disks=1 live",
            Stuck,
        ),
        (
            Switch::Rules(BrokenRule::RemoveBelowMinimum),
            "changes=2 lost-disks=1 live",
            Stuck,
        ),
        (
            Switch::Rules(BrokenRule::IgnoreMinimum),
            "failovers=0 changes=2 lost-disks=1",
            LostWrite,
        ),
        (Switch::KeepIdAfterLostDisk, "lost-disks=1", LostWrite),
        (
            Switch::DeleteLogBeforeCopy,
            "nodes=2 failovers=2 writes=2",
            LostWrite,
        ),
        (Switch::ReadWithoutIndex, "reads=1", StaleRead),
        (Switch::FailoverWithoutCompare, "changes=1", LostWrite),
        (Switch::InstallOutdatedCopy, "failovers=2 copies", LostWrite),
    ];
    for (switch, text, expected) in cases {
        let found = search(Model::new(bounds(text), Some(switch))).expect_err(&format!("{switch:?}"));
        println!("{switch:?}: {found:?}");
        assert_eq!(found.violation, expected, "{switch:?}");
    }
}
