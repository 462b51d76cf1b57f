//! Bad bits cost no data and need no operator. `timing.rs` measures the gaps.

use std::fs;

use idem_testsuite::cluster::outage::FileKind;
use idem_testsuite::cluster::{Cluster, Writers};
use idem_testsuite::nodes::{Node, options, outrun_the_log};
use idem_testsuite::process::Timeouts;
use idem_testsuite::process::namespace::SmallDisk;
use idem_testsuite::site::Site;
use idem_testsuite::wait::{wait_for_scrub, wait_until};
use idem_testsuite::{files, walctl};

use crate::results::support::{HOUR_MS, assert_replays, complete, fill, fill_file, unreadable};

const KINDS: [FileKind; 3] = [FileKind::Segment, FileKind::Snapshot, FileKind::Results];

/// Every node has these operations only in one result file.
fn fill_all(cluster: &Cluster, count: u32) {
    fill_file(&cluster[cluster.primary()], 0..count);
    save_all(cluster, count);
}

fn save_all(cluster: &Cluster, count: u32) {
    let primary = &cluster[cluster.primary()];
    for index in cluster.others(cluster.primary()) {
        cluster[index].settle_with_new_snapshots_behind(primary);
    }
    for node in &cluster.nodes {
        assert_eq!(node.number("results_on_disk"), u64::from(count));
    }
}

#[test]
fn an_idle_single_server_replaces_a_damaged_segment_and_snapshot() {
    for kind in [FileKind::Segment, FileKind::Snapshot] {
        let mut node = Node::primary(options().spilling());
        fill(&node, 0..20);
        kind.damage(&node);
        node.scrub_until_repaired();
        assert_eq!(node.diverged().len(), 1);
        assert_eq!(node.number("damaged_files_found"), 1);
        node.kill_and_start();
        assert_replays(&node, 0..20);
        node.stop();
        assert_eq!(walctl::verify(&node.data).letter(), "A");
    }
}

#[test]
fn a_single_server_saves_the_intact_records_of_a_damaged_result_file() {
    let node = Node::primary(options().spilling().option("scrub-interval-seconds", "1"));
    fill_file(&node, 0..20);
    node.settle_with_new_snapshots();
    let file = files::result_files(&node.data).pop().unwrap();
    files::flip(&file, 30);
    node.wait_for("damaged_files", "1");
    node.settle();
    assert_eq!(node.number("tombstones"), 19);
    assert_eq!(node.number("results_in_memory_bytes"), 0);
    files::overwrite(&file, 0, &[0; 20 << 10]);
    assert_eq!(unreadable(&mut node.client(), 0..20), [0].into());
    assert_eq!(node.ask("DEL op:0"), ":1");
    node.wait_for("damaged_files", "0");
}

#[test]
fn a_restart_writes_a_damaged_result_file_again_from_the_log() {
    let mut node = Node::primary(options().fixed_layout().spilling());
    let file = node.data.join(fill_file(&node, 0..20));
    node.settle_with_new_snapshots();
    files::flip(&file, 30);
    assert_eq!(unreadable(&mut node.client(), 0..20), [0].into());
    node.settle();
    assert_eq!(node.number("tombstones"), 19);
    node.kill_and_start();
    assert_replays(&node, 0..20);
    node.wait_for("damaged_files", "0");
}

#[test]
fn scrubbing_finds_nothing_on_a_busy_server_and_can_be_turned_off() {
    let flags = options()
        .spilling()
        .option("scrub-interval-seconds", "1")
        .option("snapshot-wal-bytes", "300kb");
    let (node, mut next) = (Node::primary(flags.option("wal-keep-bytes", "0")), 0);
    let set = format!("SET filler {}", "x".repeat(20_000));
    for pass in 1..=3 {
        // A pass is slower than a client. The load therefore turns the log over but keeps little data.
        wait_for_scrub("a pass and a snapshot are complete", || {
            assert_eq!(node.ask(&set), "OK");
            if next < 200 * pass {
                complete(&mut node.client(), next..next + 1, HOUR_MS);
                next += 1;
            }
            node.number("scrub_passes") >= u64::from(pass) && node.number("rdb_saves") >= u64::from(pass)
        });
    }
    assert_eq!(node.ask("CONFIG SET scrub-interval-seconds 0"), "OK");
    assert_eq!(node.number("damaged_files_found"), 0);
    assert!(!node.server().stderr().contains("scrub "));
}

#[test]
#[ignore = "slow"]
fn bad_bits_in_all_files_of_all_nodes_lose_nothing() {
    let mut cluster = Cluster::three(&options().busy());
    // The preparation needs one primary throughout.
    cluster.freeze_roles();
    let names = [0..10, 10..20, 20..30].map(|numbers| fill_file(&cluster[cluster.primary()], numbers));
    save_all(&cluster, 30);
    cluster.set_timeouts(Timeouts::REAL);
    let writers = Writers::start(&cluster);
    for (index, node) in cluster.nodes.iter().enumerate() {
        FileKind::Segment.damage(node);
        FileKind::Snapshot.damage(node);
        // Each node loses another file.
        files::flip(&node.data.join(&names[index]), 500);
    }
    for node in &cluster.nodes {
        node.try_ask("CONFIG SET scrub-interval-seconds 1");
    }
    for node in &cluster.nodes {
        wait_for_scrub("the node has replaced its files", || {
            let verdict = walctl::run("verify", &node.data, &[]);
            verdict.code == 0
                && node.try_info("damaged_files").as_deref() == Some("0")
                && node.number("scrub_passes") > 1
        });
    }
    cluster.nodes.iter_mut().for_each(Node::kill_and_start);
    for index in 0..3 {
        cluster.wait_until_whole();
        cluster.switch_to(index);
        assert_replays(&cluster[index], 0..30);
        assert_eq!(cluster[index].number("damaged_files_found"), 0);
    }
    writers.finish(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_duplicate_gets_a_lost_result_from_another_node_over_tls() {
    let site = Site::create();
    let cluster = Cluster::three(&site.options().spilling());
    let primary = cluster.primary();
    let (ids, [first, _]) = (cluster[primary].info("cluster_node_id"), cluster.others(primary));
    fill_all(&cluster, 30);
    // Only one of the other nodes has the intact file.
    FileKind::Results.damage(&cluster[first]);
    fs::remove_file(files::result_files(&cluster[primary].data).pop().unwrap()).unwrap();
    assert_replays(&cluster[primary], 0..30);
    for index in [primary, first] {
        cluster[index].scrub_until_repaired();
    }
    assert_eq!(cluster[primary].info("cluster_node_id"), ids);
    cluster.stop_and_compare();
}

#[test]
fn a_result_that_all_nodes_have_lost_gets_ioerr() {
    let cluster = Cluster::three(&options().spilling());
    fill_all(&cluster, 3);
    for node in &cluster.nodes {
        FileKind::Results.damage(node);
    }
    let primary = cluster.primary();
    assert_eq!(unreadable(&mut cluster[primary].client(), 0..3), [0].into());
    for other in cluster.others(primary) {
        cluster[primary].wait_for_log(&format!("; {}: ", cluster[other].address));
    }
}

#[test]
fn a_failed_repair_succeeds_when_the_node_with_the_intact_file_returns() {
    let mut cluster = Cluster::three(&options().spilling());
    fill_all(&cluster, 3);
    let primary = cluster.primary();
    let [damaged, away] = cluster.others(primary);
    cluster[away].stop();
    FileKind::Results.damage(&cluster[primary]);
    FileKind::Results.damage(&cluster[damaged]);
    assert!(cluster[damaged].ask("GET op:0").starts_with("-IOERR"));
    cluster[damaged].wait_for_log("cannot repair");
    cluster[away].start();
    cluster[damaged].wait_for("results_repaired", "1");
}

#[test]
#[ignore = "slow"]
fn a_replica_rejoins_a_primary_whose_log_or_snapshot_is_damaged() {
    for kind in KINDS {
        let mut cluster = Cluster::three(&options().busy());
        let writers = Writers::start(&cluster);
        let primary = cluster.primary();
        let [replica, _] = cluster.others(primary);
        cluster[replica].kill();
        let damaged = kind.damage(&cluster[primary]);
        if kind != FileKind::Segment {
            cluster[replica].wipe();
        }
        cluster[replica].start();
        cluster.wait_until_whole();
        kind.scrub_under_load(&cluster[primary], damaged);
        writers
            .stop()
            .check(&mut cluster[cluster.freeze_roles()].client());
    }
}

#[test]
fn a_full_copy_does_not_replace_the_last_intact_copy_of_a_result() {
    let mut cluster = Cluster::three(&options().spilling().option("wal-keep-bytes", "0"));
    fill_all(&cluster, 3);
    let primary = cluster.primary();
    let [behind, other] = cluster.others(primary);
    cluster[behind].kill();
    outrun_the_log(&cluster[primary]);
    FileKind::Results.damage(&cluster[primary]);
    FileKind::Results.damage(&cluster[other]);
    cluster[behind].start();
    cluster.wait_until_whole();
    assert_replays(&cluster[cluster.primary()], 0..3);
}

#[test]
#[ignore = "slow"]
fn replacing_both_replicas_in_turn_loses_no_result_of_a_damaged_primary() {
    let mut cluster = Cluster::three(&options().spilling());
    fill_all(&cluster, 30);
    let primary = cluster.wait_until_whole();
    FileKind::Results.damage(&cluster[primary]);
    for replica in cluster.others(primary) {
        cluster[replica].kill();
        cluster[replica].wipe();
        cluster[replica].start();
        cluster.wait_until_whole();
    }
    assert_replays(&cluster[primary], 0..30);
    for node in &cluster.nodes {
        node.wait_for("damaged_files", "0");
        wait_until("no mark is left", || {
            files::tree(&node.data.join("results"))
                .keys()
                .all(|name| name.extension().is_some_and(|end| end == "res"))
        });
    }
    // The comparison needs a record that all logs have.
    assert_eq!(cluster[primary].ask("INCR n"), ":1");
    cluster.stop_and_compare();
}

#[test]
fn known_damage_outlasts_a_restart_and_keeps_the_other_nodes_in_the_cluster() {
    let mut cluster = Cluster::three(&options().spilling().option("wal-keep-bytes", "0"));
    fill_all(&cluster, 3);
    let primary = cluster.primary();
    let [damaged, other] = cluster.others(primary);
    // A start would otherwise write the file again.
    wait_until("the log no longer has the results", || {
        cluster[primary]
            .client()
            .call(&[b"SET", b"filler", &vec![0; 600_000]])
            .unwrap();
        save_all(&cluster, 3);
        !cluster[damaged]
            .data
            .join("wal/00000000000000000000.wal")
            .exists()
    });
    // No node can supply the result, so the repair does not end.
    for node in &cluster.nodes {
        FileKind::Results.damage(node);
    }
    assert!(cluster[damaged].ask("GET op:0").starts_with("-IOERR"));
    wait_until("the file has its mark", || {
        files::tree(&cluster[damaged].data.join("results"))
            .keys()
            .any(|name| name.extension().is_some_and(|end| end == "damaged"))
    });
    cluster[damaged].kill_and_start();
    cluster[damaged].wait_for("cluster_state", "damaged");
    assert_eq!(cluster[damaged].info("cluster_health"), "damaged");
    // Until the new process reports, the primary shows the old one's health, and counts the node as down.
    wait_until("the primary knows of it", || {
        let (nodes, address) = (
            cluster[primary].ask("NODES"),
            cluster[damaged].address.to_string(),
        );
        let row = nodes.split("] [").find(|row| row.contains(&address)).unwrap();
        row.contains("health damaged") && !row.contains("state down")
    });
    let refusal = cluster[primary].ask(&format!(
        "NODES REMOVE {}",
        cluster[other].info("cluster_node_id")
    ));
    assert!(refusal.contains("repairs a damaged file"), "{refusal}");
    // A damaged primary still serves.
    assert!(cluster[primary].ask("GET op:0").starts_with("-IOERR"));
    cluster[primary].wait_for("cluster_state", "damaged");
    assert_eq!(cluster[primary].ask("DEL op:0"), ":1");
    cluster.wait_until_whole();
    cluster[damaged].wait_for("cluster_health", "ok");
}

#[test]
fn a_copy_of_a_damaged_file_begins_the_repair_at_both_ends() {
    let primary = Node::primary(options().spilling());
    fill(&primary, 0..3);
    primary.settle_with_new_snapshots();
    FileKind::Results.damage(&primary);
    let replica = Node::replica(primary.address, options().spilling());
    assert_eq!(replica.number("damaged_files_found"), 1);
    primary.wait_for("damaged_files_found", "1");
}

/// Destroys the first record of a stopped node, or removes its log.
fn rot(node: &Node, is_hole: bool) {
    if is_hole {
        fs::remove_file(&files::segments(&node.data)[0]).unwrap();
    } else {
        FileKind::Segment.damage(node);
    }
    assert!(walctl::verify(&node.data).code >= 4);
}

#[test]
#[ignore = "slow"]
fn a_node_whose_start_is_refused_copies_the_primary_and_keeps_its_old_files() {
    let mut cluster = Cluster::three(&options().busy());
    let writers = Writers::start(&cluster);
    for (round, was_primary) in [true, false, true, false].into_iter().enumerate() {
        let primary = cluster.wait_until_whole();
        let victim = if was_primary {
            primary
        } else {
            cluster.others(primary)[0]
        };
        let saved = cluster[victim].diverged().len();
        cluster[victim].kill();
        rot(&cluster[victim], round >= 2);
        cluster[victim].start();
        assert!(cluster[victim].diverged().len() > saved);
        writers.advance();
    }
    writers.finish(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_refused_node_votes_so_that_the_last_intact_member_can_lead() {
    let mut cluster = Cluster::three(&options().busy());
    let writers = Writers::start(&cluster);
    let primary = cluster.wait_until_whole();
    let [rotten, _] = cluster.others(primary);
    cluster.kill_together([primary, rotten]);
    rot(&cluster[rotten], false);
    cluster[rotten].start();
    writers.advance();
    cluster[primary].start();
    writers.finish(&cluster);
}

#[test]
fn a_refused_node_without_a_primary_changes_nothing_and_proves_no_log() {
    let mut cluster = Cluster::with_witness(&options().spilling());
    let primary = cluster.primary();
    let other = 1 - primary;
    assert_eq!(cluster[primary].ask("IDEM k BEGIN f o 600000"), "[acquired]");
    cluster.kill_together([primary, other]);
    rot(&cluster[primary], false);
    let log = |node: &Node| files::tree(&node.data.join("wal"));
    let before = log(&cluster[primary]);
    let _process = cluster[primary].start_without_waiting();
    cluster[other].start();
    // The restarted member may be an old copy, and the damaged log cannot show otherwise.
    cluster[other].wait_for("cluster_waits_for_member", "1");
    assert!(
        cluster[primary]
            .try_ask("GET k")
            .is_none_or(|reply| reply.starts_with("-LOADING"))
    );
    assert!(log(&cluster[primary]) == before && cluster[primary].diverged().is_empty());
    assert_eq!(cluster[other].ask("FAILOVER FORCE"), "OK");
    cluster[other].wait_for("cluster_members", "2");
    cluster[other].wait_for_log("makes a full copy");
    assert!(cluster[other].ask("IDEM k BEGIN f p 1000").contains("pending"));
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_refused_node_waits_for_room_for_its_copy() {
    let mut nodes = Cluster::nodes(&options().busy());
    let disk = SmallDisk::mount(nodes[2].dir.path(), 32 << 20).unwrap();
    nodes[2].options = nodes[2].options.clone().through(disk.enter());
    let cluster = Cluster::of(nodes).start();
    let writers = Writers::start(&cluster);
    cluster[2].kill();
    files::flip(&files::segments(&disk.host_path().join("data"))[0], 4140);
    let filler = disk.host_path().join("filler");
    fs::write(&filler, vec![0; 32 << 20]).unwrap_err();
    let _process = cluster[2].start_without_waiting();
    let primary = &cluster[cluster.successor_of(2)];
    wait_until("the node reports its problem", || {
        primary.ask("NODES").contains("unreadable")
    });
    writers.advance();
    fs::remove_file(filler).unwrap();
    primary.wait_for("cluster_members", "3");
    writers.stop().check(&mut cluster[cluster.primary()].client());
}

#[test]
#[ignore = "slow"]
fn a_log_that_ends_below_its_committed_floor_neither_leads_nor_proves() {
    let mut cluster = Cluster::three(&options().fixed_layout().spilling());
    fill(&cluster[cluster.primary()], 0..20);
    cluster.nodes.iter().for_each(Node::settle);
    cluster.wait_until_whole();
    cluster.kill_together(0..3);
    let _processes = [0, 1].map(|index| {
        let segment = fs::File::options()
            .write(true)
            .open(&files::segments(&cluster[index].data)[0]);
        segment.unwrap().set_len(8192).unwrap();
        assert_eq!(walctl::verify(&cluster[index].data).verdict(), "HOLE");
        cluster[index].start_without_waiting()
    });
    cluster[2].start();
    cluster[2].wait_for("cluster_waits_for_member", "1");
    assert_eq!(cluster[2].ask("FAILOVER FORCE"), "OK");
    cluster[2].wait_for("cluster_state", "ok");
    assert_replays(&cluster[2], 0..20);
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_was_shut_down_starts_with_a_bad_bit_on_any_node() {
    let mut cluster = Cluster::three(&options().spilling());
    fill(&cluster[cluster.primary()], 0..20);
    for place in 0..3 {
        let primary = cluster.wait_until_whole();
        let [second, third] = cluster.others(primary);
        let order = [primary, second, third];
        order.iter().for_each(|index| cluster[*index].stop());
        let victim = order[place];
        rot(&cluster[victim], false);
        cluster
            .others(victim)
            .into_iter()
            .for_each(|index| cluster[index].start());
        cluster[victim].start();
        assert_replays(&cluster[cluster.wait_until_whole()], 0..20);
    }
}

#[test]
#[ignore = "slow"]
fn a_primary_replaces_a_deleted_snapshot_for_a_new_node() {
    let mut cluster = Cluster::three(&options().spilling());
    let primary = cluster.primary();
    fill(&cluster[primary], 0..20);
    outrun_the_log(&cluster[primary]);
    let [replica, _] = cluster.others(primary);
    cluster[replica].kill();
    cluster[replica].wipe();
    files::snapshots(&cluster[primary].data)
        .iter()
        .for_each(|file| fs::remove_file(file).unwrap());
    cluster[replica].start();
    cluster.wait_until_whole();
    cluster[primary].scrub_until_repaired();
}

/// No node has an intact file, but each primary saves the results that it can read.
#[test]
fn a_switchover_heals_a_file_that_has_other_damage_on_each_node() {
    let cluster = Cluster::three(&options().fixed_layout().spilling());
    cluster.switch_to(0);
    fill_all(&cluster, 30);
    for (node, offset) in cluster.nodes.iter().zip([500, 5500, 10_500]) {
        files::flip(&files::result_files(&node.data)[0], offset);
    }
    assert_eq!(unreadable(&mut cluster[0].client(), 0..30), [0].into());
    cluster[0].wait_for("tombstones", "29");
    assert_eq!(cluster[0].ask("FAILOVER"), "OK");
    assert_replays(&cluster[cluster.wait_until_whole()], 0..30);
}
