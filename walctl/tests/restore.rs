//! `walctl restore`: the new directory, its identity and owner, and interrupted runs.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use crate::support::model::{Model, random_log, records};
use crate::support::*;

#[test]
#[ignore = "slow"]
fn every_lsn_of_a_random_log_restores_to_the_state_of_the_model() {
    let log = random_log(1, 25);
    let (sandbox, mut model) = (Sandbox::copy_of(&log), Model::default());
    for record in records(log.path()) {
        model.apply(&record.raw());
        let restored = sandbox.json(
            &format!("restore data --into new --to-lsn {} --yes", record.end),
            0,
        );
        assert_eq!(restored["lsn"], record.end.get());
        assert_eq!(restored["time_ms"], record.time.get());
        assert_eq!(restored["keys"], model.live().count());
        assert_eq!(restored["epoch"], sandbox.control("data").newest_epoch.number + 1);
        assert_eq!(sandbox.column("verify new --deep", 0, "letter"), ["A"]);
        assert_eq!(sandbox.json("replay new", 0)["digest"], model.digest());
        sandbox.remove("new");
    }
}

#[test]
fn each_restore_has_new_ids_and_an_epoch_above_the_whole_source() {
    let sandbox = Sandbox::new("every-record");
    let source = sandbox.control("data");
    sandbox.remove("data/control");
    let mut ids = BTreeSet::from([source.node.0, source.cluster.0]);
    let mut nonces = BTreeSet::new();
    for (name, options) in [("a", ""), ("b", ""), ("c", "--same-cluster")] {
        sandbox.run(
            &format!("restore data --into {name} --to-lsn 73 --yes {options}"),
            0,
        );
        let new = sandbox.control(name);
        assert!(ids.insert(new.node.0) && nonces.insert(new.history.last().unwrap().epoch.nonce));
        assert_eq!(ids.insert(new.cluster.0), options.is_empty());
        assert_eq!(new.newest_epoch.number, source.newest_epoch.number + 1);
        assert_eq!(sandbox.column(&format!("dump {name}"), 0, "reason"), ["restore"]);
    }
    assert_eq!(sandbox.control("c").cluster, source.cluster);
    assert_eq!(
        sandbox.json("restore a --into d", 0)["epoch"],
        source.newest_epoch.number + 2
    );
}

#[test]
fn a_loss_needs_yes_and_existing_files_are_never_replaced() {
    let sandbox = Sandbox::new("clean");
    sandbox.expect("restore data --into new --to-lsn 8418", 1, "--yes");
    sandbox.expect(
        "restore data --into new --to-lsn 8418 --dry-run",
        0,
        "keys include: order:4715",
    );
    sandbox.expect("restore data --into missing/new", 1, "parent directory");
    assert_eq!(sandbox.list("."), ["./data"]);
    fs::create_dir(sandbox.path("new")).unwrap();
    sandbox.expect("restore data --into new/", 0, "no records are left behind");
    let before = image(&sandbox.path("new"));
    sandbox.expect("restore data --into new --yes", 1, "not empty");
    assert!(image(&sandbox.path("new")) == before);
}

#[test]
fn no_output_path_can_lead_into_the_source() {
    let sandbox = Sandbox::new("clean");
    fixtures::copy("clean", &sandbox.path("other"));
    fs::rename(sandbox.path("data/wal"), sandbox.path("disk2")).unwrap();
    for (target, link) in [
        ("disk2", "data/wal"),
        ("data", "link"),
        ("data/absent", "dangling"),
    ] {
        symlink(sandbox.path(target), sandbox.path(link)).unwrap();
    }
    let outputs = "data data/new data/a/b link link/new disk2/new dangling dangling/ dangling/new x/../data/new other/new";
    for output in outputs.split(' ') {
        for command in [
            "restore data --into",
            "restore link --into",
            "rebuild-segment data 0 --from data --into",
            "replay data --export",
        ] {
            sandbox.run(&format!("{command} {output}"), 1);
        }
    }
    fixtures::copy("clean", &sandbox.path("new.restore-tmp"));
    sandbox.expect("restore new.restore-tmp --into new", 1, "used by the source");
    symlink(sandbox.path("data"), sandbox.path("linked.restore-tmp")).unwrap();
    sandbox.run("restore data --into linked", 1);
}

#[test]
#[ignore = "needs root"]
fn the_new_directory_has_the_owner_and_mode_of_the_source() {
    let sandbox = Sandbox::new("clean");
    fs::set_permissions(sandbox.path("data"), Permissions::from_mode(0o2710)).unwrap();
    for segment in sandbox.list("data/wal") {
        fs::set_permissions(sandbox.path(&segment), Permissions::from_mode(0o400)).unwrap();
    }
    chown(sandbox.path("data"), Some(1234), Some(5678)).expect("changing the owner needs root");
    sandbox.run("restore data --into new", 0);
    for path in image(&sandbox.path("new")).into_keys() {
        let found = fs::metadata(&path).unwrap();
        let mode = if found.is_dir() { 0o2710 } else { 0o600 };
        assert_eq!(
            (found.uid(), found.gid(), found.mode() & 0o7777),
            (1234, 5678, mode),
            "{path:?}"
        );
    }
}

/// A server would start with no keys on a directory left by a restore that was killed at its first sync.
#[test]
#[ignore = "needs strace"]
fn after_a_fault_at_any_sync_or_write_the_new_directory_is_absent_or_complete() {
    let (sandbox, line) = (Sandbox::new("two-snapshots"), "restore data --into new");
    let expected = sandbox.json("replay data", 0);
    for (syscall, fault) in FAULTS {
        for nth in 1.. {
            let status = sandbox.run_with_fault(line, syscall, fault, nth).status;
            assert!(nth > 1 || !sandbox.path("new").exists(), "{syscall} {fault}");
            assert_eq!(
                sandbox.path("new.restore-tmp").exists(),
                status.code().is_none() && !sandbox.path("new").exists()
            );
            if !sandbox.path("new").exists() {
                sandbox.run(line, 0);
            }
            assert_eq!(
                sandbox.json("replay new", 0)["digest"],
                expected["digest"],
                "{syscall} {fault} {nth}"
            );
            assert_eq!(sandbox.list("."), ["./data", "./new"]);
            sandbox.remove("new");
            if status.success() {
                break;
            }
        }
    }
}

#[test]
fn the_temporary_directory_of_a_running_restore_is_not_removed() {
    let sandbox = Sandbox::new("clean");
    fs::create_dir(sandbox.path("new.restore-tmp")).unwrap();
    let _other_restore = sandbox.lock("new.restore-tmp");
    sandbox.run("restore data --into new", 1);
    assert_eq!(sandbox.list("."), ["./data", "./new.restore-tmp"]);
}

/// Root restores a directory that the server's user can write, and then gives that user the new one.
#[test]
fn the_target_of_a_symlink_is_never_linked() {
    let sandbox = Sandbox::new("two-snapshots");
    let result_file = sandbox.list("data/results").remove(0);
    fs::rename(sandbox.path(&result_file), sandbox.path("moved")).unwrap();
    fs::write(sandbox.path("secret"), "of root").unwrap();
    fs::create_dir_all(sandbox.path("data/index")).unwrap();
    symlink(sandbox.path("moved"), sandbox.path(&result_file)).unwrap();
    symlink(sandbox.path("secret"), sandbox.path("data/index/1.idx")).unwrap();
    sandbox.run("restore data --into new", 0);
    for target in ["moved", "secret"] {
        assert_eq!(sandbox.path(target).metadata().unwrap().nlink(), 1, "{target}");
        sandbox.remove(target);
    }
    assert!(sandbox.list("new/index").is_empty());
    let new = sandbox.path("new");
    assert_eq!(code(&walctl(&["verify", new.to_str().unwrap()])), 0);
}
