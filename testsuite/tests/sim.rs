//! Simulated clusters keep all invariants with all rules, and break one without any single rule.

use std::io::Write;

use clap::ValueEnum;
use idem_testsuite::cluster::is_long;
use idem_testsuite::rng;
use idem_testsuite::sim::{Coverage, Delays, Rule, Run};

/// The search after a known seed that no longer fails. Some violations need hundreds of seeds.
const SEARCH_SEEDS: u64 = 3000;

fn run_seeds(seeds: u64, has_shards: bool) -> Coverage {
    let (first, mut coverage) = (rng::seed(0), Coverage::default());
    for offset in 0..seeds {
        let run = Run {
            seed: first.wrapping_add(offset),
            without: None,
            has_shards,
        };
        if let Err(violation) = run.simulate(&mut coverage, None) {
            panic!("{violation}\nrepeat with: {run}");
        }
    }
    println!("{coverage:?}");
    coverage
}

#[test]
fn no_seed_breaks_an_invariant_of_two_shards() {
    let seeds = if is_long() { 2000 } else { 30 };
    let coverage = run_seeds(seeds, true);
    assert!(coverage.moves > seeds && coverage.cancelled_moves > seeds && coverage.paused_requests > seeds);
    assert!(coverage.inherited_moves > seeds / 20);
}

#[test]
fn no_seed_breaks_an_invariant() {
    let seeds = if is_long() { 10_000 } else { 80 };
    let coverage = run_seeds(seeds, false);
    let rare = [
        coverage.deposed_requests,
        coverage.truncations,
        coverage.copies,
        coverage.wipes,
        coverage.old_copies,
        coverage.remounts,
        coverage.recopies,
        coverage.copies_with_results,
        coverage.snapshot_starts,
        coverage.result_reads,
        coverage.removed_segments,
        coverage.removed_result_files,
    ];
    assert!(coverage.replies > 100 * seeds && coverage.epochs > 2 * seeds);
    assert!(rare.iter().all(|count| *count > seeds / 20));
    assert!(coverage.forced_failovers <= seeds / 10);
}

#[test]
fn replies_and_reconnects_wait_for_no_heartbeat_and_no_back_off() {
    for seed in 0..4 {
        let delays = Delays::measure(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        println!("seed {seed}: {delays:?}");
        // Heartbeats come every 100 ms.
        assert!(delays.reply_ms <= 35, "seed {seed}");
        assert!(
            delays.reconnect_ms <= 200 && delays.resume_ms <= 200,
            "seed {seed}"
        );
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let trace = |seed| {
        let mut lines = Vec::new();
        let run = Run {
            seed,
            without: None,
            has_shards: seed == 3,
        };
        let result = run.simulate(
            &mut Coverage::default(),
            Some(&mut |line| lines.push(line.to_owned())),
        );
        (lines, result)
    };
    let traces = [0, 1, 2, 3].map(trace);
    assert!(traces == [0, 1, 2, 3].map(trace));
    assert!(traces[0] != traces[1]);
}

/// A seed that is known to fail without `rule`, and the invariant that it breaks.
fn known_failure(rule: Rule) -> (u64, &'static str) {
    const LOSS: &str = "acked_is_durable";
    match rule {
        Rule::AckAfterSync => (0, LOSS),
        Rule::Fence => (1485, LOSS),
        Rule::StoreEpoch => (6061, "epochs_never_fork_silently"),
        Rule::FreshEpoch => (37, LOSS),
        Rule::WaitUntilRemoved => (1, LOSS),
        Rule::WaitBeforeAdded => (59, LOSS),
        Rule::JoinWithEpochStart => (5, LOSS),
        Rule::CompareVersions => (60, LOSS),
        Rule::RememberAddition => (60, LOSS),
        Rule::PromoteMembers => (25, LOSS),
        Rule::KeepMembers => (3, "liveness"),
        Rule::KeepMinimum => (96, "liveness"),
        Rule::ReplyWithMinimum => (208, LOSS),
        Rule::NewId => (3, LOSS),
        Rule::KeepLog => (5, LOSS),
        Rule::ConfirmReads => (111, "no_stale_read"),
        Rule::CompareFailovers => (1075, LOSS),
        Rule::DiscardOldCopy => (132, LOSS),
        Rule::PauseSlots => (0, "at_most_one_acquired"),
        Rule::ShiftDeadlines => (1, "at_most_one_acquired"),
    }
}

#[test]
fn each_rule_is_necessary() {
    for &rule in Rule::value_variants() {
        let (known, invariant) = known_failure(rule);
        let fails = |&seed: &u64| {
            let run = Run {
                seed,
                without: Some(rule),
                has_shards: rule.needs_shards(),
            };
            run.simulate(&mut Coverage::default(), None)
                .is_err_and(|found| found.invariant == invariant)
        };
        let Some(seed) = (known..known + SEARCH_SEEDS).find(fails) else {
            panic!("no seed breaks {invariant} without {rule}");
        };
        if seed != known {
            // The line bypasses the output capture, because the test passes.
            let _ = writeln!(
                std::io::stderr(),
                "to save time, set the known seed of {rule:?} to {seed}"
            );
        }
    }
}
