//! A replica that cannot keep up costs the primary no memory, and catches up from the log afterwards.

use std::fs;
use std::time::{Duration, Instant};

use idem_testsuite::process::Probe;
use idem_testsuite::process::namespace::SmallDisk;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;
use rustix::process::Signal;

use crate::replication::fixture::{
    Load, Node, asynchronous, pair_with, proxied_pair_with, quick_or_long, stop_and_compare, write_kib,
};

/// Far more than the socket buffers hold.
const BACKLOG_MIB: u32 = 48;
const GROWTH_BYTES_MAX: u64 = 16 << 20;

/// Writes the backlog and asserts that the primary's memory stays flat. The release gate spreads it over a minute.
fn write_backlog(primary: &Node, after_each_mib: impl Fn()) {
    // The first writes create the keys and the buffers.
    write_kib(primary, 2048);
    let probe = Probe::new(primary.server().pid());
    probe.reset_peak();
    let before = probe.resident_bytes();
    for _ in 0..BACKLOG_MIB {
        write_kib(primary, 1024);
        after_each_mib();
        std::thread::sleep(Duration::from_secs(quick_or_long(0, 60)) / BACKLOG_MIB);
    }
    let growth = probe.peak_bytes().saturating_sub(before);
    println!("the primary grew by {} KiB", growth >> 10);
    assert!(growth < GROWTH_BYTES_MAX);
}

fn assert_continues(primary: &Node, replica: &Node) {
    let begun = Instant::now();
    replica.catch_up(primary);
    println!("the replica caught up in {:?}", begun.elapsed());
    assert_eq!(primary.number("sync_full"), 1);
    primary.wait_for("connected_slaves", "1");
    stop_and_compare(primary, replica);
}

#[test]
fn a_stopped_replica_catches_up() {
    let (primary, replica) = pair_with(asynchronous().busy());
    replica.server().signal(Signal::STOP);
    write_backlog(&primary, || {});
    if quick_or_long(false, true) {
        assert_eq!(
            primary.number("connected_slaves"),
            0,
            "the primary drops a replica after 30 s"
        );
    }
    replica.server().signal(Signal::CONT);
    primary.wait_for("connected_slaves", "1");
    assert_continues(&primary, &replica);
}

#[test]
#[ignore = "slow"]
fn a_replica_replaces_a_half_open_link() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous().busy());
    let links = proxy.links();
    proxy.silence();
    proxy.pause();
    write_backlog(&primary, || {});
    wait_until("the replica connects again", || proxy.links() > links);
    assert_eq!(replica.info("master_link_status"), "down");
    proxy.resume();
    assert_continues(&primary, &replica);
}

#[test]
fn a_replica_at_a_tenth_of_the_write_rate_keeps_its_link_and_catches_up() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous().busy());
    let links = proxy.links();
    proxy.pause();
    write_backlog(&primary, || proxy.allow((1 << 20) / 10));
    assert!(replica.number("wal_lsn") < primary.number("wal_lsn") / 10);
    proxy.resume();
    assert_continues(&primary, &replica);
    assert_eq!(proxy.links(), links);
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_replica_with_a_full_disk_serves_reads_and_catches_up() {
    let dir = TestDir::new("replica-full-disk", 1);
    let disk = SmallDisk::mount(dir.path(), 96 << 20).unwrap();
    let primary = Node::primary(asynchronous().busy());
    primary.ask("SET k v");
    let on_disk = asynchronous().busy().through(disk.enter());
    let mut replica = Node::new(
        "replica",
        on_disk.option("replicaof", primary.address.to_string()),
    );
    replica.data = dir.data();
    replica.start();
    replica.data = disk.host_path().join("data");
    replica.catch_up(&primary);

    let filler = disk.host_path().join("filler");
    fs::write(&filler, vec![0; 96 << 20]).unwrap_err();
    write_backlog(&primary, || {});
    assert_eq!(replica.ask("GET k"), "v");
    assert_eq!(primary.ask("SET k w"), "OK");
    replica.wait_for("master_link_error", "the replica's log disk is full");
    assert!(replica.number("wal_synced_lsn") < primary.number("wal_lsn"));
    assert_eq!(replica.number("slave_priority"), 0);
    assert!(replica.ask("REPLICAOF NO ONE").starts_with("-MISCONF"));
    fs::remove_file(filler).unwrap();
    assert_continues(&primary, &replica);
}

#[test]
fn a_flapping_link_leaks_no_descriptors() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous().busy());
    let probes = [&primary, &replica].map(|node| Probe::new(node.server().pid()));
    let before = probes.map(|probe| probe.descriptors());
    let load = Load::start(&primary);
    for _ in 0..quick_or_long(20, 1000) {
        proxy.cut(|| {}, |chunk| chunk.encode());
        replica.wait_for("master_link_status", "down");
        proxy.resume();
        // REPLICAOF ends the replica's back-off.
        replica.follow(proxy.address);
        load.advance(2);
        replica.catch_up(&primary);
    }
    load.stop();
    for ((probe, before), node) in probes.iter().zip(before).zip([&primary, &replica]) {
        // The margin covers segments, spares and directories that were opened meanwhile.
        wait_until("the old links are closed", || {
            probe.descriptors() as u64 <= before as u64 + node.number("index_files") + 6
        });
    }
    assert_continues(&primary, &replica);
}
