//! A replica loses power, and with it all unsynced data. SIGKILL alone cannot detect a missing sync.
//!
//! Method: the replica's directory is on an ext4 image that the test shuts down and mounts again.

use std::collections::BTreeSet;
use std::fs;
use std::sync::mpsc::channel;

use idem_protocol::resp::value::Value;
use idem_testsuite::files;
use idem_testsuite::process::loopfs::LossyDisk;
use idem_testsuite::rng::Rng;
use idem_testsuite::walctl;

use crate::replication::copies::Scenario;
use crate::replication::fixture::{Load, Node, Proxy, asynchronous, quick_or_long, stop_and_compare};

/// Gives a stopped node an empty directory on a new disk.
fn mount_disk(node: &mut Node) -> LossyDisk {
    let disk = LossyDisk::new(node.dir.path(), 512 << 20).unwrap();
    node.options = node.options.clone().through(disk.enter());
    // This path is valid both inside and outside of the namespace.
    node.data = disk.host_path().join("data");
    fs::create_dir(&node.data).expect("the disk is writable");
    disk
}

/// Increments the key `count` with `sync-replicas 1` while `cut` runs. Returns the last acknowledged value.
fn count_during(primary: &Node, cut: impl FnOnce()) -> i64 {
    assert_eq!(primary.ask("CONFIG SET sync-replicas 1"), "OK");
    primary.wait_for("sync_replicas_missing", "0");
    let mut client = primary.client();
    let id = client.ask("CLIENT ID").as_int().expect("an id");
    let (counts, acknowledged) = channel();
    std::thread::spawn(move || {
        while let Ok(Value::Int(count)) = client.call(&[b"INCR", b"count"]) {
            let _ = counts.send(count);
        }
    });
    let first = acknowledged.recv().expect("the replica acknowledges");
    cut();
    // The last INCR may still wait for the replica.
    primary.ask(&format!("CLIENT KILL ID {id}"));
    let last = acknowledged.iter().last().unwrap_or(first);
    assert_eq!(primary.ask("CONFIG SET sync-replicas 0"), "OK");
    last
}

#[test]
#[ignore = "needs root"]
fn a_replica_keeps_what_it_acknowledged_and_needs_no_second_copy() {
    let primary = Node::primary(asynchronous().busy());
    let proxy = Proxy::to(primary.address);
    let following = asynchronous()
        .busy()
        .option("snapshot-wal-bytes", "512kb")
        .option("replicaof", proxy.address.to_string());
    let mut replica = Node::new("replica", following);
    let disk = mount_disk(&mut replica);
    replica.start();
    let mut rng = Rng::new(replica.dir.seed());
    for _ in 0..quick_or_long(5, 40) {
        let load = Load::start(&primary);
        let acknowledged = count_during(&primary, || {
            load.advance(rng.below(80));
            disk.cut_power();
            // A failed sync may already have ended the process.
            replica.server().sigkill();
        });
        load.stop();
        disk.restore_power();
        // The primary must not resend what the disk has lost.
        proxy.pause();
        replica.start();
        let found = replica.ask("GET count").parse().unwrap_or(0);
        assert!(
            found >= acknowledged,
            "the replica has {found} of {acknowledged} acknowledged writes"
        );
        proxy.resume();
    }
    replica.catch_up(&primary);
    assert_eq!(primary.number("sync_full"), 1);
    assert!(replica.diverged().is_empty());
    stop_and_compare(&primary, &replica);
    let verdict = walctl::verify_deep(&replica.data);
    assert_eq!(verdict.code, 0, "{verdict:?}");
}

/// Cuts the power before the first sync, then before the second, until the replica serves the copy.
///
/// Returns the stages of the installation that the cuts left: whether `wal` and `control` were in the directory.
fn cut_before_every_sync(mut scenario: Scenario) -> BTreeSet<[bool; 2]> {
    let source = scenario.replica.data.clone();
    let disk = mount_disk(&mut scenario.replica);
    let data = scenario.replica.data.clone();
    let old_files = std::mem::take(&mut scenario.files)
        .into_iter()
        .map(|(path, bytes)| {
            (
                data.join(path.strip_prefix(&source).expect("a file of the replica")),
                bytes,
            )
        })
        .collect();
    let mut stages = BTreeSet::new();
    for call in quick_or_long(&["fsync"][..], &["fsync", "fdatasync"]) {
        for when in 1.. {
            files::restore(&data, &old_files);
            // Without a cut, the remount makes the old files durable.
            disk.restore_power();
            let has_served = scenario.kill_at_call(call, when, disk.enter());
            disk.cut_power();
            disk.restore_power();
            let is_installing = data.join("next/control").exists();
            if is_installing {
                stages.insert(["wal", "control"].map(|name| data.join(name).exists()));
            }
            let copies = scenario.primary.number("sync_full");
            scenario.recover();
            if is_installing || has_served {
                assert_eq!(
                    scenario.primary.number("sync_full"),
                    copies,
                    "a committed copy was lost"
                );
            }
            if has_served {
                break;
            }
        }
    }
    scenario.replica.start();
    stop_and_compare(&scenario.primary, &scenario.replica);
    stages
}

#[test]
#[ignore = "needs strace"]
fn the_first_copy_survives_a_power_loss_at_every_sync() {
    let stages = cut_before_every_sync(Scenario::first_copy(asynchronous().spilling()));
    assert_eq!(stages.len(), 2, "the cuts missed a stage: {stages:?}");
}

#[test]
#[ignore = "needs strace"]
fn full_resync_survives_a_power_loss_at_every_sync() {
    let stages = cut_before_every_sync(Scenario::full_resync(asynchronous().spilling()));
    assert_eq!(stages.len(), 4, "the cuts missed a stage: {stages:?}");
}
