//! A replica or a member of a cluster runs out of disk space.

use std::time::Instant;

use idem_testsuite::cluster::Cluster;

use idem_testsuite::nodes::{Node, options, stop_and_compare};

use idem_testsuite::wait::{TIMEOUT, wait_until, wait_up_to, with_enough_time};

use super::space::{SHORT_TTL, leave_no_room_for_a_snapshot, millis, small_snapshots, wait_until_freed};
use crate::results::support::*;

#[test]
#[ignore = "needs a mount namespace"]
fn the_full_disks_of_a_cluster_free_themselves() {
    with_enough_time(2 * SHORT_TTL, |ttl| {
        let mut nodes = Cluster::nodes(&options().spilling());
        let disks: Vec<_> = nodes.iter_mut().map(|node| shrink_disk(node, 32)).collect();
        let mut cluster = Cluster::of(nodes).start();
        // A full primary hands its role to a member with space.
        let ask = |cluster: &Cluster, command: &str| {
            cluster[cluster.primary()].try_ask(command).unwrap_or_default()
        };
        for key in ["op:0", "failed"] {
            assert_eq!(
                ask(&cluster, &format!("IDEM {key} BEGIN f o {HOUR_MS}")),
                "[acquired]"
            );
        }
        let (began, large) = (Instant::now(), "r".repeat(256 << 10));
        for n in 0.. {
            if began.elapsed() >= ttl {
                return None;
            }
            let reply = ask(&cluster, &format!("IDEM large:{n} BEGIN f o {}", millis(ttl)));
            if reply == "[acquired]" {
                ask(&cluster, &format!("IDEM large:{n} COMPLETE f o {large}"));
            } else if reply.starts_with("-MISCONF")
                && cluster[cluster.primary()].number("results_on_disk_bytes") > 12 << 20
            {
                break;
            }
        }
        for command in [
            format!("IDEM op:0 COMPLETE f o {}", result(0)),
            "IDEM failed ABORT f o".to_owned(),
        ] {
            wait_until("a primary ends the operation", || {
                let reply = ask(&cluster, &command);
                assert!(!reply.starts_with("-MISCONF"), "{reply}");
                reply.starts_with(':')
            });
        }
        let [replica, _] = cluster.others(cluster.primary());
        cluster[replica].kill_and_start();
        cluster.nodes.iter().for_each(|node| wait_until_freed(node, ttl));
        let primary = &cluster[cluster.wait_until_whole()];
        fill(primary, 1..10);
        assert_replays(primary, 0..10);
        for (node, disk) in cluster.nodes.iter_mut().zip(&disks) {
            node.data = disk.host_path().join("data");
        }
        cluster.stop_and_compare();
        Some(())
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_full_replica_that_has_stopped_reading_frees_itself() {
    with_enough_time(SHORT_TTL, |ttl| {
        let primary = Node::primary(options().spilling().option("sync-replicas", "0"));
        let mut replica = Node::new(
            "replica",
            small_snapshots()
                .option("sync-replicas", "0")
                .option("replicaof", primary.address.to_string()),
        );
        let disk = shrink_disk(&mut replica, 32);
        replica.start();
        fill(&primary, 0..10);
        let (began, mut client) = (Instant::now(), primary.client());
        // These results exceed the disk, so the link's buffers fill too.
        for n in 0..128 {
            complete_large(&mut client, &format!("large:{n}"), millis(ttl)).unwrap();
        }
        fill(&primary, 10..20);
        wait_until("the replica is full", || {
            replica.number("result_disk_full") == 1 || began.elapsed() >= ttl
        });
        replica.kill_and_start();
        let has_read_all = replica.ask("EXISTS op:19") == ":1";
        if began.elapsed() >= ttl {
            return None;
        }
        assert!(!has_read_all);
        wait_up_to(ttl + TIMEOUT, "the replica has read all", || {
            replica.ask("EXISTS op:19") == ":1"
        });
        wait_until("the dead files are gone", || {
            // Each snapshot needs a new record, and an idle primary appends one only once a minute.
            primary.ask("INCR clock");
            replica.number("results_on_disk_bytes") < 1 << 20
        });
        assert_eq!(
            (primary.number("sync_full"), replica.number("damaged_files_found")),
            (1, 0)
        );
        replica.data = disk.host_path().join("data");
        stop_and_compare(&primary, &replica);
        Some(())
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_full_disk_keeps_the_files_that_an_uncommitted_deletion_has_emptied() {
    let mut nodes = Cluster::nodes(&small_snapshots());
    let disk = shrink_disk(&mut nodes[0], 32);
    let (cluster, network) = Cluster::behind_proxies(nodes);
    let cluster = cluster.start();
    cluster.switch_to(0);
    // Without the voters, the primary cannot hand its role over.
    network.isolate(0, idem_testsuite::cluster::Traffic::Votes);
    fill(&cluster[0], 0..100);
    leave_no_room_for_a_snapshot(&cluster[0], &disk);
    let files = inodes(&disk.host_path().join("data"));
    cluster[1].pause();
    cluster[2].pause();
    let mut client = cluster[0].client();
    client.send_raw(b"FLUSHALL\n").unwrap();
    cluster[0].wait_for("results_on_disk", "0");
    // The store looks for dead files ten times a second.
    let uptime = cluster[0].number("uptime_in_seconds");
    wait_until("a second has passed", || {
        cluster[0].number("uptime_in_seconds") > uptime + 1
    });
    assert_eq!(inodes(&disk.host_path().join("data")), files);
    cluster[1].resume();
    cluster[2].resume();
    cluster[0].wait_for("result_files", "0");
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_replica_without_space_stops_reading_until_it_has_some() {
    let primary = Node::primary(small_snapshots().option("sync-replicas", "0"));
    let mut replica = Node::new(
        "replica",
        small_snapshots()
            .option("sync-replicas", "0")
            .option("replicaof", primary.address.to_string()),
    );
    let disk = shrink_disk(&mut replica, 32);

    replica.start();
    fill(&primary, 0..10);
    replica.wait_for("results_on_disk", "10");
    wait_until("the disk is full", || {
        disk.leave(0);
        replica.number("result_disk_full") == 1
    });
    disk.leave(0);
    fill(&primary, 10..20);
    assert_eq!(primary.ask("INCR n"), ":1");
    primary.wait_for_contacts("REPLICAS", &replica, 2);
    assert!(replica.number("wal_synced_lsn") < primary.number("wal_lsn"));
    assert_eq!(replica.number("idem_records"), 10);
    disk.remove_filler();
    replica.wait_for("results_on_disk", "20");
}

#[test]
#[ignore = "needs a mount namespace"]
fn the_primary_removes_a_member_without_space_and_refuses_begin_for_the_last_one() {
    with_enough_time(2 * SHORT_TTL, |ttl| {
        let mut nodes = Cluster::nodes(&small_snapshots());
        let disks: Vec<_> = nodes[1..].iter_mut().map(|node| shrink_disk(node, 32)).collect();
        let cluster = Cluster::of(nodes).start();
        cluster.switch_to(0);
        fill(&cluster[0], 0..1);
        cluster[2].wait_for("results_on_disk", "1");
        wait_until("the disk is full", || {
            disks[1].leave(0);
            cluster[2].number("result_disk_full") == 1
        });
        cluster.wait_for_members(2);

        // The last member lacks space until these results have expired.
        assert_eq!(cluster[0].ask("IDEM running BEGIN f o 60000"), "[acquired]");
        let began = Instant::now();
        complete(&mut cluster[0].client(), 1..6000, millis(ttl));
        cluster[1].wait_for("results_in_memory_bytes", "0");
        disks[0].leave(3 << 20);
        wait_until("the primary refuses writes", || {
            cluster[0].ask("SET probe 1").starts_with("-MISCONF") || began.elapsed() >= ttl
        });
        if began.elapsed() >= ttl {
            return None;
        }
        assert_eq!(cluster[0].ask("IDEM running COMPLETE f o r"), ":1");
        wait_up_to(ttl + TIMEOUT, "the records expire and BEGIN works again", || {
            cluster[0].number("idem_records") == 2
                && cluster[0].ask("IDEM new BEGIN f o 60000") == "[acquired]"
        });
        disks[1].remove_filler();
        cluster.wait_for_members(3);
        Some(())
    });
}
