//! `walctl archive`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::model::random_log;
use crate::support::*;

const ARCHIVE: &str = "archive data --into store";

/// Checks that the store verifies without findings and has the same records and state as `data`.
#[track_caller]
fn check_store(sandbox: &Sandbox) {
    assert_eq!(sandbox.column("verify store", 0, "letter"), ["B"]);
    sandbox.run("diff data store --exact", 0);
    assert_eq!(sandbox.json("replay store", 0), sandbox.json("replay data", 0));
}

#[test]
fn each_run_brings_the_store_up_to_date() {
    for seed in 0..3 {
        let sandbox = Sandbox::new("new-empty");
        for groups in [0, 1, 10, 11, 50] {
            sandbox.install("data", &random_log(seed, groups));
            sandbox.run(ARCHIVE, 0);
            check_store(&sandbox);
            let before = image(&sandbox.path("store"));
            assert_eq!(sandbox.json(ARCHIVE, 0)["bytes_copied"], 0);
            assert!(image(&sandbox.path("store")) == before);
        }
    }
}

#[test]
fn only_a_new_store_gets_the_mode_of_its_source() {
    let sandbox = Sandbox::new("clean");
    for mode in [0o710, 0o755] {
        fs::set_permissions(sandbox.path("data"), fs::Permissions::from_mode(mode)).unwrap();
        sandbox.run(ARCHIVE, 0);
        let store = fs::metadata(sandbox.path("store")).unwrap();
        assert_eq!(store.permissions().mode() & 0o777, 0o710);
    }
}

/// Waiting for a full segment would leave the archive of a new or slow server hours behind.
#[test]
fn the_synced_part_of_a_live_first_segment_is_archived() {
    let mut log = TestLog::new(0);
    let synced = log.group(&[(1, 0, string(b"synced", b"1"))]);
    log.write(&[(2, 0, string(b"unsynced", b"2"))]);
    let sandbox = Sandbox::copy_of(&log);
    let _server = sandbox.lock("data");
    assert_eq!(sandbox.json(ARCHIVE, 0)["end_lsn"], synced.get());
    assert_eq!(sandbox.column("verify store", 0, "end_lsn"), [synced.get()]);
    assert_eq!(sandbox.json("restore store --into new", 0)["keys"], 1);
}

#[test]
fn damage_is_never_archived() {
    for (name, exit, end) in [
        ("torn", 0, 8576),
        ("unproven", 0, 8576),
        ("uninitialized-segment", 0, 8576),
        ("rot-in-a-snapshot", 0, 16321),
        ("begins-above-zero", 0, 16321),
        ("rot-in-the-middle", 4, 147),
        ("rot-at-the-end", 4, 8492),
        ("missing-segment", 5, 3148),
    ] {
        let sandbox = Sandbox::new(name);
        assert_eq!(sandbox.json(ARCHIVE, exit)["end_lsn"], end, "{name}");
        assert_eq!(
            sandbox.column("verify store --deep", 0, "end_lsn"),
            [end],
            "{name}"
        );
    }
    Sandbox::new("new-empty").expect(ARCHIVE, 1, "contains no log");
}

#[test]
fn a_store_accepts_only_a_continuation_of_its_log() {
    let sandbox = Sandbox::new("clean");
    sandbox.run(ARCHIVE, 0);
    sandbox.run("restore data --into cluster", 0);
    sandbox.run("restore data --into node --same-cluster", 0);
    fixtures::copy("two-snapshots", &sandbox.path("diverged"));
    fixtures::copy("shorter-copy", &sandbox.path("shorter"));
    let before = fixtures::read(&sandbox.path("store"));
    for (source, exit) in [("cluster", 6), ("node", 6), ("diverged", 7), ("shorter", 7)] {
        sandbox.expect(
            &format!("archive {source} --into store"),
            exit,
            "use a new directory",
        );
    }
    sandbox.expect("archive store --into data", 1, "a server's data directory");
    let _other_run = sandbox.lock("store");
    sandbox.run(ARCHIVE, 1);
    assert!(fixtures::read(&sandbox.path("store")) == before);
}

#[test]
fn the_check_passes_only_for_a_complete_and_current_store() {
    const CHECK: &str = "verify store --max-age 5m";
    let sandbox = Sandbox::new("two-snapshots");
    fs::create_dir(sandbox.path("store")).unwrap();
    sandbox.expect(CHECK, 10, "is not a backup");
    sandbox.expect("verify data --max-age 5m", 10, "is not a backup");
    // A stopped source is as old as its newest record.
    sandbox.run(ARCHIVE, 0);
    sandbox.expect(CHECK, 10, "is stale");

    let _server = sandbox.lock("data");
    sandbox.run("restore data --into other", 0);
    for (source, exit) in [("other", 6), ("unmounted", 1)] {
        sandbox.run(ARCHIVE, 0);
        sandbox.run(CHECK, 0);
        sandbox.run(&format!("archive {source} --into store"), exit);
        sandbox.expect(CHECK, 10, "its last run has failed");
    }
    sandbox.run(ARCHIVE, 0);
    sandbox.remove(&sandbox.list("store/wal")[1]);
    sandbox.run("verify store", 0);
    sandbox.expect(CHECK, 10, "lacks a part of its log");
}

#[test]
fn links_from_the_store_into_the_source_are_refused() {
    let sandbox = Sandbox::new("killed");
    fs::create_dir(sandbox.path("store")).unwrap();
    fs::hard_link(sandbox.path("data/control"), sandbox.path("store/control")).unwrap();
    sandbox.expect(ARCHIVE, 1, "is a link");
    std::os::unix::fs::symlink(sandbox.path("data/wal"), sandbox.path("store/wal")).unwrap();
    sandbox.expect(ARCHIVE, 1, "inside the data directory");
}

#[test]
fn log_removed_before_it_was_archived_is_reported_and_archiving_continues() {
    let sandbox = Sandbox::new("begins-above-zero");
    let mut early = fixtures::files("two-snapshots");
    early.retain(|name, _| name == "wal/00000000000000000000.wal");
    fixtures::write(&early, &sandbox.path("store"));
    sandbox.expect(ARCHIVE, 5, "lsn 2857 to 8273");
    sandbox.run(ARCHIVE, 0);
    assert_eq!(sandbox.json("replay store", 0), sandbox.json("replay data", 0));
    sandbox.run("replay store --to-lsn 2857", 0);
    sandbox.run("replay store --to-lsn 5565", 5);
}

#[test]
fn verify_finds_damaged_and_missing_files_in_a_store() {
    for index in 0..4 {
        let sandbox = Sandbox::new("clean");
        sandbox.run(ARCHIVE, 0);
        let file = sandbox.list("store/wal").into_iter().nth(index);
        match &file {
            Some(segment) => sandbox.edit(segment, |bytes| bytes[4150] ^= 1),
            None => sandbox.edit("store/control", |bytes| {
                bytes.chunks_mut(64 << 10).for_each(|copy| copy[30] ^= 1)
            }),
        }
        sandbox.run("verify store", if file.is_some() { 4 } else { 5 });
        sandbox.remove(file.as_deref().unwrap_or("store/control"));
        sandbox.run("verify store", 5);
    }
}

#[test]
fn the_next_run_finishes_after_a_fault_at_any_sync_or_write() {
    if !has_strace() {
        return skip("strace is not available");
    }
    let sandbox = Sandbox::new("begins-above-zero");
    sandbox.run(ARCHIVE, 0);
    check_store(&sandbox);
    let expected = fixtures::read(&sandbox.path("store"));
    for (syscall, fault) in FAULTS {
        for nth in 1.. {
            sandbox.remove("store");
            if sandbox
                .run_with_fault(ARCHIVE, syscall, fault, nth)
                .status
                .success()
            {
                assert!(nth > 1, "{syscall} {fault} was not injected");
                break;
            }
            if !sandbox.path("store/control").exists() {
                sandbox.run(ARCHIVE, 0);
            }
            assert!(
                fixtures::read(&sandbox.path("store")) == expected,
                "{syscall} {fault} {nth}"
            );
        }
    }
}

#[test]
fn a_misnamed_segment_before_the_snapshots_stops_the_archive() {
    let sandbox = Sandbox::new("two-snapshots");
    let segments = sandbox.list("data/wal");
    fs::copy(sandbox.path(&segments[5]), sandbox.path(&segments[0])).unwrap();
    sandbox.expect(ARCHIVE, 5, "name does not match");
}
