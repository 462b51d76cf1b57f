//! A full disk frees itself.

use std::fs;

use std::time::{Duration, Instant};

use idem_testsuite::cluster::{Cluster, Timeouts};

use idem_testsuite::nodes::{Node, options, receive, stop_and_compare};
use idem_testsuite::process::namespace::SmallDisk;
use idem_testsuite::process::{Client, IdemdOptions};

use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{TIMEOUT, wait_until, wait_up_to, with_enough_time};

use crate::results::support::*;

fn small_snapshots() -> IdemdOptions {
    all_on_disk().option("snapshot-wal-bytes", "1mb")
}

/// Runs operations with results of 256 KiB until a BEGIN is refused. Returns their keys.
fn fill_disk(client: &mut Client) -> Vec<String> {
    fill_disk_for(client, Duration::from_millis(HOUR_MS)).expect("filling takes less than an hour")
}

/// Returns `None` if the first record expires before the disk is full.
fn fill_disk_for(client: &mut Client, ttl: Duration) -> Option<Vec<String>> {
    let (mut keys, began, lsn) = (Vec::new(), Instant::now(), client.info("wal_lsn"));
    loop {
        let key = format!("large:{lsn}:{}", keys.len());
        let reply = complete_large(client, &key, millis(ttl));
        if began.elapsed() >= ttl {
            return None;
        }
        let Some(reply) = reply else { return Some(keys) };
        assert_eq!(reply, ":1");
        keys.push(key);
        assert!(keys.len() < 300, "the disk never fills");
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap()
}

#[track_caller]
fn wait_until_freed(node: &Node, ttl: Duration) {
    wait_up_to(ttl + TIMEOUT, "the disk is back", || {
        node.number("results_on_disk_bytes") < 1 << 20 && node.number("result_disk_full") == 0
    });
}

/// The first time to live in tests whose records must reach their original deadline.
const SHORT_TTL: Duration = Duration::from_secs(4);

fn delete(client: &mut Client, keys: &[String]) {
    let commands: String = keys.iter().map(|key| format!("DEL {key}\n")).collect();
    client.send_raw(commands.as_bytes()).unwrap();
    assert!(!receive(client, keys.len()).contains('-'));
}

/// Fills the disk twice. The second round restarts the server on a disk without a free byte.
fn check_frees_itself(options: &IdemdOptions, results_min: usize) {
    with_enough_time(SHORT_TTL, |ttl| {
        let mut node = Node::new("full", options.clone());
        let Some(disk) = shrink_disk(&mut node, 32) else {
            return Some(());
        };
        node.start();
        for running in [0..10, 10..20] {
            for n in running.clone() {
                assert_eq!(
                    node.ask(&format!(
                        "IDEM op:{n} BEGIN f o {HOUR_MS}; IDEM failed:{n} BEGIN f o {HOUR_MS}"
                    )),
                    "[acquired]; [acquired]"
                );
            }
            let began = Instant::now();
            let keys = fill_disk_for(&mut node.client(), ttl)?;
            if running.start == 0 {
                assert!(keys.len() > results_min, "only {} results fit", keys.len());
            } else {
                node.kill();
                disk.leave(0);
                node.start();
            }
            for n in running.clone() {
                assert_eq!(
                    node.ask(&format!(
                        "IDEM op:{n} COMPLETE f o {}; IDEM failed:{n} ABORT f o",
                        result(n)
                    )),
                    ":1; :1"
                );
            }
            let replay = node.ask(&format!("IDEM {} BEGIN f o 1000", keys[0]));
            if began.elapsed() >= ttl {
                return None;
            }
            assert!(replay.contains("completed"), "{replay}");
            wait_up_to(ttl + TIMEOUT, "the files are gone", || {
                disk_bytes(&disk.host_path().join("data/results")) < 1 << 20
            });
            wait_until("BEGIN works again", || {
                node.ask("IDEM new BEGIN f o 60000; DEL new") == "[acquired]; :1"
            });
            assert_replays(&node, 0..running.end);
        }
        assert_eq!(node.number("damaged_files_found"), 0);
        Some(())
    });
}

#[test]
fn a_full_disk_refuses_begin_completes_running_operations_and_frees_itself() {
    check_frees_itself(&small_snapshots(), 30);
}

/// The kept log and the open span may each be larger than the disk.
#[test]
fn a_full_disk_frees_itself_with_the_default_limits() {
    check_frees_itself(&IdemdOptions::default().option("wal-segment-bytes", "1mb"), 25);
}

#[test]
fn the_full_disks_of_a_cluster_free_themselves() {
    with_enough_time(2 * SHORT_TTL, |ttl| {
        let mut nodes = Cluster::nodes(&Timeouts::PATIENT.add_to(options()));
        let disks: Option<Vec<_>> = nodes.iter_mut().map(|node| shrink_disk(node, 32)).collect();
        let Some(disks) = disks else { return Some(()) };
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
fn a_full_replica_that_has_stopped_reading_frees_itself() {
    with_enough_time(SHORT_TTL, |ttl| {
        let primary = Node::primary(options());
        let mut replica = Node::new(
            "replica",
            small_snapshots().option("replicaof", primary.address.to_string()),
        );
        let Some(disk) = shrink_disk(&mut replica, 32) else {
            return Some(());
        };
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

/// Takes the remaining space after a snapshot has listed every result file.
fn leave_no_room_for_a_snapshot(node: &Node, disk: &SmallDisk) {
    wait_until("a snapshot lists every file", || node.ask("SAVE") == "OK");
    wait_until("no snapshot fits", || {
        disk.leave(0);
        node.ask("SAVE").contains("No space")
    });
    // An automatic snapshot may have held some space during the last round.
    disk.leave(0);
    node.wait_for("result_disk_full", "1");
}

#[test]
fn deletions_free_a_disk_without_room_for_a_snapshot() {
    let mut node = Node::new("no-snapshot", small_snapshots());
    let Some(disk) = shrink_disk(&mut node, 32) else {
        return;
    };
    node.start();
    let mut client = node.client();
    fill(&node, 0..10);
    let keys = fill_disk(&mut client);
    leave_no_room_for_a_snapshot(&node, &disk);
    delete(&mut client, &keys);
    wait_until("BEGIN works again", || {
        node.try_ask("IDEM new BEGIN f o 60000").as_deref() == Some("[acquired]")
    });
    wait_until("no snapshot lists a discarded file", || {
        named_by_verify(&disk.host_path().join("data")).0 == 0
    });
    node.kill_and_start();
    assert_replays(&node, 0..10);
    assert_eq!(node.ask("KEYS large:*"), "[]");
}

#[test]
fn records_expire_after_completions_have_used_up_the_log() {
    with_enough_time(SHORT_TTL, |ttl| {
        let mut node = Node::new("no-log", small_snapshots());
        // The expired files must make room for several copies of the 7 MiB of completions.
        let Some(disk) = shrink_disk(&mut node, 56) else {
            return Some(());
        };
        node.start();
        let mut client = node.client();
        for n in 0..100 {
            assert_eq!(
                node.ask(&format!("IDEM running:{n} BEGIN f o {HOUR_MS}")),
                "[acquired]"
            );
        }
        let began = Instant::now();
        fill_disk_for(&mut client, ttl)?;

        // Ever smaller results take every byte that a completion can get.
        let (mut completed, mut bytes) = (0, 256 << 10);
        while bytes > 0 {
            if began.elapsed() >= ttl {
                return None;
            }
            disk.leave(0);
            let key = format!("running:{completed}");
            let reply = client.call(&[b"IDEM", key.as_bytes(), b"COMPLETE", b"f", b"o", &vec![8; bytes]]);
            match reply.unwrap().as_int() {
                Some(1) => completed += 1,
                _ => bytes /= 2,
            }
        }
        node.kill_and_start();
        wait_up_to(ttl + TIMEOUT, "the expired files are gone", || {
            node.number("results_on_disk_bytes") < 16 << 20
        });
        wait_until("COMPLETE works again", || {
            node.ask(&format!("IDEM running:{completed} COMPLETE f o r")) == ":1"
        });
        Some(())
    });
}

#[test]
fn a_full_disk_keeps_the_files_that_an_uncommitted_deletion_has_emptied() {
    let mut nodes = Cluster::nodes(&Timeouts::PATIENT.add_to(small_snapshots()));
    let Some(disk) = shrink_disk(&mut nodes[0], 32) else {
        return;
    };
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
fn the_space_for_results_is_not_that_of_a_separate_log_disk() {
    let mut node = Node::new("log-disk", small_snapshots());
    let Some(disk) = shrink_disk(&mut node, 32) else {
        return;
    };
    let log_disk = TestDir::new("log-disk", 0);
    fs::create_dir(disk.host_path().join("data")).unwrap();
    std::os::unix::fs::symlink(log_disk.path(), disk.host_path().join("data/wal")).unwrap();
    node.start();
    let keys = fill_disk(&mut node.client());
    delete(&mut node.client(), &keys);
    wait_until("the disk is back", || {
        node.number("results_on_disk_bytes") < 5 << 20
    });
    assert!(!node.server().stderr().contains("No space left"));
    node.kill();
}

#[test]
fn a_replica_without_space_stops_reading_until_it_has_some() {
    let primary = Node::primary(small_snapshots());
    let mut replica = Node::new(
        "replica",
        small_snapshots().option("replicaof", primary.address.to_string()),
    );
    let Some(disk) = shrink_disk(&mut replica, 32) else {
        return;
    };

    replica.start();
    fill(&primary, 0..10);
    replica.wait_for("results_on_disk", "10");
    wait_until("the disk is full", || {
        disk.leave(0);
        replica.number("result_disk_full") == 1
    });
    disk.leave(0);
    fill(&primary, 10..20);
    assert_eq!(primary.ask("INCR n; WAIT 1 200"), ":1; :0");
    assert_eq!(replica.number("idem_records"), 10);
    disk.remove_filler();
    replica.wait_for("results_on_disk", "20");
}

#[test]
fn the_primary_removes_a_member_without_space_and_refuses_begin_for_the_last_one() {
    with_enough_time(2 * SHORT_TTL, |ttl| {
        let mut nodes = Cluster::nodes(&Timeouts::PATIENT.add_to(small_snapshots()));
        let disks: Option<Vec<_>> = nodes[1..].iter_mut().map(|node| shrink_disk(node, 32)).collect();
        let Some(disks) = disks else { return Some(()) };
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
