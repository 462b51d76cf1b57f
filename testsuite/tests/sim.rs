//! Simulated clusters keep all invariants with all rules, and break one without any single rule.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::Command;

use clap::ValueEnum;
use idem_testsuite::env::quick_or_long;
use idem_testsuite::rng;
use idem_testsuite::sim::{Coverage, Delays, Rule, Run};

/// The search after a known seed that no longer fails. Some violations need hundreds of seeds.
const SEARCH_SEEDS: u64 = 3000;

/// Runs the intact product. A failure prints its seed.
fn run_seeds(seeds: impl IntoIterator<Item = u64>, has_shards: bool) -> Coverage {
    let mut coverage = Coverage::default();
    for seed in seeds {
        let run = Run {
            seed,
            without: None,
            has_shards,
        };
        if let Err(violation) = run.simulate(&mut coverage, None) {
            panic!(
                "seed {seed}: {violation}
repeat with: {run}"
            );
        }
    }
    println!("{coverage:?}");
    coverage
}

fn seeds_from(first: u64, count: u64) -> impl Iterator<Item = u64> {
    (0..count).map(move |offset| first.wrapping_add(offset))
}

/// The first digits of the commit's hash. Without git, the number comes from the version.
fn seed_of_commit() -> u64 {
    let mut git = Command::new("git");
    git.args(["rev-parse", "HEAD"])
        .current_dir(env!("CARGO_MANIFEST_DIR"));
    let hash = git
        .output()
        .ok()
        .and_then(|output| String::from_utf8(output.stdout).ok());
    hash.and_then(|hash| u64::from_str_radix(hash.get(..12)?, 16).ok())
        .unwrap_or_else(|| crc32fast::hash(env!("CARGO_PKG_VERSION").as_bytes()).into())
}

/// Each commit explores other histories. Only the fixed seeds check the coverage, which varies by chance.
#[test]
fn no_seed_of_this_commit_breaks_an_invariant() {
    let first = rng::seed(seed_of_commit());
    println!("the first seed is {first}");
    run_seeds(seeds_from(first, quick_or_long(20, 2000)), false);
    run_seeds(seeds_from(first, quick_or_long(6, 400)), true);
}

/// These seeds reach the states in which a rule matters, and most other seeds do not.
#[test]
fn the_intact_product_passes_every_seed_of_a_known_failure() {
    for has_shards in [false, true] {
        let rules = Rule::value_variants()
            .iter()
            .filter(|rule| rule.needs_shards() == has_shards);
        run_seeds(
            BTreeSet::from_iter(rules.map(|rule| known_failure(*rule).0)),
            has_shards,
        );
    }
}

#[test]
fn no_seed_breaks_an_invariant_of_two_shards() {
    let seeds = quick_or_long(30, 2000);
    let coverage = run_seeds(seeds_from(rng::seed(0), seeds), true);
    assert!(coverage.moves > seeds && coverage.cancelled_moves > seeds && coverage.paused_requests > seeds);
    assert!(coverage.inherited_moves > seeds / 20);
    assert!(coverage.tokens.min(coverage.extensions).min(coverage.abandoned) > seeds);
}

#[test]
fn no_seed_breaks_an_invariant() {
    let seeds = quick_or_long(80, 10_000);
    let coverage = run_seeds(seeds_from(rng::seed(0), seeds), false);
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
    assert!(coverage.tokens.min(coverage.extensions).min(coverage.abandoned) > seeds);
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
            run_seeds([seed], rule.needs_shards());
            // The line bypasses the output capture, because the test passes.
            let _ = writeln!(
                std::io::stderr(),
                "to save time, set the known seed of {rule:?} to {seed}"
            );
        }
    }
}
