//! A merge outlasts a failover, a slot move, a full server, the removal of its source's files, and its own kill.
//!
//! Method: the target has too little memory, so the fault certainly comes in the middle of the merge.

use std::collections::BTreeSet;
use std::fs;

use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::{Node, options, outrun_the_log, receive, send};
use idem_testsuite::process::Daemon;
use idem_testsuite::shards::Shards;
use idem_testsuite::wait::TIMEOUT;
use idem_testsuite::{files, walctl};
use rustix::process::Signal;

use super::support::{
    INCOMPLETE, LISTED, arguments, assert_valid_log, consent, listed, merge, start_merge, stop_with_consent,
    undelete_from_now,
};
use crate::results::support::{
    HOUR_MS, all_on_disk, assert_replays, complete, complete_large, fill, result, result_files, shrink_disk,
};

const OPERATIONS: u32 = 3000;

/// A stopped source, and the flag with which any servers accept it.
fn source() -> (Node, String) {
    let source = Node::primary(options());
    fill(&source, 0..OPERATIONS);
    let flag = stop_with_consent(&source);
    (source, flag)
}

/// Leaves the node memory for about a third of the results, and no way to move them to the disk.
fn limit_memory(node: &Node) {
    let bytes = node.number("used_memory") + u64::from(OPERATIONS) * 1024 / 3;
    assert_eq!(
        node.ask(&format!(
            "CONFIG SET result-memory-bytes 0; CONFIG SET maxmemory {bytes}"
        )),
        "OK; OK"
    );
}

#[track_caller]
fn wait_until_stuck(merge: &Daemon, node: &Node) {
    merge.logged("waiting for space or memory");
    assert_ne!(node.ask("DBSIZE"), ":0");
    assert_eq!(node.ask("EXISTS op:0"), ":0");
}

#[track_caller]
fn assert_succeeds(merge: &Daemon) {
    let code = merge.wait_exit(TIMEOUT).and_then(|status| status.code());
    assert_eq!(code, Some(0), "{}", merge.stderr());
}

#[test]
fn a_merge_waits_for_memory_while_running_operations_complete() {
    let evicts = options()
        .option("maxmemory-policy", "volatile-ttl")
        .option("idem-evictable", "yes");
    let ((source, flag), target) = (source(), Node::primary(evicts));
    target.ask("IDEM running BEGIN f a 600000");
    limit_memory(&target);
    let merge = start_merge(&source.data, &target, &flag);
    wait_until_stuck(&merge, &target);
    assert_eq!(target.number("evicted_keys"), 0);
    assert_eq!(target.ask("CONFIG SET maxmemory-policy noeviction"), "OK");
    assert_eq!(
        target.ask("IDEM running COMPLETE f a done; CONFIG SET maxmemory 0"),
        ":1; OK"
    );
    assert_succeeds(&merge);
    assert_replays(&target, 0..OPERATIONS);
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_merge_waits_for_disk_space() {
    let ((source, flag), mut target) = (source(), Node::new("target", options().spilling()));
    let disk = shrink_disk(&mut target, 120);
    target.start();
    disk.leave(0);
    let mut client = target.client();
    let mut filled = 0;
    while complete_large(&mut client, &format!("filler:{filled}"), HOUR_MS).is_some() {
        filled += 1;
    }
    let merge = start_merge(&source.data, &target, &flag);
    merge.logged("MISCONF");
    disk.remove_filler();
    assert_succeeds(&merge);
    assert_replays(&target, 0..OPERATIONS);
}

#[test]
#[ignore = "slow"]
fn a_merge_follows_a_failover_from_the_only_address_that_it_was_given() {
    let ((source, flag), mut cluster) = (source(), Cluster::three(&options().spilling()));
    let old = cluster.wait_until_whole();
    limit_memory(&cluster[old]);
    let merge = start_merge(&source.data, &cluster[old], &flag);
    wait_until_stuck(&merge, &cluster[old]);
    cluster[old].kill();
    cluster.allow_failover(old);
    assert_succeeds(&merge);
    cluster[old].start();
    let new = cluster.wait_until_whole();
    assert_replays(&cluster[new], 0..OPERATIONS);
    cluster.stop_and_compare();
    assert_valid_log(&cluster[new]);
}

#[test]
fn a_merge_follows_a_slot_move() {
    let ((source, flag), shards) = (source(), Shards::start(&[1, 1], &options().spilling()));
    shards.create(&[0]);
    shards.add(1);
    let first = shards[0].primary();
    limit_memory(first);
    // The given shard has no slots yet.
    let merge = start_merge(&source.data, shards[1].primary(), &flag);
    wait_until_stuck(&merge, first);
    shards.move_slots(0, 1, "0-9999");
    assert_eq!(first.ask("CONFIG SET maxmemory 0"), "OK");
    assert_succeeds(&merge);
    let sizes = [0, 1].map(|index| shards[index].primary().ask("DBSIZE")[1..].parse::<u32>().unwrap());
    assert!(sizes[0] > 0 && sizes[0] + sizes[1] == OPERATIONS, "{sizes:?}");
    shards.stop_and_verify();
}

#[test]
fn a_merge_keeps_the_files_that_its_source_removes() {
    let node = Node::primary(all_on_disk());
    fill(&node, 0..OPERATIONS);
    node.settle_with_new_snapshots();
    let (since, flushed) = (undelete_from_now(&node), result_files(&node.data));
    node.ask("FLUSHALL");
    let target = Node::primary(options());
    limit_memory(&target);
    let merge = start_merge(&node.data, &target, &format!("{since} {}", consent(&node)));
    wait_until_stuck(&merge, &target);
    // The merge has fixed its end, so it leaves these out.
    complete(&mut node.client(), OPERATIONS..OPERATIONS + 10, HOUR_MS);
    outrun_the_log(&node);
    node.settle_with_new_snapshots();
    assert!(flushed.iter().all(|file| !file.exists()));
    assert_eq!(target.ask("CONFIG SET maxmemory 0"), "OK");
    // The source still runs, and has those later records.
    assert_eq!(
        merge.wait_exit(TIMEOUT).and_then(|status| status.code()),
        Some(INCOMPLETE)
    );
    assert_eq!(target.ask("DBSIZE"), format!(":{OPERATIONS}"));
    assert_replays(&target, 0..OPERATIONS);
}

/// A renewal removes the previous generation of a backup, which no process has locked.
#[test]
fn a_merge_keeps_the_files_of_a_stopped_source() {
    let node = Node::primary(all_on_disk());
    fill(&node, 0..OPERATIONS / 2);
    node.settle_with_new_snapshots();
    fill(&node, OPERATIONS / 2..OPERATIONS);
    let consent = consent(&node);
    node.stop();
    let target = Node::primary(options());
    limit_memory(&target);
    let merge = start_merge(&node.data, &target, &consent);
    wait_until_stuck(&merge, &target);
    fs::remove_dir_all(&node.data).unwrap();
    assert_eq!(target.ask("CONFIG SET maxmemory 0"), "OK");
    assert_succeeds(&merge);
    assert_replays(&target, 0..OPERATIONS);
}

/// The killed run has replaced attempts that the second run can no longer find on the server.
#[test]
fn the_run_after_a_kill_still_lists_every_second_attempt() {
    let ((source, flag), target) = (source(), Node::primary(options()));
    let mut client = target.client();
    let keys = BTreeSet::from_iter((0..OPERATIONS).step_by(10).map(|n| format!("op:{n}")));
    let begins = Vec::from_iter(keys.iter().map(|key| format!("IDEM {key} BEGIN f second 600000")));
    let count = send(&mut client, &begins.join("; "));
    receive(&mut client, count);
    limit_memory(&target);
    let first = start_merge(&source.data, &target, &flag);
    first.logged("waiting for space or memory");
    let newest = OPERATIONS - 10;
    assert_eq!(
        target.ask(&format!("IDEM op:{newest} BEGIN f x 1")),
        format!("[completed {}]", result(newest))
    );
    assert!(
        merge(&source.data, &target, &flag)
            .stderr
            .contains("another merge")
    );
    first.signal(Signal::KILL);
    first.wait_exit(TIMEOUT).unwrap();

    let is_list = |path: &std::path::PathBuf| path.extension().is_some_and(|end| end == "unfinished");
    let unfinished = fs::read_dir(target.dir.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(is_list)
        .unwrap();
    let torn = fs::read_to_string(&unfinished).unwrap() + "{\"db\":0,\"ke";
    fs::write(&unfinished, torn).unwrap();
    assert_eq!(target.ask("CONFIG SET maxmemory 0"), "OK");
    let report = merge(&source.data, &target, &flag);
    assert_eq!(report.code, LISTED, "{report:?}");
    assert_eq!(listed(&report), keys);
    assert_eq!(report.last()["listed"], keys.len());
    assert_replays(&target, 0..OPERATIONS);
    assert_valid_log(&target);
}

#[test]
#[ignore = "needs strace"]
fn no_failed_read_leaves_records_out_of_a_successful_merge() {
    let source = Node::primary(options());
    complete(&mut source.client(), 0..10, HOUR_MS);
    let consent = consent(&source);
    source.stop();
    let target = Node::primary(options());
    let segment = &files::segments(&source.data)[0];
    let arguments = arguments(&target, &format!("{consent} --no-undelete"));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    for nth in 1.. {
        assert_eq!(target.ask("FLUSHALL"), "OK");
        let fault = format!("pread64:when={nth}");
        let (report, has_failed) =
            walctl::run_with_fault(&fault, &[segment], "merge", &source.data, &arguments);
        if report.code == 0 {
            assert!(
                report.stderr.contains("offered: 10 results"),
                "read {nth}: {report:?}"
            );
            assert_replays(&target, 0..10);
        }
        if !has_failed {
            assert!(nth > 2 && report.code == 0, "read {nth}: {report:?}");
            return;
        }
    }
}

/// The server itself cannot know that its volume was reverted.
#[test]
fn a_merge_offers_again_what_a_reverted_server_has_lost() {
    let ((source, flag), mut target) = (source(), Node::primary(options()));
    target.stop();
    let image = files::tree(&target.data);
    target.start();
    limit_memory(&target);
    let merge = start_merge(&source.data, &target, &flag);
    wait_until_stuck(&merge, &target);
    target.kill();
    files::restore(&target.data, &image);
    target.start();
    assert_succeeds(&merge);
    assert_replays(&target, 0..OPERATIONS);
    merge.logged("offered again");
}
