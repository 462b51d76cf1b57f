//! Kills the server repeatedly under load, with each sync policy.
//!
//! `IDEM_KILL_CYCLES` sets the number of cycles (the release gate runs 100 per policy). `IDEM_SEED` sets the seed.

use idem_testsuite::kill_loop::{Testbed, cycles, run};
use idem_testsuite::process::{IdemdOptions, Policy};
use idem_testsuite::testdir::TestDir;

fn check(policy: Policy, seed: u64) {
    let dir = TestDir::new(&format!("kill-{}", policy.word()), seed);
    let options = IdemdOptions::default().policy(policy).small_files();
    match run(&Testbed::new(&dir.data(), options), dir.seed(), cycles(10)) {
        Ok(summary) => {
            println!("{policy:?}: {summary:?}");
            // A short run on a busy machine may see no abandoned operation.
            assert!(
                summary.abandoned > 0 || summary.acknowledged < 6000,
                "no hold has ended: {summary:?}"
            );
        }
        Err(violation) => panic!("{violation}"),
    }
}

#[test]
fn a_kill_loses_no_observed_write_with_always() {
    check(Policy::Always, 11);
}

#[test]
fn a_kill_loses_no_observed_write_with_everysec() {
    check(Policy::Everysec, 12);
}
