//! The limit on memory, starts, slow disks, and giving the disk back.

use std::fs;

use idem_testsuite::env::quick_or_long;
use idem_testsuite::files;
use idem_testsuite::nodes::{Node, assert_waits, options, receive, send};
use idem_testsuite::process::Strace;
use idem_testsuite::wait::wait_until;

use crate::results::support::*;

#[test]
fn results_leave_the_memory_only_above_the_limit() {
    let node = Node::primary(options().fixed_layout().option("result-memory-bytes", "1mb"));
    complete(&mut node.client(), 0..800, HOUR_MS);
    assert_eq!(node.ask("SAVE; CONFIG SET result-memory-bytes 0"), "OK; OK");
    complete(&mut node.client(), 800..2000, HOUR_MS);
    assert_eq!(node.ask("SAVE"), "OK");
    assert_replays(&node, 0..2000);
    assert_eq!(
        (node.number("results_on_disk"), node.number("result_reads")),
        (0, 0)
    );
    assert!(
        disk_bytes(&node.data.join("snap")) < 20_000,
        "a snapshot holds no result"
    );

    assert_eq!(node.ask("CONFIG SET result-memory-bytes 1gb maxmemory 4mb"), "OK");
    node.settle();
    assert!(node.number("results_in_memory_bytes") <= 1 << 20);
    assert_replays(&node, 0..2000);
    assert_eq!(node.number("result_reads"), node.number("results_on_disk"));
    assert_eq!(
        node.number("results_on_disk_bytes"),
        disk_bytes(&node.data.join("results"))
    );
}

#[test]
fn a_start_writes_the_files_after_its_snapshot_again() {
    let mut node = Node::primary(fixed_on_disk());
    fill(&node, 0..100);
    node.save();
    let later = [100..400, 400..410].map(|numbers| node.data.join(fill_file(&node, numbers)));
    node.kill();
    let before = files::tree(&node.data.join("results"));
    files::flip(&later[0], 5000);
    fs::remove_file(&later[1]).unwrap();
    node.start();
    assert_eq!(
        (
            node.number("results_in_memory_bytes"),
            node.number("results_on_disk")
        ),
        (0, 410)
    );
    assert!(files::tree(&node.data.join("results")) == before);
    assert_replays(&node, 0..410);
}

#[test]
fn a_start_replays_a_long_log_with_bounded_memory() {
    let mut node = Node::primary(
        options()
            .fixed_layout()
            .option("snapshot-wal-bytes", "4gb")
            .option("result-memory-bytes", "1mb"),
    );
    let (empty_bytes, count) = (
        node.number("used_memory_rss_peak"),
        quick_or_long(40_000, 500_000),
    );
    complete(&mut node.client(), 0..count, HOUR_MS);
    assert_eq!(node.number("rdb_saves"), 0);
    node.kill_and_start();
    let peak_bytes = node.number("used_memory_rss_peak").saturating_sub(empty_bytes);
    assert!(
        peak_bytes < quick_or_long(24, 64) << 20,
        "{peak_bytes} bytes for {count} KiB of results"
    );
    assert_eq!(node.ask("DBSIZE"), format!(":{count}"));
    assert_replays(&node, 0..100);
    assert_replays(&node, count - 1100..count);
}

#[test]
fn a_refused_start_writes_and_removes_nothing() {
    let node = Node::primary(fixed_on_disk());
    fill(&node, 0..3000);
    node.stop();
    files::flip(&files::segments(&node.data).pop().unwrap(), 5000);
    let before = files::tree(&node.data);
    assert_eq!(node.refused_start().code(), 3);
    assert!(files::tree(&node.data) == before);

    for name in ["wal", "snap"] {
        fs::remove_dir_all(node.data.join(name)).unwrap();
    }
    fs::remove_file(node.data.join("control")).unwrap();
    let refused = node.refused_start();
    assert!(
        refused.stderr.contains("refused: HOLE"),
        "result files are no new directory: {}",
        refused.stderr
    );
}

#[test]
fn an_idle_server_and_its_replica_give_their_disks_back() {
    let options = fixed_on_disk()
        .option("snapshot-wal-bytes", "256kb")
        .option("sync-replicas", "0");
    let mut primary = Node::primary(options.clone());
    complete(&mut primary.client(), 0..3999, 4000);
    complete(&mut primary.client(), 3999..4000, HOUR_MS);
    primary.save();
    let replica = Node::replica(primary.address, options);
    // The long-lived record has a file of its own.
    wait_until("the primary has removed its files", || {
        primary.number("results_on_disk_bytes") < 2000
    });
    wait_until("the replica has removed its files", || {
        // Each snapshot needs a new record, and an idle primary appends one only once a minute.
        primary.ask("INCR clock");
        replica.number("results_on_disk_bytes") < 2000
    });
    assert_replays(&primary, 3999..4000);
    primary.kill_and_start();
    assert_replays(&primary, 3999..4000);
}

#[test]
#[ignore = "needs strace"]
fn a_slow_read_delays_only_its_own_connection() {
    let node = Node::primary(fixed_on_disk());
    fill(&node, 0..2);
    let log = node.dir.path().join("strace.log");
    let _strace = Strace::attach(node.server().pid(), &log, &["pread64:delay_enter=1500000"]);
    let mut slow = node.client();
    send(&mut slow, "IDEM op:0 BEGIN f o 1000; PING");
    wait_until("the command waits", || {
        node.ask("CLIENT LIST").matches("cmd=NULL").count() == 1
    });
    assert_eq!(node.ask("IDEM new BEGIN f o 1000; FLUSHALL"), "[acquired]; OK");
    assert_eq!(node.number("result_reads"), 0, "the read is still running");
    assert_eq!(
        receive(&mut slow, 2),
        "[acquired]; PONG",
        "the command is decided after its read"
    );
}

#[test]
#[ignore = "needs strace"]
fn a_failed_sync_of_a_result_file_ends_the_process() {
    let mut node = Node::primary(options().fixed_layout());
    complete(&mut node.client(), 0..10, HOUR_MS);
    let log = node.dir.path().join("strace.log");
    let strace = Strace::attach_thread(
        node.server().pid(),
        "idem-results",
        &log,
        &["fdatasync:error=EIO"],
    );
    send(&mut node.client(), "SAVE");
    wait_until("the server exits", || !node.is_running());
    drop(strace);
    assert!(files::snapshots(&node.data).is_empty());
    node.start();
    assert_replays(&node, 0..10);
}

#[test]
#[ignore = "needs strace"]
fn a_stuck_result_disk_makes_begin_wait_at_twice_the_limit() {
    let node = Node::primary(options().fixed_layout().option("result-memory-bytes", "2mb"));
    assert_eq!(
        node.ask("IDEM a BEGIN f o 600000; IDEM b BEGIN f o 600000"),
        "[acquired]; [acquired]"
    );
    let log = node.dir.path().join("strace.log");
    let stall = Strace::attach_thread(
        node.server().pid(),
        "idem-results",
        &log,
        &["fdatasync:delay_enter=60000000"],
    );
    let (mut client, mut count) = (node.client(), 0);
    while client.info("results_in_memory_bytes") < 4 << 20 {
        assert_eq!(
            complete_large(&mut client, &format!("large:{count}"), HOUR_MS).unwrap(),
            ":1"
        );
        count += 1;
        assert!(
            count <= 16,
            "results have left the memory before their file is synced"
        );
    }
    send(&mut client, "IDEM new BEGIN f o 600000");
    assert_waits(&mut client);
    assert_eq!(
        node.ask("IDEM a COMPLETE f o r; IDEM b ABORT f o; EXISTS new"),
        ":1; :1; :0"
    );
    assert!(node.ask("IDEM large:0 BEGIN f o 1000").contains("completed"));
    drop(stall);
    assert_eq!(receive(&mut client, 1), "[acquired]");
    node.settle();
    assert!(node.number("results_in_memory_bytes") <= 2 << 20);
}

#[test]
fn memory_disk_and_files_level_off_under_mixed_lifetimes() {
    let node = Node::primary(fixed_on_disk().option("snapshot-wal-bytes", "1mb"));
    let mut client = node.client();
    // The load has at most 2 MB a second, and two classes of lifetimes.
    for step in 0..quick_or_long(200, 2400) {
        complete(
            &mut client,
            step * 100..(step + 1) * 100,
            [200, 700, 2200][step as usize % 3],
        );
        let memory = client.info("used_memory") + client.info("index_memory_bytes");
        // Without removal, the quick run would end with 55 MB in 160 files.
        for (name, value, limit) in [
            ("bytes of memory", memory, 3 << 20),
            ("bytes on disk", disk_bytes(&node.data), 28 << 20),
            ("result files", client.info("result_files"), 100),
            ("index files", client.info("index_files"), 20),
        ] {
            assert!(
                value < limit,
                "step {step}: {value} {name}, and the limit is {limit}"
            );
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    wait_until("the disk is back", || {
        disk_bytes(&node.data.join("results")) + disk_bytes(&node.data.join("index")) == 0
    });
    node.wait_for("index_memory_bytes", "0");
}
