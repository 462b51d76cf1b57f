//! Kills the server repeatedly under load, with each sync policy.
//!
//! `IDEM_KILL_CYCLES` sets the number of cycles (the release gate runs 100 per policy). `IDEM_SEED` sets the seed.

use idem_testsuite::kill_loop::{Testbed, cycles, run};
use idem_testsuite::process::{IdemdOptions, Policy};
use idem_testsuite::testdir::TestDir;

fn check(policy: Policy, seed: u64) {
    let dir = TestDir::new(&format!("kill-{}", policy.word()), seed);
    let options = IdemdOptions::default().policy(policy).small_files();
    let outcome = run(&Testbed::new(&dir.data(), options), dir.seed(), cycles(10));
    let summary = outcome.unwrap_or_else(|violation| panic!("{violation}"));
    println!("{}: {summary}", policy.word());
    assert!(
        summary
            .ledger
            .calls
            .iter()
            .any(|call| call.word(0) == Some("abandoned"))
    );
}

#[test]
fn a_kill_loses_no_observed_write_with_always() {
    check(Policy::Always, 11);
}

#[test]
fn a_kill_loses_no_observed_write_with_everysec() {
    check(Policy::Everysec, 12);
}
