//! The rules for a primary and its replica, in virtual time. `IDEM_SEED` sets the first seed.

use idem_testsuite::env::quick_or_long;
use idem_testsuite::rng;
use idem_testsuite::sim::{PairCoverage, simulate_pair};

/// A failure runs its seed again, and shows the trace.
fn simulate(sync_replicas: usize) -> PairCoverage {
    let mut coverage = PairCoverage::default();
    for seed in (0..quick_or_long(30, 1000)).map(|offset| rng::seed(0).wrapping_add(offset)) {
        if let Err(violation) = simulate_pair(seed, sync_replicas, &mut coverage, None) {
            let _ = simulate_pair(
                seed,
                sync_replicas,
                &mut coverage,
                Some(&mut |line| println!("{line}")),
            );
            panic!("IDEM_SEED={seed}: {violation}");
        }
    }
    println!("{coverage:?}");
    let events = [
        coverage.replicas_ahead,
        coverage.mistaken_promotions,
        coverage.refused_logs,
    ];
    assert!(events.iter().all(|count| *count > 0), "{coverage:?}");
    coverage
}

#[test]
fn a_synchronous_pair_grants_no_key_twice() {
    simulate(1);
}

/// The second grants also show that the faults can break the promise of the other test.
#[test]
fn an_asynchronous_replica_gives_up_no_record() {
    assert!(simulate(0).second_grants > 0);
}
