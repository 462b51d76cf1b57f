//! Archives stay readable. The removed command `walctl archive` has made the golden one from `two-snapshots`.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::support::*;

fn with_archive() -> Sandbox {
    let logs = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/logs");
    let sandbox = Sandbox::new("two-snapshots");
    fixtures::write(&fixtures::read(&logs.join("archive")), &sandbox.path("store"));
    sandbox
}

#[test]
fn an_archive_is_verified_and_restored() {
    let sandbox = with_archive();
    assert_eq!(sandbox.json("verify store --deep", 0)["deep"]["findings"], 0);
    sandbox.run("diff data store --exact", 0);
    sandbox.run("restore store --into new", 0);
    assert_eq!(
        sandbox.json("replay new", 0)["digest"],
        sandbox.json("replay data", 0)["digest"]
    );
}

#[test]
fn the_check_passes_only_for_a_complete_and_current_store() {
    const CHECK: &str = "verify store --max-age 5m";
    let sandbox = with_archive();
    fs::create_dir(sandbox.path("empty")).unwrap();
    sandbox.expect("verify empty --max-age 5m", 10, "is not a backup");
    sandbox.expect("verify data --max-age 5m", 10, "is not a backup");

    let marker = File::open(sandbox.path("store/backup.txt")).unwrap();
    marker
        .set_modified(SystemTime::now() - Duration::from_secs(600))
        .unwrap();
    sandbox.expect(CHECK, 10, "is stale");
    marker.set_modified(UNIX_EPOCH).unwrap();
    sandbox.expect(CHECK, 10, "its last run has failed");
    marker.set_modified(SystemTime::now()).unwrap();
    sandbox.run(CHECK, 0);
    sandbox.remove(&sandbox.list("store/wal")[1]);
    sandbox.run("verify store", 0);
    sandbox.expect(CHECK, 10, "lacks a part of its log");
}

#[test]
fn an_archive_with_a_gap_is_readable_on_both_sides() {
    let sandbox = with_archive();
    for segment in &sandbox.list("store/wal")[1..3] {
        sandbox.remove(segment);
    }
    assert_eq!(sandbox.json("replay store", 0), sandbox.json("replay data", 0));
    sandbox.run("replay store --to-lsn 2857", 0);
    sandbox.run("replay store --to-lsn 5565", 5);
}
