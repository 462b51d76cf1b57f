//! A replica never gives up a record, and `idemctl status` names the log that stays.

use std::path::Path;

use idem_protocol::control::{Control, PendingChange};
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Lsn};
use idem_replica::first_copy::LocalLog;
use idem_testsuite::pair::Pair;
use idem_testsuite::{files, walctl};
use idem_wal::recovery::{self, NullSink, OpenParams, VerifyOptions};
use idem_wal::storage::DiskStorage;

use crate::replication::fixture::{
    Node, Report, asynchronous, options, outrun_the_log, pair, pair_with, stop_and_compare,
};

/// A primary that runs on a copy without the key `late`, and its replica, which has that key.
fn pair_on_an_old_copy(is_live_copy: bool) -> (Node, Node) {
    let (mut primary, replica) = pair_with(asynchronous());
    assert_eq!(primary.ask("SET early v"), "OK");
    replica.catch_up(&primary);
    // A live copy ends inside the replica's epoch. Any other copy lacks that epoch.
    if is_live_copy {
        primary.pause();
    } else {
        primary.stop();
    }
    let copy = files::tree(&primary.data);
    if is_live_copy {
        primary.resume();
    } else {
        primary.start();
    }
    assert_eq!(primary.ask("SET late v"), "OK");
    replica.catch_up(&primary);
    primary.kill();
    files::restore(&primary.data, &copy);
    primary.start();
    (primary, replica)
}

#[track_caller]
fn assert_refuses(replica: &Node, reason: &str) {
    replica.wait_for_link_error(reason);
    replica.wait_for_log("`idemctl status` with the addresses of both servers");
    assert_eq!(replica.ask("MGET early late"), "[v v]");
    assert_eq!(replica.info("replica_is_ahead"), "1");
    assert_eq!(replica.number("slave_priority"), 100);
}

fn set_pending_change(dir: &Path, pending_change: PendingChange) {
    let path = dir.join("control");
    let control = Control::decode(&std::fs::read(&path).unwrap()).unwrap();
    std::fs::write(
        path,
        Control {
            pending_change,
            ..control
        }
        .encode(),
    )
    .unwrap();
}

#[test]
fn no_command_and_no_restart_makes_a_replica_that_is_ahead_discard_its_records() {
    for is_live_copy in [true, false] {
        let (primary, mut replica) = pair_on_an_old_copy(is_live_copy);
        // The primary's log becomes longer than the replica's, which must not make it look current.
        assert_eq!(primary.ask(&format!("SET other {}", "v".repeat(1000))), "OK");
        assert_refuses(&replica, "this replica is ahead");
        for host in ["localhost", "127.0.0.1"] {
            assert_eq!(
                replica.ask(&format!("REPLICAOF {host} {}", primary.address.port())),
                "OK"
            );
            assert_refuses(&replica, "this replica is ahead");
            replica.kill_and_start();
            assert_refuses(&replica, "this replica is ahead");
        }
        // An earlier version stored its permission to discard the records.
        replica.stop();
        set_pending_change(&replica.data, PendingChange::Resync);
        replica.start();
        assert_refuses(&replica, "this replica is ahead");

        // Any user with `+idemrepl` can claim to be ahead.
        assert_eq!(primary.ask("SET k v"), "OK");
        assert_eq!(primary.info("idem_horizon_cause"), "new_deployment");
        assert_eq!(primary.number("connected_slaves"), 0);
        assert_eq!(primary.number("sync_full"), 0);

        let old = replica.start_empty(primary.address);
        stop_and_compare(&primary, &replica);
        assert_eq!(walctl::dump(&old, &["--key", "late"]).lines.len(), 1);
    }
}

/// A primary, and its stopped replica whose log has the further key `late` in the primary's present epoch.
///
/// A virtual machine that is reverted with its memory leaves this state. A test cannot revert a process, so it extends the replica's log.
fn pair_after_a_revert() -> (Node, Node) {
    let (primary, replica) = pair_with(asynchronous());
    assert_eq!(primary.ask("SET early v"), "OK");
    replica.catch_up(&primary);
    replica.stop();
    let storage = DiskStorage::open(&replica.data).unwrap();
    let options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    let report = recovery::verify_log(&storage, &options, &mut NullSink);
    let params = OpenParams {
        now: report.log_time,
        segment_bytes: 1 << 20,
        entropy: Box::new(|| [7; 16]),
    };
    let mut log = LocalLog::new(recovery::open(&storage, report, params).unwrap(), storage);
    let record = Record::StringPut {
        key: b"late",
        deadline: Deadline::NONE,
        value: b"v",
    };
    let mut bytes = Vec::new();
    record.encode(log.end(), log.time(), 0, &mut bytes);
    log.append(&bytes, Lsn::MAX).unwrap();
    log.close().unwrap();
    (primary, replica)
}

#[test]
fn a_replica_stays_ahead_while_a_reverted_primary_passes_it_and_removes_that_part_of_its_log() {
    // The primary's next record ends at the replica's end, or has that end inside it.
    for value in ["w", "a-longer-value"] {
        let (primary, mut replica) = pair_after_a_revert();
        replica.start();
        assert_refuses(&replica, "this replica is ahead");
        assert_eq!(primary.ask(&format!("SET late {value}")), "OK");
        assert_refuses(&replica, "the logs differ");
        replica.kill();
        outrun_the_log(&primary);
        replica.start();
        assert_refuses(&replica, "the logs differ");
        replica.follow(primary.address);
        assert_eq!(primary.number("sync_full"), 1, "only the first copy");

        let status = Report::of([&primary, &replica]);
        status.assert_steps("ahead", &["Pause the workers", "Stop", "Promote", "merge"]);
    }
}

#[test]
fn a_replica_finds_that_the_logs_differ_although_it_has_never_been_ahead() {
    let (primary, mut replica) = pair_after_a_revert();
    // The snapshot begins after the replica's end, as it would for a replica that is only behind.
    assert_eq!(primary.ask("SET late w; SET later w"), "OK; OK");
    primary.save();
    replica.start();
    assert_refuses(&replica, "the logs differ");
}

#[test]
fn a_replica_that_was_ahead_follows_the_right_volume_and_can_then_resync_again() {
    let (mut primary, mut replica) = pair_with(asynchronous());
    primary.stop();
    let wrong = files::tree(&primary.data);
    primary.start();
    assert_eq!(primary.ask("SET early v; SET late v"), "OK; OK");
    replica.catch_up(&primary);
    primary.stop();
    let right = files::tree(&primary.data);
    files::restore(&primary.data, &wrong);
    primary.start();
    assert_refuses(&replica, "this replica is ahead");
    primary.stop();
    replica.kill_and_start();
    assert_eq!(replica.info("replica_is_ahead"), "1");

    files::restore(&primary.data, &right);
    primary.start();
    replica.catch_up(&primary);
    primary.wait_for_contacts("REPLICAS", &replica, 2);
    replica.stop();
    outrun_the_log(&primary);
    assert_eq!(primary.ask("SET last v"), "OK");
    replica.start();
    stop_and_compare(&primary, &replica);
}

#[test]
fn an_old_primary_that_is_sent_replicaof_is_ahead_and_is_never_named_for_a_promotion() {
    for is_planned in [false, true] {
        let mut pair = Pair::start(options());
        assert_eq!(pair.primary.ask("SET early v; SET late v"), "OK; OK");
        pair.primary.pause();
        let old_primary = files::tree(&pair.primary.data);
        pair.primary.resume();
        if is_planned {
            pair.switch();
        } else {
            pair.promote();
        }
        let Pair {
            primary: new,
            replica: old,
        } = &mut pair;
        old.kill();
        files::restore(&old.data, &old_primary);
        old.start();
        let keep = format!("Keep {}", new.address);
        Report::of([old, new]).assert_steps("several-primaries", &[&keep, "empty"]);

        old.follow(new.address);
        assert_refuses(old, "this replica is ahead");
        let status = Report::of([old, new]);
        status.assert_steps("ahead", &["Pause the workers", &keep, "empty", "merge OLD"]);
        status.assert_no_promotion();
        new.stop();
        Report::of([old, new]).assert_no_promotion();
        Report::of([old]).assert_no_promotion();
    }
}

#[test]
fn of_two_replicas_status_names_the_one_whose_log_contains_the_other() {
    let mut pair = Pair::start(options());
    pair.replica.stop();
    let as_replica = files::tree(&pair.replica.data);
    pair.replica.start();
    pair.wait_until_whole();
    pair.switch();
    assert_eq!(pair.primary.ask("SET late v"), "OK");
    let Pair { primary, replica } = &mut pair;
    primary.kill();
    files::restore(&primary.data, &as_replica);
    primary.start();

    let promote = format!("Promote {}", replica.address);
    for nodes in [[&*primary, &*replica], [&*replica, &*primary]] {
        Report::of(nodes).assert_steps("no-primary", &["contains", &promote]);
    }
    pair.promote();
    pair.wait_until_whole();
    assert_eq!(pair.primary.ask("GET late"), "v");
}

#[test]
fn the_directory_of_a_primary_never_starts_with_replicaof() {
    let (mut old, mut new) = pair();
    assert_eq!(old.ask("SET k v"), "OK");
    new.catch_up(&old);
    old.kill();
    new.promote();
    new.wait_for_log("was started with replicaof");
    let status = Report::of([&new]);
    status.assert_steps("replicaof", &["restart it"]);
    assert_eq!(status.code, 2);
    new.kill();
    old.options = old.options.clone().option("replicaof", new.address.to_string());

    for (node, past) in [(&old, "was never promoted."), (&new, "was promoted.")] {
        let before = files::tree(&node.data);
        let refusal = node.refused_start();
        assert_eq!(refusal.code(), 3, "{}", refusal.stderr);
        for words in [
            past,
            "without replicaof. It then serves only if",
            "idemctl status",
        ] {
            assert!(refusal.stderr.contains(words), "{}", refusal.stderr);
        }
        assert!(!refusal.stderr.contains("empty"), "{}", refusal.stderr);
        assert!(files::tree(&node.data) == before, "a refusal changes no byte");
    }
    new.remove_replicaof();
    new.start();
    old.start_empty(new.address);
    old.catch_up(&new);
    assert_eq!(Report::of([&new]).code, 0);
    stop_and_compare(&new, &old);
}
