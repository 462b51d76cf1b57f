//! The guide's repair of a segment, from a backup that has other segments and lags behind.

use std::fs;
use std::path::{Path, PathBuf};

use idem_testsuite::nodes::{Node, asynchronous, options, write_kib};
use idem_testsuite::pair::Pair;
use idem_testsuite::{files, walctl};

use super::machines::{Machines, block};
use crate::merge::support::{Backup, INCOMPLETE, assert_stored, consent, merge};
use crate::replication::fixture::Report;
use crate::results::support::{HOUR_MS, assert_replays, complete};

/// Flips a bit of `text` in the log, and returns that segment.
fn damage(data: &Path, text: &[u8]) -> PathBuf {
    for segment in files::segments(data) {
        let bytes = fs::read(&segment).unwrap();
        if let Some(offset) = bytes.windows(text.len()).position(|window| window == text) {
            files::flip(&segment, offset as u64);
            return segment;
        }
    }
    panic!("no segment has the text")
}

#[test]
fn the_guide_replaces_a_segment_without_loss() {
    for (later_kib, is_newest) in [(0, true), (1024, false)] {
        let mut machines = Machines::new(1);
        // After another snapshot, a start would not need the damaged segment.
        let mut node = Node::new("server", options().fixed_layout());
        node.data = machines.path(1, "var/lib/idemd");
        node.start();
        // The backup begins at this snapshot, so it lacks both ends of the segment.
        complete(&mut node.client(), 0..10, HOUR_MS);
        node.save();
        node.ask("IDEM victim BEGIN f o 600000; IDEM victim COMPLETE f o its-receipt");
        let (address, lsn) = (node.address, node.info("wal_lsn"));
        let backup = machines.path(1, "var/backups/idemd/payments/current");
        let flags = ["--into", backup.to_str().unwrap(), "--until-lsn", &lsn];
        assert_eq!(walctl::run("fetch", address.to_string(), &flags).code, 0);
        complete(&mut node.client(), 10..20, HOUR_MS);
        write_kib(&node, later_kib);
        node.kill();
        let intact = machines.path(1, "intact");
        files::copy(&node.data, &intact);

        let segment = damage(&node.data, b"its-receipt");
        assert_eq!(files::segments(&node.data).last() == Some(&segment), is_newest);
        assert_eq!(walctl::verify(&node.data).code, 4);
        // The test starts the server itself.
        let repair = block("repair").replace("systemctl start idemd", "");
        machines.on(1, &repair);
        let diff = walctl::run("diff", &node.data, &[intact.to_str().unwrap(), "--exact"]);
        assert_eq!(diff.code, 0, "{diff:?}");

        node.start();
        assert!(node.ask("IDEM victim BEGIN f x 1").contains("its-receipt"));
        complete(&mut node.client(), 20..30, HOUR_MS);
        assert_replays(&node, 0..30);
        let flags = [
            "--into",
            backup.to_str().unwrap(),
            "--until-lsn",
            &node.info("wal_lsn"),
        ];
        assert_eq!(walctl::run("fetch", address.to_string(), &flags).code, 0);
        node.stop();
        assert_eq!(
            walctl::run("verify", &node.data, &["--deep"]).last()["deep"]["findings"],
            0
        );
    }
}

#[track_caller]
fn assert_old_copy(dir: &Path, backup: &Path) {
    let refusal = walctl::run("repair", dir, &["--from", backup.to_str().unwrap()]);
    assert!(
        refusal.code == 1 && refusal.stderr.contains("old copy"),
        "{refusal:?}"
    );
}

/// An operator has put back a copy of the directory. It is intact, so only the backup can tell that it lacks operations.
#[test]
fn an_old_copy_gets_a_new_log_and_a_horizon() {
    for (is_same_epoch, has_started) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut node = Node::primary(options());
        complete(&mut node.client(), 0..10, HOUR_MS);
        let (copy, consent) = (node.dir.path().join("copy"), consent(&node));
        if is_same_epoch {
            files::copy(&node.data, &copy);
        } else {
            node.stop();
            files::copy(&node.data, &copy);
            node.start();
        }
        complete(&mut node.client(), 10..20, HOUR_MS);
        node.stop();
        let newer = std::mem::replace(&mut node.data, copy);
        if has_started {
            node.start();
            node.stop();
        }

        assert_old_copy(&node.data, &newer);
        let report = walctl::run(
            "repair",
            &node.data,
            &["--from", newer.to_str().unwrap(), "--yes"],
        );
        assert_eq!(report.code, 0, "{report:?}");
        node.start();
        assert_eq!(node.info("idem_horizon_cause"), "restore");
        // The repair has left the epoch of that start, which the newer directory does not have.
        let code = if has_started { INCOMPLETE } else { 0 };
        assert_stored(&merge(&newer, &node, &consent), code, 10, 0);
        assert_replays(&node, 0..20);
    }
}

#[test]
fn a_primary_of_a_pair_still_waits_for_a_replica_after_a_repair_with_a_loss() {
    let mut pair = Pair::start(options());
    let begin = "IDEM lost-order BEGIN f a 600000";
    assert_eq!(pair.primary.ask(begin), "[acquired]");
    complete(&mut pair.primary.client(), 0..10, HOUR_MS);
    pair.primary.stop();
    damage(&pair.primary.data, b"lost-order");
    let report = walctl::run("repair", &pair.primary.data, &["--yes"]);
    assert!(
        format!("{report:?}").contains("It waits for a replica"),
        "{report:?}"
    );
    pair.primary.start();
    assert!(pair.primary.ask(begin).starts_with("-NOREPLICAS"));
    pair.replica.wait_for("replica_is_ahead", "1");
    Report::of([&pair.replica, &pair.primary]).assert_steps("ahead", &["stop that server"]);
}

#[test]
fn a_primary_of_a_pair_still_waits_for_a_replica_after_the_repair_of_its_control_file() {
    let mut pair = Pair::start(options());
    complete(&mut pair.primary.client(), 0..10, HOUR_MS);
    pair.primary.stop();
    fs::remove_file(pair.primary.data.join("control")).unwrap();
    assert_eq!(walctl::run("repair", &pair.primary.data, &["--yes"]).code, 0);
    pair.primary.start();
    let reply = pair.primary.ask("IDEM order BEGIN f a 600000");
    assert!(reply.starts_with("-NOREPLICAS"), "{reply}");
}

fn primary_and_old_copy() -> (Node, PathBuf) {
    let node = Node::primary(options());
    complete(&mut node.client(), 0..10, HOUR_MS);
    let copy = node.dir.path().join("copy");
    files::copy(&node.data, &copy);
    complete(&mut node.client(), 10..20, HOUR_MS);
    (node, copy)
}

#[test]
fn a_backup_without_any_log_still_shows_an_old_copy() {
    let (node, copy) = primary_and_old_copy();
    node.save();
    let backup = Backup::start(std::slice::from_ref(&node), "");
    backup.catch_up(&node);
    assert_old_copy(&copy, &backup.folder);
}

#[test]
#[ignore = "needs strace"]
fn no_failed_read_of_the_backup_approves_an_old_copy() {
    let (node, copy) = primary_and_old_copy();
    node.stop();
    let (log, segment) = (node.data.join("wal"), &files::segments(&node.data)[0]);
    let from = ["--from", node.data.to_str().unwrap()];
    // Each call fails once, and then from that call on.
    for fault in ["pread64:when=N", "pread64:when=N+", "getdents64:when=N"] {
        for nth in 1.. {
            let fault = fault.replace('N', &nth.to_string());
            let (report, has_failed) =
                walctl::run_with_fault(&fault, &[&log, segment], "repair", &copy, &from);
            assert_ne!(report.code, 0, "{fault}: {report:?}");
            if !has_failed {
                assert!(
                    nth > 1 && report.stderr.contains("old copy"),
                    "{fault}: {report:?}"
                );
                break;
            }
        }
    }
}

#[test]
fn a_backup_whose_later_records_are_corrupt_still_shows_an_old_copy() {
    let (node, copy) = primary_and_old_copy();
    node.stop();
    let current = node.dir.path().join("current");
    files::copy(&node.data, &current);
    let segment = &files::segments(&node.data)[0];
    let shared = walctl::dump(&copy, &[]).lines.len();
    let lines = walctl::dump(&node.data, &["--frames"]).lines;
    for record in lines.iter().filter(|line| line["frame"].is_null()).skip(shared) {
        files::flip(segment, record["offset"].as_u64().unwrap());
    }
    let from = ["--from", node.data.to_str().unwrap()];
    assert_eq!(walctl::run("repair", &current, &from).code, 0);
    assert_old_copy(&copy, &node.data);
}

#[test]
fn a_promoted_replica_is_not_an_old_copy() {
    let old = Node::primary(asynchronous());
    let mut new = Node::replica(old.address, asynchronous());
    complete(&mut old.client(), 0..10, HOUR_MS);
    new.catch_up(&old);
    new.stop();
    complete(&mut old.client(), 10..20, HOUR_MS);
    old.stop();
    new.start();
    new.promote();
    new.stop();
    let report = walctl::run("repair", &new.data, &["--from", old.data.to_str().unwrap()]);
    assert!(
        report.code == 0 && report.stderr.contains("needs no repair"),
        "{report:?}"
    );
}
