//! The bytes that a rebalance costs its sources, and the space that it frees.

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use idem_protocol::slot::slot;
use idem_testsuite::files;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::IoBytes;
use idem_testsuite::shards::Shards;

use crate::results::support::*;

/// Shard 0 with one result file, before a rebalance.
struct Source<'a> {
    shards: &'a Shards,
    node: &'a Node,
    numbers: Vec<u32>,
    file: PathBuf,
    file_bytes: u64,
}

/// The effect of some moves and their compaction, in multiples of the source's file.
#[derive(Debug)]
struct Cost {
    read: f64,
    logged: f64,
    remaining: f64,
    /// A busy machine has cancelled a move, or may have delayed one until the compaction began. Both repeat work.
    was_disturbed: bool,
}

/// A shard compacts after this time without a move.
const QUIET: Duration = Duration::from_secs(5);

/// Asserts that a run keeps its budget. Only a disturbed run gets another attempt.
#[track_caller]
fn assert_budget(run: impl Fn() -> Cost, is_within_budget: impl Fn(&Cost) -> bool) {
    for _ in 0..3 {
        let cost = run();
        if is_within_budget(&cost) {
            return;
        }
        assert!(cost.was_disturbed, "{cost:?}");
    }
    panic!("three runs have exceeded the budget");
}

/// Starts `all` shards, of which the first `owners` have the slots.
fn start(owners: usize, all: usize) -> Shards {
    let options = options().fixed_layout();
    let shards = Shards::start(&vec![1; all], &options);
    shards.create(&Vec::from_iter(0..owners));
    (owners..all).for_each(|index| shards.add(index));
    shards
}

impl Source<'_> {
    /// Completes those of the operations that belong to shard 0.
    fn fill(shards: &Shards, numbers: Range<u32>) -> Source<'_> {
        let (node, owned) = (shards[0].primary(), shards[0].record().owned);
        let numbers = Vec::from_iter(numbers.filter(|n| owned.contains(slot(format!("op:{n}").as_bytes()))));
        complete(&mut node.client(), numbers.iter().copied(), HOUR_MS);
        node.save();
        node.spill();
        let [file] = result_files(&node.data).try_into().unwrap();
        let file_bytes = file.metadata().unwrap().len();
        Source {
            shards,
            node,
            numbers,
            file,
            file_bytes,
        }
    }

    /// Runs `moves`, waits for the compaction, and checks a sample of the results.
    fn cost_of(self, moves: impl FnOnce()) -> Cost {
        let node = self.node;
        let (io, lsn) = (
            IoBytes::of(node.server().pid()),
            node.number("master_repl_offset"),
        );
        let began = Instant::now();
        moves();
        let was_disturbed =
            began.elapsed() >= QUIET || node.server().stderr().contains("the source keeps its slots");
        node.settle();
        assert!(!self.file.exists());
        let share = |bytes: u64| bytes as f64 / self.file_bytes as f64;
        let cost = Cost {
            read: share((IoBytes::of(node.server().pid()) - io).read),
            logged: share(node.number("master_repl_offset") - lsn),
            remaining: share(disk_bytes(&node.data.join("results"))),
            was_disturbed,
        };
        println!("{} bytes: {cost:?}", self.file_bytes);
        let mut router = self.shards.router();
        for &n in self.numbers.iter().step_by(7) {
            let reply = router.ask(&format!("IDEM op:{n} BEGIN f other 1000"));
            assert!(reply.contains(&result(n)), "op:{n}: {reply}");
        }
        cost
    }
}

fn add_a_shard(owners: usize, operations: u32) -> Cost {
    let shards = start(owners, owners + 1);
    Source::fill(&shards, 0..operations).cost_of(|| shards.rebalance(&[]))
}

fn one_shard_becomes_two(operations: u32) {
    assert_budget(
        || add_a_shard(1, operations),
        |cost| cost.read <= 2.5 && cost.logged < 0.6 && cost.remaining < 0.55,
    );
}

#[test]
#[ignore = "slow"]
fn a_split_reads_a_small_shard_twice() {
    one_shard_becomes_two(2000);
}

#[test]
#[ignore = "slow"]
fn a_split_reads_a_larger_shard_twice() {
    one_shard_becomes_two(10_000);
}

#[test]
#[ignore = "slow"]
fn the_compaction_follows_the_last_move() {
    let six_moves = || {
        let shards = start(1, 2);
        Source::fill(&shards, 0..2000).cost_of(|| {
            for first in (0..12_288).step_by(2048) {
                shards.move_slots(0, 1, &format!("{first}-{}", first + 2047));
            }
        })
    };
    // An earlier compaction would also log results that leave later.
    assert_budget(six_moves, |cost| cost.logged < 0.33);
}

#[test]
#[ignore = "slow"]
fn a_sixth_shard_frees_disk_space() {
    // A slow run reads more of other files. The results must be large enough for that not to count.
    assert_budget(
        || add_a_shard(5, 30_000),
        |cost| cost.read <= 2.5 && cost.remaining < 0.87,
    );
}

#[test]
#[ignore = "slow"]
fn failed_moves_shrink_until_only_the_part_with_a_damaged_result_stays() {
    let shards = start(1, 2);
    // A source gives its highest slots first.
    let moves_last = |n: &u32| (8192..9216).contains(&slot(format!("op:{n}").as_bytes()));
    let number = (0..1000).find(moves_last).unwrap();
    files::flip(&Source::fill(&shards, number..number + 1).file, 500);

    let output = shards.idemctl("shards rebalance @0");
    assert!(
        output.stderr.contains("the source keeps these slots"),
        "{}",
        output.stderr
    );
    assert_eq!(shards[1].record().owned.to_string(), "9216-16383");
    let reply = shards[0]
        .primary()
        .ask(&format!("IDEM op:{number} BEGIN f other 1000"));
    assert!(reply.starts_with("-IOERR"), "{reply}");
}
