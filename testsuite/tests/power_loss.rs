//! Power loss on a real file system, which discards unsynced data.
//!
//! Method: the server runs on an ext4 image that the test shuts down and mounts again. `always` must keep every write
//! that a client observed. `everysec` may lose the last second. It must lose some writes, which proves
//! that the method works.

use std::time::Duration;

use idem_testsuite::kill_loop::{Testbed, cycles, run};
use idem_testsuite::ledger::Ledger;
use idem_testsuite::process::loopfs::LossyDisk;
use idem_testsuite::process::{Idemd, IdemdOptions, Policy};
use idem_testsuite::testdir::TestDir;

const DISK_BYTES: u64 = 64 << 20;

#[test]
#[ignore = "needs root"]
fn with_always_a_power_loss_keeps_every_observed_write() {
    let dir = TestDir::new("power", 21);
    let disk = LossyDisk::new(dir.path(), DISK_BYTES).unwrap();
    let options = IdemdOptions::default().policy(Policy::Always).small_files();
    if let Err(violation) = run(&Testbed::lossy(&disk, options), dir.seed(), cycles(6)) {
        panic!("{violation}");
    }
}

/// Cuts the power `pause` after the last acknowledgement, and returns the violations.
fn after_power_loss(policy: Policy, pause: Duration) -> Vec<String> {
    let dir = TestDir::new("power-ledger", 1);
    let disk = LossyDisk::new(dir.path(), DISK_BYTES).unwrap();
    let data = disk.path().join("data");
    let options = IdemdOptions::default()
        .policy(policy)
        .small_files()
        .through(disk.enter());
    let server = Idemd::start(&data, &options);
    let mut ledger = Ledger::default();
    ledger
        .steps(&mut server.client(), 100, 50)
        .expect("the writes succeed");
    std::thread::sleep(pause);
    disk.cut_power();
    server.sigkill();
    disk.restore_power();
    let server = Idemd::start(&data, &options);
    let violations = ledger.violations(&mut server.client());
    server.stop();
    violations
}

#[test]
#[ignore = "needs root"]
fn with_everysec_a_power_loss_keeps_writes_older_than_a_second() {
    let violations = after_power_loss(Policy::Everysec, Duration::from_millis(1000));
    assert!(violations.is_empty(), "{violations:?}");
}

#[test]
#[ignore = "needs root"]
fn with_always_an_immediate_power_loss_keeps_acknowledged_writes() {
    let violations = after_power_loss(Policy::Always, Duration::ZERO);
    assert!(violations.is_empty(), "{violations:?}");
}

/// Proves that the test disk really loses unsynced data. A sync can fall just before the cut, so the test tries again.
#[test]
#[ignore = "needs root"]
fn with_everysec_an_immediate_power_loss_loses_writes() {
    let mut outcomes = (0..10).map(|_| after_power_loss(Policy::Everysec, Duration::ZERO));
    assert!(
        outcomes.any(|violations| !violations.is_empty()),
        "the disk kept unsynced writes"
    );
}
