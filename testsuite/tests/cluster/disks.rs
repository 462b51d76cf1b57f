//! Disks that lose power, stall or fill up.

use std::fs;

use idem_testsuite::cluster::{Cluster, Traffic, Writers, is_long};
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::Strace;
use idem_testsuite::process::Timeouts;
use idem_testsuite::process::loopfs::LossyDisk;
use idem_testsuite::process::namespace::SmallDisk;
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl;

use crate::cluster::support::REMOVALS_ONLY;
use crate::replication::fixture::Report;

const DISK_BYTES: usize = 48 << 20;

#[test]
#[ignore = "needs root"]
fn a_power_cut_of_all_nodes_loses_nothing() {
    let mut nodes = Cluster::nodes(&options().busy());
    let mut disks = Vec::new();
    for node in &mut nodes {
        let disk = LossyDisk::new(node.dir.path(), DISK_BYTES as u64).unwrap();
        (node.data, node.options) = (
            disk.path().join("data"),
            node.options.clone().through(disk.enter()),
        );
        disks.push(disk);
    }
    let mut cluster = Cluster::of(nodes).start();
    let writers = Writers::start(&cluster);
    for _ in 0..if is_long() { 10 } else { 2 } {
        // A kill syncs nothing. It comes first, so that no node outlives the others by the time that a cut takes.
        cluster.kill_together(0..3);
        disks.iter().for_each(LossyDisk::cut_power);
        disks.iter().for_each(LossyDisk::restore_power);
        cluster.nodes.iter_mut().for_each(Node::start);
        writers.advance();
    }
    for (node, disk) in cluster.nodes.iter_mut().zip(&disks) {
        node.data = disk.host_path().join("data");
    }
    writers.finish(&cluster);
    // The logs are equal, so one of them is enough.
    let verdict = walctl::verify_deep(&cluster[0].data);
    assert_eq!(verdict.code, 0, "{verdict:?}");
}

#[test]
#[ignore = "needs strace"]
fn a_stalled_disk_replaces_a_primary_and_removes_a_member() {
    let cluster = Cluster::three(&options().busy());
    let writers = Writers::start(&cluster);
    let victim = cluster.primary();
    let (pid, log) = (
        cluster[victim].server().pid(),
        cluster[victim].dir.path().join("strace.log"),
    );
    // The victim is the primary in the first round and a member in the second.
    for _ in 0..2 {
        let stall = Strace::attach_thread(pid, "wal", &log, &["fdatasync:delay_enter=60000000"]);
        cluster.successor_of(victim);
        cluster.wait_for_members(2);
        writers.advance();
        drop(stall);
        cluster.wait_until_whole();
    }
    writers.finish(&cluster);
}

#[test]
#[ignore = "needs strace"]
fn a_stalled_disk_replaces_a_primary_whose_only_write_waits_for_a_spare() {
    // The victim must still be the primary when its write arrives.
    let cluster = Cluster::three(&options().spilling());
    let victim = cluster.primary();
    assert_eq!(cluster[victim].ask("SET k v"), "OK");
    let _stalls = ["wal", "housekeeping"].map(|thread| {
        let (pid, log) = (
            cluster[victim].server().pid(),
            cluster[victim].dir.path().join(thread),
        );
        Strace::attach_thread(pid, thread, &log, &["fdatasync:delay_enter=60000000"])
    });
    let mut client = cluster[victim].client();
    client.send(&[b"SET", b"k", &vec![0; 2 << 20]]).unwrap();
    cluster.set_timeouts(Timeouts::REAL);
    cluster.successor_of(victim);
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_member_with_a_full_disk_is_removed_and_returns() {
    // Node 0 gets the writes that fill the disk, so it must stay the primary.
    let mut nodes = Cluster::nodes(&options().spilling());
    let disk = SmallDisk::mount(nodes[2].dir.path(), DISK_BYTES as u64).unwrap();
    nodes[2].options = nodes[2].options.clone().through(disk.enter());
    let mut cluster = Cluster::of(nodes).start();
    let writers = Writers::start(&cluster);
    let filler = disk.host_path().join("filler");
    fs::write(&filler, vec![0; DISK_BYTES]).unwrap_err();
    cluster.set_timeouts(REMOVALS_ONLY);
    let command = format!("SET bulk {}", "x".repeat(256 << 10));
    wait_until("the member has used its spare segments", || {
        cluster[0].try_ask(&command);
        cluster[2]
            .try_info("master_link_error")
            .is_some_and(|error| error.contains("disk is full"))
    });
    cluster[0].try_ask(&command);
    cluster.wait_for_members(2);
    writers.advance();
    fs::remove_file(filler).unwrap();
    cluster[2].data = disk.host_path().join("data");
    writers.finish(&cluster);
}

#[test]
#[ignore = "needs a mount namespace"]
fn full_disks_on_both_members_refuse_begin_before_complete() {
    // A member may be removed only for its full disk.
    let mut nodes = Cluster::nodes(&options().spilling());
    let mut disks = Vec::new();
    for node in &mut nodes[1..] {
        let disk = SmallDisk::mount(node.dir.path(), 32 << 20).unwrap();
        node.options = node.options.clone().through(disk.enter());
        disks.push(disk);
    }
    let cluster = Cluster::of(nodes).start();
    cluster.switch_to(0);
    assert_eq!(cluster[0].ask("IDEM a BEGIN f o 600000"), "[acquired]");
    for disk in &disks {
        wait_until("the spares exist", || {
            disk.host_path().join("data/wal/spare-2").exists()
        });
        fs::write(disk.host_path().join("filler"), vec![0; 32 << 20]).unwrap_err();
    }
    // The second value makes each member take a spare that it cannot replace.
    let mut client = cluster[0].client();
    for _ in 0..2 {
        client.call(&[b"SET", b"k", &vec![0; 600_000]]).unwrap();
    }
    wait_until("the primary refuses writes", || {
        cluster[0].ask("SET k v").starts_with("-MISCONF")
    });
    assert!(cluster[0].ask("IDEM b BEGIN f o 1000").starts_with("-MISCONF"));
    Report::of([&cluster[0]]).assert_only_full(&[&cluster[1], &cluster[2]]);
    let reply = client.call(&[b"IDEM", b"a", b"COMPLETE", b"f", b"o", &vec![0; 4 << 20]]);
    assert_eq!(reply.unwrap().as_int(), Some(1));
    fs::remove_file(disks[0].host_path().join("filler")).unwrap();
    wait_until("one member with space is enough", || {
        cluster[0].ask("IDEM b BEGIN f o 1000") == "[acquired]"
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_node_with_a_full_disk_waits_for_space_to_truncate_its_tail() {
    // The old primary must still accept a write after the cut.
    let mut nodes = Cluster::nodes(&options().spilling());
    let disk = SmallDisk::mount(nodes[0].dir.path(), 24 << 20).unwrap();
    nodes[0].options = nodes[0].options.clone().through(disk.enter());
    let (cluster, network) = Cluster::behind_proxies(nodes);
    let mut cluster = cluster.start();
    cluster.switch_to(0);
    // Without the voters, the primary cannot hand its role over.
    network.isolate(0, Traffic::Votes);
    assert_eq!(
        cluster[0].ask("IDEM a BEGIN f o 600000; IDEM tail BEGIN f o 600000"),
        "[acquired]; [acquired]"
    );
    let filler = disk.host_path().join("filler");
    fs::write(&filler, vec![0; 24 << 20]).unwrap_err();
    let mut client = cluster[0].client();
    let reply = client.call(&[b"IDEM", b"a", b"COMPLETE", b"f", b"o", &vec![0; 1 << 20]]);
    assert_eq!(reply.unwrap().as_int(), Some(1));
    assert!(cluster[0].ask("IDEM b BEGIN f o 1000").starts_with("-MISCONF"));

    // The tail is larger than the two spares that the truncation removes.
    let lsn = cluster[0].number("wal_lsn");
    network.isolate(0, Traffic::All);
    client
        .send(&[b"IDEM", b"tail", b"COMPLETE", b"f", b"o", &vec![0; 3 << 20]])
        .unwrap();
    wait_until("the tail is synced", || cluster[0].number("wal_synced_lsn") > lsn);
    cluster.set_timeouts(Timeouts::REAL);
    cluster.successor_of(0);
    network.heal();
    wait_until("the truncation fails", || {
        cluster[0].server().stderr().contains("cannot truncate")
    });
    fs::remove_file(filler).unwrap();
    cluster[0].data = disk.host_path().join("data");
    assert_eq!(cluster[cluster.freeze_roles()].ask("IDEM tail ABORT f o"), ":1");
    assert_eq!(cluster[0].diverged().len(), 1);
    cluster.stop_and_compare();
}
