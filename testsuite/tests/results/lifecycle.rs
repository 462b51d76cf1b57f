//! Spilling, starting, and giving the disk back.

use std::fs;

use idem_testsuite::files;
use idem_testsuite::nodes::{Node, options, receive, send};
use idem_testsuite::process::Strace;
use idem_testsuite::require::skip;
use idem_testsuite::wait::wait_until;

use crate::results::support::*;

fn snapshot_format(node: &Node) -> u8 {
    assert_eq!(node.ask("SAVE"), "OK");
    fs::read(files::snapshots(&node.data).pop().unwrap()).unwrap()[8]
}

#[test]
fn below_the_limit_nothing_changes() {
    let node = Node::primary(options().option("result-memory-bytes", "1mb"));
    complete(&mut node.client(), 0..900, HOUR_MS);
    assert_eq!(snapshot_format(&node), 1);
    assert!(!node.data.join("results").exists());
    assert_eq!(node.ask("CONFIG SET result-memory-bytes 0"), "OK");
    complete(&mut node.client(), 900..2000, HOUR_MS);
    assert_eq!((snapshot_format(&node), node.number("results_on_disk")), (1, 0));

    assert_eq!(node.ask("CONFIG SET result-memory-bytes 1gb maxmemory 4mb"), "OK");
    wait_until("a quarter of maxmemory is left", || {
        node.number("results_in_memory_bytes") <= 1 << 20
    });
    assert_eq!(snapshot_format(&node), 2);
    assert_replays(&node, 0..2000);
    assert_eq!(node.number("result_reads"), node.number("results_on_disk"));
    let bytes: u64 = result_files(&node.data)
        .iter()
        .map(|file| file.metadata().unwrap().len())
        .sum();
    assert_eq!(node.number("results_on_disk_bytes"), bytes);
}

#[test]
fn a_start_spills_again_and_removes_the_files_that_no_snapshot_lists() {
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..1000);
    assert_eq!(node.ask("SAVE"), "OK");
    let listed = result_files(&node.data);
    fill(&node, 1000..4000);
    let before = result_files(&node.data);
    node.kill_and_start();
    assert_eq!(
        (
            node.number("results_in_memory_bytes"),
            node.number("results_on_disk")
        ),
        (0, 4000)
    );
    let kept: Vec<_> = before.into_iter().filter(|file| file.exists()).collect();
    assert_eq!(kept, listed);
    assert_replays(&node, 0..4000);
}

#[test]
fn a_snapshot_above_the_limit_loads_within_it_and_is_replaced() {
    let mut node = Node::primary(options().option("snapshot-wal-bytes", "1mb"));
    assert_eq!(
        node.ask("CONFIG SET result-memory-bytes 0 snapshot-wal-bytes 1gb"),
        "OK"
    );
    complete(&mut node.client(), 0..30_000, HOUR_MS);
    let empty_bytes = Node::primary(options()).number("used_memory_rss_peak");
    assert_eq!(snapshot_format(&node), 1);
    complete(&mut node.client(), 30_000..30_010, HOUR_MS);
    node.kill_and_start();
    let peak_bytes = node.number("used_memory_rss_peak") - empty_bytes;
    assert!(peak_bytes < 24 << 20, "{peak_bytes} bytes for 30 MiB of results");
    node.wait_for("rdb_saves", "1");
    let newest = files::snapshots(&node.data).pop().unwrap();
    assert!(newest.metadata().unwrap().len() < 3 << 20);
    assert_eq!(node.number("results_on_disk"), 30_010);
    assert_replays(&node, 29_000..30_010);
}

#[test]
fn a_refused_start_spills_and_removes_nothing() {
    let node = Node::primary(all_on_disk());
    fill(&node, 0..3000);
    node.stop();
    files::flip(&files::segments(&node.data).pop().unwrap(), 5000);
    let before = files::tree(&node.data);
    assert!(idem_testsuite::process::Idemd::try_start(&node.data, &node.options).is_err());
    assert!(files::tree(&node.data) == before);

    for name in ["wal", "snap"] {
        fs::remove_dir_all(node.data.join(name)).unwrap();
    }
    fs::remove_file(node.data.join("control")).unwrap();
    let refused = idem_testsuite::process::Idemd::try_start(&node.data, &node.options).unwrap_err();
    assert!(
        refused.stderr.contains("G HOLE"),
        "result files are no new directory: {}",
        refused.stderr
    );
}

#[test]
fn an_idle_server_and_its_replica_give_their_disks_back() {
    let options = all_on_disk().option("snapshot-wal-bytes", "256kb");
    let mut primary = Node::primary(options.clone());
    complete(&mut primary.client(), 0..4000, 4000);
    assert_eq!(primary.ask("PEXPIRE op:3999 3600000"), ":1");
    wait_until("a snapshot has all records", || primary.ask("SAVE") == "OK");
    let replica = Node::replica(primary.address, options);
    // The extended record moves, so that it does not keep a whole file.
    wait_until("the primary has removed its files", || {
        primary.number("results_on_disk_bytes") < 520_000
    });
    wait_until("the replica has removed its files", || {
        // An idle primary would append its next Clock record only after a minute.
        primary.ask("INCR clock");
        replica.number("results_on_disk_bytes") < 520_000
    });
    assert_replays(&primary, 3999..4000);
    primary.kill_and_start();
    assert_replays(&primary, 3999..4000);
}

#[test]
fn a_slow_read_delays_only_its_own_connection() {
    if !Strace::available() {
        return skip("slow-result-read", "strace is missing or not permitted");
    }
    let node = Node::primary(all_on_disk());
    fill(&node, 0..2);
    let log = node.dir.path().join("strace.log");
    let _strace = Strace::attach(node.server().pid(), &log, &["pread64:delay_enter=1500000"]);
    let mut slow = node.client();
    send(&mut slow, "IDEM op:0 BEGIN f o 1000; PING");
    wait_until("the command waits", || {
        node.ask("CLIENT LIST").matches("cmd=NULL").count() == 1
    });
    assert_eq!(
        node.ask("STRLEN op:0; IDEM op:0 ABORT f o; DEL op:0"),
        ":1037; :0; :1"
    );
    assert_eq!(node.number("result_reads"), 0, "the read is still running");
    assert_eq!(
        receive(&mut slow, 2),
        "[acquired]; PONG",
        "the command is decided after its read"
    );
}

#[test]
fn a_failed_sync_of_a_result_file_ends_the_process() {
    if !Strace::available() {
        return skip("result-sync", "strace is missing or not permitted");
    }
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..10);
    let log = node.dir.path().join("strace.log");
    let strace = Strace::attach_thread(node.server().pid(), "idem-spill", &log, &["fdatasync:error=EIO"]);
    send(&mut node.client(), "SAVE");
    wait_until("the server exits", || !node.is_running());
    drop(strace);
    assert!(files::snapshots(&node.data).is_empty());
    node.start();
    assert_replays(&node, 0..10);
}
