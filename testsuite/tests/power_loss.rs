//! Power loss on a real file system, which discards unsynced data.
//!
//! Method: the server runs on an ext4 image that the test shuts down and mounts again. The server must keep every write
//! that a client observed. Without its syncs it must lose some, which proves that the method works.

use idem_testsuite::kill_loop::{Testbed, cycles, run};
use idem_testsuite::ledger::Ledger;
use idem_testsuite::process::loopfs::LossyDisk;
use idem_testsuite::process::{Idemd, IdemdOptions, Strace};
use idem_testsuite::testdir::TestDir;

const DISK_BYTES: u64 = 64 << 20;

#[test]
#[ignore = "needs root"]
fn a_power_loss_keeps_every_observed_write() {
    let dir = TestDir::new("power", 21);
    let disk = LossyDisk::new(dir.path(), DISK_BYTES).unwrap();
    let options = IdemdOptions::default().small_files();
    if let Err(violation) = run(&Testbed::lossy(&disk, options), dir.seed(), cycles(6)) {
        panic!("{violation}");
    }
}

/// Cuts the power right after the last acknowledgement, and returns the violations.
fn after_power_loss(skips_syncs: bool) -> Vec<String> {
    let dir = TestDir::new("power-ledger", 1);
    let disk = LossyDisk::new(dir.path(), DISK_BYTES).unwrap();
    let data = disk.path().join("data");
    let options = IdemdOptions::default().small_files().through(disk.enter());
    let server = Idemd::start(&data, &options);
    let trace = dir.path().join("trace");
    let strace = skips_syncs.then(|| Strace::attach(server.pid(), &trace, &["fdatasync:retval=0"]));
    let mut ledger = Ledger::default();
    ledger
        .steps(&mut server.client(), 100, 50)
        .expect("the writes succeed");
    disk.cut_power();
    server.sigkill();
    drop(strace);
    disk.restore_power();
    let server = Idemd::start(&data, &options);
    let violations = ledger.violations(&mut server.client());
    server.stop();
    violations
}

#[test]
#[ignore = "needs root"]
fn an_immediate_power_loss_keeps_acknowledged_writes() {
    let violations = after_power_loss(false);
    assert!(violations.is_empty(), "{violations:?}");
}

/// Proves that the test disk really loses unsynced data. The kernel can write it back just before the cut, so the test tries again.
#[test]
#[ignore = "needs root and strace"]
fn without_syncs_an_immediate_power_loss_loses_writes() {
    let mut outcomes = (0..10).map(|_| after_power_loss(true));
    assert!(
        outcomes.any(|violations| !violations.is_empty()),
        "the disk kept unsynced writes"
    );
}
