//! Kills the server repeatedly under load.
//!
//! `IDEM_KILL_CYCLES` sets the number of cycles (the release gate runs 100). `IDEM_SEED` sets the seed.

use idem_testsuite::kill_loop::{Testbed, cycles, run};
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::testdir::TestDir;

#[test]
fn a_kill_loses_no_observed_write() {
    let dir = TestDir::new("kill", 11);
    let options = IdemdOptions::default().small_files();
    let outcome = run(&Testbed::new(&dir.data(), options), dir.seed(), cycles(10));
    let summary = outcome.unwrap_or_else(|violation| panic!("{violation}"));
    println!("{summary}");
    assert!(
        summary
            .ledger
            .calls
            .iter()
            .any(|call| call.word(0) == Some("abandoned"))
    );
}
