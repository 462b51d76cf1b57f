//! Simulated operations have one effect and end, although records are lost. Each safeguard is necessary for that.

use idem_testsuite::env::quick_or_long;
use idem_testsuite::rng;
use idem_testsuite::sim::forgetting::{Callers, Reached, Safeguard, simulate};

/// Runs `seeds` histories with all safeguards.
fn run(callers: Callers, seeds: u64) -> Reached {
    let (first, mut reached) = (rng::seed(0), Reached::default());
    for seed in first..first + seeds {
        if let Err(violation) = simulate(seed, callers, None, &mut reached) {
            panic!("{violation}\nrepeat with IDEM_SEED={seed}");
        }
    }
    println!("{reached:?}");
    reached
}

#[test]
fn no_seed_repeats_an_operation_or_leaves_one_unfinished() {
    let seeds = quick_or_long(300, 1000);
    let reached = run(Callers::Resolving, seeds);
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
fn no_seed_charges_twice_at_a_provider_that_forgets_its_keys() {
    let seeds = quick_or_long(150, 1000);
    let reached = run(Callers::Repeating, seeds);
    let counts = [
        reached.takeovers,
        reached.takeovers_without_age,
        reached.takeovers_after_doubt,
        reached.refused_repeats,
        reached.deduplicated,
    ];
    assert!(counts.iter().all(|count| *count > seeds / 4), "{reached:?}");
}

#[test]
fn each_missing_safeguard_breaks_its_check() {
    for safeguard in Safeguard::ALL {
        let (callers, checks) = checks_of(safeguard);
        for check in checks {
            // These histories are rare, so the search starts at the first seed that had one.
            let first = match (safeguard, *check) {
                (Safeguard::HoldForgotten, _) => 1031,
                (Safeguard::KeepFailedTakeover, "one_effect") => 1270,
                (Safeguard::KeepUnansweredTakeover, "one_effect") => 347,
                _ => 0,
            };
            let seed = (first..first + 5000).find(|seed| {
                let outcome = simulate(*seed, callers, Some(safeguard), &mut Reached::default());
                outcome.is_err_and(|violation| violation.invariant == *check)
            });
            println!("{safeguard:?} breaks {check} in the seed {seed:?}");
            assert!(seed.is_some(), "no seed needs {safeguard:?} for {check}");
        }
    }
}

/// The callers that need `safeguard`, and the checks that fail without it.
fn checks_of(safeguard: Safeguard) -> (Callers, &'static [&'static str]) {
    use Callers::{Repeating, Resolving};
    match safeguard {
        Safeguard::KeepPending | Safeguard::KeepOwnAttempt => (Resolving, &["kept_stays"]),
        Safeguard::KeepResult => (Resolving, &["result_stays"]),
        Safeguard::SkipKnownRecord => (Resolving, &["repeat_writes_nothing"]),
        Safeguard::Supersede | Safeguard::ConvertMergedDeadline => (Resolving, &["merged_replays"]),
        Safeguard::ConvertMergedCreation => (Resolving, &["never_younger"]),
        Safeguard::Release | Safeguard::LiftDoubt => (Resolving, &["operations_end"]),
        Safeguard::ConvertMergedBegin | Safeguard::RenameForgottenOwner | Safeguard::HoldForgotten => {
            (Resolving, &["one_effect"])
        }
        Safeguard::DropUnusedHorizon => (Resolving, &["no_needless_doubt"]),
        Safeguard::DoubtOldOperations
        | Safeguard::DistrustOldRelease
        | Safeguard::HorizonAfterLoss
        | Safeguard::HorizonAfterFlush
        | Safeguard::HorizonAfterDelete
        | Safeguard::MoveHorizon
        | Safeguard::ConvertHorizon => (Resolving, &["grant_follows_abort"]),
        Safeguard::RefuseOldRepeat
        | Safeguard::InheritCreation
        | Safeguard::KeepFailedTakeover
        | Safeguard::KeepUnansweredTakeover => (Repeating, &["old_needs_resolver", "one_effect"]),
        Safeguard::RepeatAfterHold => (Repeating, &["one_at_a_time"]),
        Safeguard::RequireMark | Safeguard::ShipKeyFirst | Safeguard::LeaveMargin => {
            (Repeating, &["one_effect"])
        }
    }
}
