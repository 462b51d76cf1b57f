//! `walctl restore`: the new directory, its identity and owner, and interrupted runs.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use idem_protocol::idem::IdemState;

use crate::support::model::{Model, random_log, records};
use crate::support::*;

#[test]
#[ignore = "slow"]
fn every_lsn_of_a_random_log_restores_to_the_state_of_the_model() {
    let log = random_log(1, 25);
    let sandbox = Sandbox::copy_of(&log);
    let mut model = Model::default();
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
    for (name, options) in [("a", ""), ("b", ""), ("c", "--same-deployment")] {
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
            "replay data --export",
        ] {
            sandbox.run(&format!("{command} {output}"), 1);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn root_gives_the_files_to_the_owner_of_the_directory_or_else_of_the_source() {
    let sandbox = Sandbox::new("two-snapshots");
    fs::set_permissions(sandbox.path("data"), Permissions::from_mode(0o2510)).unwrap();
    chown(sandbox.path("data"), Some(1234), Some(5678)).expect("changing the owner needs root");
    fs::create_dir(sandbox.path("given")).unwrap();
    chown(sandbox.path("given"), Some(4321), Some(8765)).unwrap();
    for (name, owner) in [("new", (1234, 5678)), ("given", (4321, 8765))] {
        // The source's files belong to root, so a link would give the server a file that it cannot read.
        sandbox.expect(
            &format!("restore data --into {name} --link"),
            0,
            "different owners",
        );
        for path in image(&sandbox.path(name)).into_keys() {
            let found = fs::metadata(&path).unwrap();
            assert_eq!((found.uid(), found.gid()), owner, "{path:?}");
        }
    }
    assert_eq!(sandbox.path("new").metadata().unwrap().mode() & 0o7777, 0o2710);
}

#[track_caller]
fn result_files(sandbox: &Sandbox) -> Vec<String> {
    let files = sandbox.list("data/results");
    assert!(!files.is_empty(), "the fixture has no result file");
    files
}

/// A `chown -R` of a linked copy would take the files from the server of the source.
#[test]
fn only_link_shares_files_with_the_source() {
    let sandbox = Sandbox::new("two-snapshots");
    for (options, links) in [("--into copy", 1), ("--into linked --link", 2)] {
        sandbox.run(&format!("restore data {options}"), 0);
        for file in result_files(&sandbox) {
            assert_eq!(
                sandbox.path(&file).metadata().unwrap().nlink(),
                links,
                "{options}"
            );
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn after_a_fault_at_any_sync_or_write_the_directory_is_refused_and_the_same_command_finishes() {
    let sandbox = Sandbox::new("two-snapshots");
    let line = "restore data --into new";
    let expected = sandbox.json("replay data", 0);
    for (syscall, fault) in FAULTS {
        for nth in (1..).step_by(idem_harness::env::quick_or_long(3, 1)) {
            fs::create_dir_all(sandbox.path("new/lost+found")).unwrap();
            let status = sandbox.run_with_fault(line, syscall, fault, nth).status;
            if sandbox.path("new/unfinished").exists() {
                sandbox.expect("replay new", 5, "/new");
                sandbox.run(line, 0);
            } else if !sandbox.path("new/control").exists() {
                assert!(!sandbox.path("new/results").exists() && !sandbox.path("new/wal").exists());
                sandbox.run(line, 0);
            }
            assert_eq!(
                sandbox.json("replay new", 0)["digest"],
                expected["digest"],
                "{syscall} {fault} {nth}"
            );
            sandbox.remove("new");
            if status.success() {
                assert!(nth > 1, "{fault} at the first {syscall} has not stopped walctl");
                break;
            }
        }
    }
}

#[test]
fn a_directory_that_a_server_has_locked_stays_empty() {
    let sandbox = Sandbox::new("clean");
    fs::create_dir(sandbox.path("new")).unwrap();
    let _server = sandbox.lock("new");
    sandbox.expect("restore data --into new", 1, "in use");
    assert!(sandbox.list("new").is_empty());
}

#[test]
fn the_newest_generation_that_reaches_the_point_is_used() {
    let sandbox = Sandbox::new("new-empty");
    for (name, fixture) in [
        ("current", "begins-above-zero"),
        ("current.previous", "two-snapshots"),
    ] {
        let generation = sandbox.path("backup").join(name);
        fixtures::copy(fixture, &generation);
        fs::write(generation.join("backup.txt"), "a marker").unwrap();
    }
    let dry_run =
        |arguments: &str| stderr(&sandbox.run(&format!("restore {arguments} --into new --dry-run"), 0));
    assert_contains(&dry_run("backup"), "reading backup/current\n");
    for typed in ["backup", "backup/current/"] {
        assert_contains(
            &dry_run(&format!("{typed} --to-lsn 73")),
            "reading backup/current.previous\n",
        );
    }
    // The older generation lacks the later records, so its restore needs consent.
    for snapshot in sandbox.list("backup/current/snap") {
        sandbox.edit(&snapshot, |bytes| bytes[100] ^= 1);
    }
    let refusal = stderr(&sandbox.run("restore backup --into new", 1));
    assert_contains(&refusal, "left behind: the later records in backup/current;");
    assert!(
        refusal.contains("add --yes") && !refusal.contains("no records are left"),
        "{refusal}"
    );
    fixtures::copy("begins-above-zero", &sandbox.path("backup/current"));

    // A renewal was killed between its two renames.
    fs::rename(sandbox.path("backup/current"), sandbox.path("backup/current.new")).unwrap();
    assert_contains(&dry_run("backup"), "reading backup/current.new\n");
}

#[test]
fn a_source_without_its_control_file_needs_consent_because_its_end_is_unknown() {
    let sandbox = Sandbox::new("clean");
    sandbox.remove("data/control");
    sandbox.remove(&sandbox.list("data/wal").pop().unwrap());
    sandbox.expect("restore data --into new", 1, "add --yes");
    sandbox.expect(
        "restore data --into new --yes",
        0,
        "cannot detect missing segments",
    );
}

#[test]
fn a_run_without_link_replaces_the_links_of_an_interrupted_one() {
    let sandbox = Sandbox::new("two-snapshots");
    sandbox.run("restore data --into new --link", 0);
    fs::write(
        sandbox.path("new/unfinished"),
        "restoring\nnone\n\nwalctl restore\n",
    )
    .unwrap();
    sandbox.run("restore data --into new", 0);
    for file in result_files(&sandbox) {
        assert_eq!(sandbox.path(&file).metadata().unwrap().nlink(), 1, "{file}");
    }
}

#[test]
fn the_clock_offset_is_kept_and_decides_what_has_expired() {
    const HOUR_MS: u64 = 3_600_000;
    let written = idem_cli::text::now_ms() - START_MS - 6 * HOUR_MS;
    let mut log = TestLog::new(0);
    for (key, hours) in [(b"a", 1), (b"b", 2), (b"c", 5)] {
        let deadline = written + hours * HOUR_MS;
        log.group(&[(
            written,
            0,
            idem(key, deadline, IdemState::Completed, b"f", b"o", b"r"),
        )]);
    }
    let sandbox = Sandbox::copy_of(&log);
    assert_eq!(sandbox.json("restore data --into old", 0)["expired_records"], 3);
    // The first source has its results in the log, and the second one in files.
    for source in ["data", "old"] {
        let mut control = sandbox.control(source);
        control.clock_offset_ms = -(3 * HOUR_MS).cast_signed();
        fs::write(sandbox.path(source).join("control"), control.encode()).unwrap();
        assert_eq!(
            sandbox.json(&format!("restore {source} --into new"), 0)["expired_records"],
            2
        );
        assert_eq!(sandbox.control("new").clock_offset_ms, control.clock_offset_ms);
        sandbox.remove("new");
    }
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
    sandbox.run("restore data --into new --link", 0);
    for target in ["moved", "secret"] {
        assert_eq!(sandbox.path(target).metadata().unwrap().nlink(), 1, "{target}");
        sandbox.remove(target);
    }
    assert!(sandbox.list("new/index").is_empty());
    let new = sandbox.path("new");
    assert_eq!(code(&walctl(&["verify", new.to_str().unwrap()])), 0);
}
