//! A full copy includes the result files, pins its source, and continues after a broken link.

use std::os::unix::fs::MetadataExt;

use idem_testsuite::env::is_long;
use idem_testsuite::files;
use idem_testsuite::nodes::{Node, outrun_the_log, stop_and_compare, write_kib};
use idem_testsuite::process::Daemon;
use idem_testsuite::process::Idemd;
use idem_testsuite::process::namespace::SmallDisk;
use idem_testsuite::require::skip;
use idem_testsuite::wait::wait_until;

use crate::replication::Proxy;
use crate::results::support::*;

/// A primary with five result files, and a new replica whose copy is paused after two of them.
fn paused_copy() -> (Node, Proxy, Node, Daemon) {
    let primary = Node::primary(all_on_disk());
    fill(&primary, 0..4500);
    save_twice(&primary);
    let proxy = Proxy::to(primary.address);
    proxy.allow(3 << 20);
    let replica = Node::new(
        "replica",
        all_on_disk().option("replicaof", proxy.address.to_string()),
    );
    let process = Idemd::start_without_waiting(&replica.data, &replica.options);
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
        assert_eq!(primary.ask("SAVE"), "OK");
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
        assert_eq!(primary.ask("SAVE"), "OK");
    }
    wait_until("the pin is gone", || {
        pinned.iter().all(|file| !file.exists()) && !segment.exists()
    });
}

#[test]
fn a_copy_keeps_its_result_files_across_a_restart() {
    let (primary, proxy, mut replica, process) = paused_copy();
    drop(process);
    let inodes = |files: Vec<std::path::PathBuf>| {
        Vec::from_iter(files.iter().map(|file| {
            (
                file.metadata().unwrap().ino(),
                file.metadata().unwrap().modified().unwrap(),
            )
        }))
    };
    let copied = inodes(result_files(&replica.data.join("next")));
    proxy.resume();
    replica.start();
    let installed = inodes(result_files(&replica.data));
    assert!(copied.iter().all(|file| installed.contains(file)));
    assert!(!replica.data.join("next").exists());
    // The comparison needs a record that both logs have.
    primary.ask("INCR n");
    stop_and_compare(&primary, &replica);
}

#[test]
fn old_result_files_leave_diverged_after_their_deadline() {
    let primary = Node::primary(all_on_disk());
    let mut replica = Node::replica(primary.address, all_on_disk());
    replica.promote();
    complete(&mut replica.client(), 0..10, 2000);
    fill(&replica, 10..20);
    assert_eq!(replica.ask("SAVE"), "OK");
    fill(&primary, 20..30);
    replica.follow(primary.address);
    wait_until("the old log has moved", || {
        replica.try_ask("EXISTS op:20").as_deref() == Some(":1")
    });
    let old = replica.diverged().remove(0);
    wait_until("only the file of an hour is left", || {
        // A start looks at once, and a running server every two seconds.
        replica.kill_and_start();
        result_files(&old).len() == 1
    });
    assert!(
        idem_testsuite::walctl::run("replay", &old, &["--key", "op:15", "--values"]).last()["result"]
            == result(15)
    );
}

/// The disk holds two copies of the results, but not the reserve beside them.
#[test]
fn the_old_files_of_a_replica_never_fill_its_disk() {
    for has_diverged in [false, true] {
        let primary = Node::primary(all_on_disk());
        let mut replica = Node::new(
            "replica",
            all_on_disk().option("replicaof", primary.address.to_string()),
        );
        let disk = match SmallDisk::mount(replica.dir.path(), 44 << 20) {
            Ok(disk) => disk,
            Err(reason) => return skip("old-files", &reason),
        };
        replica.options = replica.options.clone().through(disk.enter());
        replica.start();
        for batch in 0..12 {
            fill(&primary, batch * 1000..(batch + 1) * 1000);
            replica.catch_up(&primary);
            replica.wait_for("results_in_memory_bytes", "0");
            assert_eq!([primary.ask("SAVE"), replica.ask("SAVE")], ["OK"; 2]);
        }
        if has_diverged {
            replica.promote();
            assert_eq!(replica.ask("SET lost write"), "OK");
            outrun_the_log(&primary);
            replica.follow(primary.address);
        } else {
            replica.stop();
            outrun_the_log(&primary);
            replica.start();
        }
        replica.catch_up(&primary);
        let diverged = disk.host_path().join("data/diverged");
        assert_eq!(diverged.exists(), has_diverged);
        let old = Vec::from_iter(
            diverged
                .read_dir()
                .into_iter()
                .flatten()
                .map(|old| old.unwrap().path()),
        );
        wait_until("the old result files are gone", || {
            old.iter().all(|old| result_files(old).is_empty())
        });
        replica.wait_for("result_disk_full", "0");
        for old in &old {
            assert_eq!(
                idem_testsuite::walctl::dump(old, &["--key", "lost"]).lines.len(),
                1
            );
        }
    }
}
