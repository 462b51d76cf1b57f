//! Simulated operations have one effect and end, although records are lost. Each safeguard is necessary for that.

use idem_testsuite::env::quick_or_long;
use idem_testsuite::rng;
use idem_testsuite::sim::forgetting::{Reached, Safeguard, simulate};

#[test]
fn no_seed_repeats_an_operation_or_leaves_one_unfinished() {
    let (first, seeds) = (rng::seed(0), quick_or_long(300, 1000));
    let mut reached = Reached::default();
    for seed in first..first + seeds {
        if let Err(violation) = simulate(seed, None, &mut reached) {
            panic!("{violation}\nrepeat with IDEM_SEED={seed}");
        }
    }
    let counts = [
        reached.doubts,
        reached.lifted_doubts,
        reached.grants_after_move,
        reached.losses,
    ];
    assert!(counts.iter().all(|count| *count > seeds), "{reached:?}");
    let merges = [
        reached.merged_results,
        reached.merged_pending,
        reached.merges_across_clocks,
        reached.superseded,
    ];
    assert!(merges.iter().all(|count| *count > seeds / 4), "{reached:?}");
}

#[test]
fn each_missing_safeguard_breaks_its_check() {
    for safeguard in Safeguard::ALL {
        let check = match safeguard {
            Safeguard::KeepPending | Safeguard::KeepOwnAttempt => "kept_stays",
            Safeguard::KeepResult => "result_stays",
            Safeguard::SkipKnownRecord => "repeat_writes_nothing",
            Safeguard::Supersede | Safeguard::ConvertMergedDeadline => "merged_replays",
            Safeguard::ConvertMergedCreation => "never_younger",
            Safeguard::ConvertMergedBegin => "one_effect",
            Safeguard::Release | Safeguard::LiftDoubt => "operations_end",
            Safeguard::RenameForgottenOwner | Safeguard::HoldForgotten => "one_effect",
            Safeguard::DropUnusedHorizon => "no_needless_doubt",
            Safeguard::DoubtOldOperations
            | Safeguard::DistrustOldRelease
            | Safeguard::HorizonAfterLoss
            | Safeguard::HorizonAfterFlush
            | Safeguard::HorizonAfterDelete
            | Safeguard::MoveHorizon
            | Safeguard::ConvertHorizon => "grant_follows_abort",
        };
        // A worker rarely outlasts both a loss and its resolver. This seed was the first such history.
        let first = if safeguard == Safeguard::HoldForgotten {
            1031
        } else {
            0
        };
        let seed = (first..first + 5000).find(|seed| {
            let outcome = simulate(*seed, Some(safeguard), &mut Reached::default());
            outcome.is_err_and(|violation| violation.invariant == check)
        });
        println!("{safeguard:?} breaks {check} in the seed {seed:?}");
        assert!(seed.is_some(), "no seed needs {safeguard:?}");
    }
}
