//! A full copy includes the result files, pins its source, and continues after a broken link.

use std::path::{Path, PathBuf};

use idem_testsuite::cluster::Cluster;
use idem_testsuite::env::{is_long, quick_or_long};
use idem_testsuite::files;
use idem_testsuite::nodes::{Node, options, outrun_the_log, receive, stop_and_compare, write_kib};
use idem_testsuite::process::Daemon;
use idem_testsuite::process::namespace::SmallDisk;

use idem_testsuite::wait::wait_until;

use crate::replication::Proxy;
use crate::results::support::*;

/// A primary with five result files, and a new replica whose copy is paused after two of them.
fn paused_copy() -> (Node, Proxy, Node, Daemon) {
    let primary = Node::primary(all_on_disk());
    for file in 0..5 {
        let (mut client, key) = (primary.client(), format!("large:{file}"));
        client.ask(&format!("IDEM {key} BEGIN f o {HOUR_MS}"));
        client
            .call(&[
                b"IDEM",
                key.as_bytes(),
                b"COMPLETE",
                b"f",
                b"o",
                &vec![7; 1 << 20],
            ])
            .unwrap();
        primary.spill();
    }
    primary.settle_with_new_snapshots();
    let proxy = Proxy::to(primary.address);
    proxy.allow(3 << 20);
    let replica = Node::new(
        "replica",
        all_on_disk().option("replicaof", proxy.address.to_string()),
    );
    let process = replica.start_without_waiting();
    wait_until("two files are copied", || {
        result_files(&replica.data.join("next")).len() >= 2
    });
    proxy.wait_until_paused();
    (primary, proxy, replica, process)
}

#[test]
fn a_slow_copy_outlasts_snapshots_and_retention() {
    let (primary, proxy, replica, _process) = paused_copy();
    let (pinned, segment) = (
        result_files(&primary.data),
        files::segments(&primary.data).remove(0),
    );
    assert_eq!(primary.ask("FLUSHALL"), "OK");
    for _ in 0..3 {
        write_kib(&primary, 1200);
        primary.save();
    }
    fill(&primary, 5000..5010);
    assert!(pinned.iter().all(|file| file.exists()) && segment.exists());
    proxy.resume();
    wait_until("the replica has caught up", || {
        replica.try_info("wal_lsn") == Some(primary.info("wal_lsn"))
    });
    assert_eq!(
        (primary.number("sync_full"), primary.number("sync_partial_ok")),
        (1, 1)
    );

    // Without a snapshot, the files go after ten seconds.
    if !is_long() {
        primary.save();
    }
    wait_until("the pin is gone", || {
        pinned.iter().all(|file| !file.exists()) && !segment.exists()
    });
}

#[test]
fn a_copy_keeps_its_result_files_across_a_restart() {
    let (primary, proxy, mut replica, process) = paused_copy();
    drop(process);
    let copied = inodes(&replica.data.join("next"));
    proxy.resume();
    replica.start();
    assert!(copied.is_subset(&inodes(&replica.data)));
    assert!(!replica.data.join("next").exists());
    // The comparison needs a record that both logs have.
    primary.ask("INCR n");
    stop_and_compare(&primary, &replica);
}

/// Gives the next start on `data` the log of `old` in `diverged/`, where a cluster node keeps a log that a copy has replaced.
fn keep_in_diverged(old: &Node, data: &Path) -> PathBuf {
    old.stop();
    let saved = data.join("diverged/1-100");
    std::fs::create_dir(data.join("diverged")).unwrap();
    files::copy(&old.data, &saved);
    saved
}

#[test]
fn old_result_files_leave_diverged_after_their_deadline() {
    let [earlier, mut node] = [(); 2].map(|()| Node::primary(all_on_disk()));
    complete(&mut earlier.client(), 0..10, 2000);
    fill_file(&earlier, 10..20);
    earlier.save();
    let old = keep_in_diverged(&earlier, &node.data);
    wait_until("only the file of an hour is left", || {
        // A start looks at once, and a running server every two seconds.
        node.kill_and_start();
        result_files(&old).len() == 1
    });
    assert!(
        idem_testsuite::walctl::run("replay", &old, &["--key", "op:15", "--values"]).last()["result"]
            == result(15)
    );
}

#[test]
fn a_failed_write_on_a_disk_with_space_keeps_the_result_files_in_diverged() {
    let primary = Node::primary(all_on_disk().option("sync-replicas", "0"));
    let mut replica = Node::replica(primary.address, all_on_disk());
    let earlier = Node::primary(all_on_disk().option("sync-replicas", "0"));
    fill_file(&earlier, 0..10);
    earlier.save();
    let old = keep_in_diverged(&earlier, &replica.data);
    replica.kill_and_start();
    fill(&primary, 10..20);
    replica.catch_up(&primary);
    let before = result_files(&old);
    assert!(!before.is_empty());

    // Unlike permissions, a file in place of the directory also stops root.
    let results = replica.data.join("results");
    wait_until("the directory is replaced", || {
        let _ = std::fs::remove_dir_all(&results);
        std::fs::write(&results, "").is_ok()
    });
    fill_file(&primary, 20..30);
    replica.wait_for("result_disk_full", "1");
    // The server looks at `diverged/` every two seconds.
    let failed_at = replica.number("uptime_in_seconds");
    wait_until("the server has looked", || {
        replica.number("uptime_in_seconds") > failed_at + 3
    });
    assert_eq!(result_files(&old), before);
}

/// Writes until the replica's disk is 80 % full. Its result files then exceed its free space.
fn fill_to_80_percent(primary: &Node, replica: &Node, disk: &SmallDisk, disk_mib: u64) {
    let (mut client, mut count) = (primary.client(), 0);
    while disk.free_bytes() > (disk_mib << 20) / 5 {
        for _ in 0..4 {
            assert_eq!(
                complete_large(&mut client, &format!("large:{count}"), HOUR_MS).unwrap(),
                ":1"
            );
            count += 1;
        }
        primary.save();
        replica.settle_behind(primary);
        assert_eq!(replica.number("results_on_disk"), count);
        replica.save();
    }
    assert!(replica.number("results_on_disk_bytes") > 2 * disk.free_bytes());
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_replica_with_a_disk_that_is_80_percent_full_receives_only_the_files_that_it_lacks() {
    let (primary, disk_mib) = (
        Node::primary(all_on_disk().option("sync-replicas", "0")),
        quick_or_long(64, 512),
    );
    let proxy = Proxy::to(primary.address);
    let mut replica = Node::new(
        "replica",
        all_on_disk()
            .option("sync-replicas", "0")
            .option("replicaof", proxy.address.to_string()),
    );
    let disk = shrink_disk(&mut replica, disk_mib);
    let data = disk.host_path().join("data");
    replica.start();
    fill_to_80_percent(&primary, &replica, &disk, disk_mib);
    for missed in [0..300, 300..600] {
        let (before, copies, sent) = (
            inodes(&data),
            primary.number("sync_full"),
            proxy.forwarded_bytes(),
        );
        replica.stop();
        fill(&primary, missed);
        outrun_the_log(&primary);
        replica.start();
        replica.catch_up(&primary);
        assert_eq!(primary.number("sync_full"), copies + 1);
        assert!(before.is_subset(&inodes(&data)) && proxy.forwarded_bytes() - sent < 1 << 20);
        assert!(!data.join("diverged").exists());
        replica.wait_for("result_disk_full", "0");
        assert_eq!(replica.ask("DBSIZE"), primary.ask("DBSIZE"));
    }
    replica.promote_to_single();
    assert_replays(&replica, 0..600);
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_cluster_node_with_a_disk_that_is_80_percent_full_rejoins_and_can_lead() {
    let mut nodes = Cluster::nodes(&all_on_disk());
    let disk = shrink_disk(&mut nodes[2], 64);
    let (mut cluster, data) = (Cluster::of(nodes).start(), disk.host_path().join("data"));
    cluster.switch_to(0);
    fill_to_80_percent(&cluster[0], &cluster[2], &disk, 64);
    let before = inodes(&data);
    cluster[2].kill();
    fill(&cluster[0], 0..300);
    outrun_the_log(&cluster[0]);
    cluster[2].start();
    cluster.wait_until_whole();
    assert!(before.is_subset(&inodes(&data)));
    cluster.switch_to(2);
    fill(&cluster[2], 300..310);
    assert_replays(&cluster[2], 0..310);
}

#[test]
#[ignore = "needs a mount namespace"]
fn the_result_files_of_a_diverged_log_yield_to_a_short_disk() {
    let (earlier, mut node) = (Node::primary(all_on_disk()), Node::new("node", all_on_disk()));
    let disk = shrink_disk(&mut node, 48);
    node.start();
    fill(&earlier, 0..100);
    earlier.settle_with_new_snapshots();
    let old = keep_in_diverged(&earlier, &disk.host_path().join("data"));
    node.kill_and_start();
    assert!(!result_files(&old).is_empty());
    disk.leave(10 << 20);
    wait_until("the old result files are gone", || result_files(&old).is_empty());
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_copy_needs_the_space_of_its_index() {
    let primary = Node::primary(options().fixed_layout().option("wal-keep-bytes", "0"));
    let (mut client, items) = (primary.client(), 200_000);
    for chunk in Vec::from_iter(0..items).chunks(1000) {
        let operation = |n| format!("IDEM {n} BEGIN f o {HOUR_MS}\nIDEM {n} COMPLETE f o r\n");
        client
            .send_raw(String::from_iter(chunk.iter().map(operation)).as_bytes())
            .unwrap();
        receive(&mut client, 2 * chunk.len());
    }
    primary.settle_with_new_snapshots();
    let mut replica = Node::new(
        "replica",
        all_on_disk().option("replicaof", primary.address.to_string()),
    );
    let disk = shrink_disk(&mut replica, 64);
    disk.leave(primary.number("results_on_disk_bytes") + (4 << 20));
    let process = replica.start_without_waiting();
    process.logged("No space left");
    assert!(
        result_files(&disk.host_path().join("data")).is_empty(),
        "a start cannot index the installed files"
    );
    drop(process);
    disk.remove_filler();
    replica.start();
    replica.settle_behind(&primary);
    assert_eq!(replica.number("results_on_disk"), items);
}
