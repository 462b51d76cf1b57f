//! The rules for a primary and its replica, in virtual time. `IDEM_SEED` sets the first seed.

use clap::ValueEnum;
use idem_testsuite::env::quick_or_long;
use idem_testsuite::rng;
use idem_testsuite::sim::{PairCoverage, PairRule, simulate_pair};

/// A failure runs its seed again, and shows the trace.
fn simulate(sync_replicas: Option<u8>) -> PairCoverage {
    let mut coverage = PairCoverage::default();
    for seed in (0..quick_or_long(30, 1000)).map(|offset| rng::seed(0).wrapping_add(offset)) {
        if let Err(violation) = simulate_pair(seed, sync_replicas, None, &mut coverage, None) {
            let _ = simulate_pair(
                seed,
                sync_replicas,
                None,
                &mut coverage,
                Some(&mut |line| println!("{line}")),
            );
            panic!("IDEM_SEED={seed}: {violation}");
        }
    }
    println!("{coverage:?}");
    let events = [
        coverage.replicas_ahead,
        coverage.old_primaries_ahead,
        coverage.reverts,
        coverage.mistaken_promotions,
        coverage.refused_logs,
        coverage.direct_sends,
        coverage.returns_to_disk,
    ];
    assert!(events.iter().all(|count| *count > 0), "{coverage:?}");
    coverage
}

#[test]
fn a_default_pair_grants_no_key_twice() {
    let coverage = simulate(None);
    let crashes = coverage.crashes_in_joining.into_iter().flatten();
    let mut events = crashes.chain([coverage.lone_replies, coverage.retirements]);
    assert!(events.all(|count| count > 0), "{coverage:?}");
}

#[test]
fn a_pair_with_a_configured_number_grants_no_key_twice() {
    simulate(Some(1));
}

/// The second grants also show that the faults can break the promise of the other test.
#[test]
fn an_asynchronous_replica_gives_up_no_record() {
    assert!(simulate(Some(0)).second_grants > 0);
}

/// The search begins at a seed that has failed before. It continues, because any change of the server can change that run.
#[test]
fn the_pair_fails_without_each_rule() {
    const GIVEN_UP: &str = "the replica has given up records";
    for &rule in PairRule::value_variants() {
        let (sync_replicas, first_seed, expected) = match rule {
            PairRule::KeepOnReplicaOf => (1, 0, GIVEN_UP),
            PairRule::CompareHistories => (1, 0, GIVEN_UP),
            // A reverted primary passes the replica's end only if it serves alone.
            PairRule::CompareLastRecord => (0, 44, GIVEN_UP),
            PairRule::StayAhead => (0, 4, GIVEN_UP),
            PairRule::StoreAhead => (0, 15, GIVEN_UP),
            PairRule::KeepPromotedLog => (1, 4, "has lost revealed records"),
        };
        let run = |seed, without| {
            simulate_pair(
                seed,
                Some(sync_replicas),
                without,
                &mut PairCoverage::default(),
                None,
            )
        };
        let fails = |seed: &u64| run(*seed, Some(rule)).is_err_and(|violation| violation.contains(expected));
        let seed = (first_seed..first_seed + 2000).find(fails);
        let seed = seed.unwrap_or_else(|| panic!("no run needs {rule:?}"));
        println!("{rule:?} fails with the seed {seed}");
        assert_eq!(run(seed, None), Ok(()), "{rule:?}");
    }
}
