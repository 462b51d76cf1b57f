//! Memory and disk level off under a steady load, and a full disk frees itself.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use idem_testsuite::cluster::{Cluster, Timeouts};
use idem_testsuite::env::quick_or_long;
use idem_testsuite::nodes::{Node, options, receive};
use idem_testsuite::process::namespace::SmallDisk;
use idem_testsuite::process::{Client, IdemdOptions};
use idem_testsuite::require::skip;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{TIMEOUT, wait_until, wait_up_to, with_enough_time};

use crate::results::support::*;

fn small_snapshots() -> IdemdOptions {
    all_on_disk().option("snapshot-wal-bytes", "1mb")
}

/// Moves the node onto a disk of 32 MiB.
fn shrink_disk(node: &mut Node) -> Option<SmallDisk> {
    shrink_disk_to(node, 32 << 20)
}

fn shrink_disk_to(node: &mut Node, bytes: u64) -> Option<SmallDisk> {
    let disk = SmallDisk::mount(node.dir.path(), bytes).map_err(|reason| skip("results-full-disk", &reason));
    disk.inspect(|disk| node.options = node.options.clone().through(disk.enter()))
        .ok()
}

/// Runs operations with results of 32 KiB until a BEGIN is refused. Returns their keys.
fn fill_disk(client: &mut Client) -> Vec<String> {
    fill_disk_for(client, Duration::from_millis(HOUR_MS)).expect("filling takes less than an hour")
}

/// Returns `None` if the first record expires before the disk is full.
fn fill_disk_for(client: &mut Client, ttl: Duration) -> Option<Vec<String>> {
    let (mut keys, began, ttl_ms) = (Vec::new(), Instant::now(), ttl.as_millis());
    loop {
        let key = format!("large:{}", keys.len());
        match client.ask(&format!("IDEM {key} BEGIN f o {ttl_ms}")).as_error() {
            Some(error) if error.starts_with("MISCONF") => return Some(keys),
            error => assert_eq!(error, None),
        }
        let reply = client.call(&[b"IDEM", key.as_bytes(), b"COMPLETE", b"f", b"o", &[7; 32 << 10]]);
        if began.elapsed() >= ttl {
            return None;
        }
        assert_eq!(reply.unwrap().as_int(), Some(1));
        keys.push(key);
        assert!(keys.len() < 2000, "the disk never fills");
    }
}

/// The first time to live in tests whose records must reach their original deadline.
const SHORT_TTL: Duration = Duration::from_secs(4);

/// Extends the lives of every `step`th key. Returns these keys, or `None` if one has already expired.
fn keep_stragglers(node: &Node, keys: Vec<String>, step: usize) -> Option<Vec<String>> {
    let keep = |key| (node.ask(&format!("EXPIRE {key} 3600")) == ":1").then_some(key);
    keys.into_iter().step_by(step).map(keep).collect()
}

/// Waits until the server has searched `count` more times for unused files and for stragglers.
fn wait_for_sweeps(node: &Node, count: usize) {
    let sweeps = || {
        node.server()
            .stderr()
            .matches("searched for unused result files")
            .count()
    };
    let goal = sweeps() + count;
    wait_until("the server has swept its result files", || sweeps() >= goal);
}

fn logging_sweeps() -> IdemdOptions {
    small_snapshots().option("log-level", "debug")
}

/// Brings the deadlines forward, so that the test need not guess how long filling takes.
fn expire(client: &mut Client, keys: &[String]) {
    let commands: String = keys.iter().map(|key| format!("PEXPIRE {key} 300\n")).collect();
    client.send_raw(commands.as_bytes()).unwrap();
    assert!(!receive(client, keys.len()).contains('-'));
}

#[test]
fn a_full_disk_refuses_begin_completes_running_operations_and_frees_itself() {
    let mut node = Node::new("full", small_snapshots());
    let Some(_disk) = shrink_disk(&mut node) else {
        return;
    };
    node.start();
    for round in 0..2 {
        let mut client = node.client();
        for n in 0..20 {
            assert_eq!(
                node.ask(&format!("IDEM running:{round}:{n} BEGIN f o 60000")),
                "[acquired]"
            );
        }
        let keys = fill_disk(&mut client);
        assert!(keys.len() > 300, "only {} results fit", keys.len());
        for n in 0..20 {
            assert_eq!(
                node.ask(&format!("IDEM running:{round}:{n} COMPLETE f o {}", result(n))),
                ":1"
            );
        }
        if round == 1 {
            node.kill_and_start();
        }
        assert!(node.ask("IDEM large:0 BEGIN f o 1000").contains("completed"));
        expire(&mut node.client(), &keys);
        wait_until("the disk is back", || {
            node.number("results_on_disk_bytes") < 5 << 20 && node.number("result_disk_full") == 0
        });
        assert_eq!(node.info("rdb_last_bgsave_status"), "ok");
        assert!(
            node.ask(&format!("IDEM running:{round}:0 BEGIN f o 1000"))
                .contains(&result(0))
        );
    }
}

const LARGE_BYTES: usize = 900 << 10;

/// Completes the operation `running`, and takes the remaining space. The result stays in memory, and a snapshot lists
/// every result file.
fn leave_no_room_for_a_snapshot(node: &Node, disk: &SmallDisk) {
    // The first shortage ends when snapshots free the log. Spilling would then begin a file that no snapshot lists. The
    // server may remove that file as soon as it is empty, which makes room for a snapshot.
    assert_eq!(node.ask("CONFIG SET result-memory-bytes 0"), "OK");
    wait_until("a snapshot lists every file", || node.ask("SAVE") == "OK");
    let large = vec![8; LARGE_BYTES];
    let reply = node
        .client()
        .call(&[b"IDEM", b"running", b"COMPLETE", b"f", b"o", &large]);
    assert_eq!(reply.unwrap().as_int(), Some(1));
    let mut filler = fs::File::create(disk.host_path().join("filler")).unwrap();
    wait_until("no snapshot fits", || {
        while filler.write_all(&[0; 4096]).is_ok() {}
        node.ask("SAVE").contains("No space")
    });
    // An automatic snapshot may have held some space during the last round.
    while filler.write_all(&[0; 4096]).is_ok() {}
    node.wait_for("result_disk_full", "1");
    assert_eq!(node.ask("CONFIG SET result-memory-bytes 1"), "OK");
}

#[test]
fn a_disk_without_room_for_a_snapshot_frees_itself() {
    let mut node = Node::new("no-snapshot", small_snapshots());
    let Some(disk) = shrink_disk(&mut node) else {
        return;
    };
    node.start();
    let mut client = node.client();
    assert_eq!(
        node.ask(&format!("IDEM running BEGIN f o {HOUR_MS}")),
        "[acquired]"
    );
    let keys = fill_disk(&mut client);
    leave_no_room_for_a_snapshot(&node, &disk);
    expire(&mut client, &keys);
    wait_until("BEGIN works again", || {
        node.try_ask("IDEM new BEGIN f o 60000").as_deref() == Some("[acquired]")
    });
    wait_until("no snapshot lists a discarded file", || {
        named_by_verify(&disk.host_path().join("data")).0 == 0
    });
    node.kill_and_start();
    assert_eq!(node.ask("STRLEN running"), format!(":{}", LARGE_BYTES + 13));
    assert_eq!(node.ask("EXISTS large:0"), ":0");
}

#[test]
fn records_expire_after_completions_have_used_up_the_log() {
    with_enough_time(SHORT_TTL, |ttl| {
        let mut node = Node::new("no-log", small_snapshots());
        // The expired files must make room for several copies of the 7 MiB of completions.
        let Some(disk) = shrink_disk_to(&mut node, 56 << 20) else {
            return Some(());
        };
        node.start();
        let mut client = node.client();
        for n in 0..200 {
            assert_eq!(
                node.ask(&format!("IDEM running:{n} BEGIN f o {HOUR_MS}")),
                "[acquired]"
            );
        }
        let began = Instant::now();
        fill_disk_for(&mut client, ttl)?;
        let mut filler = fs::File::create(disk.host_path().join("filler")).unwrap();
        // Ever smaller results take every byte that a completion can get.
        let (mut completed, mut bytes) = (0, 256 << 10);
        while bytes > 0 {
            if began.elapsed() >= ttl {
                return None;
            }
            while filler.write_all(&[0; 4096]).is_ok() {}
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
fn stragglers_in_every_file_do_not_keep_the_disk_full() {
    with_enough_time(SHORT_TTL, |ttl| {
        let mut node = Node::new("stragglers", small_snapshots());
        let Some(disk) = shrink_disk(&mut node) else {
            return Some(());
        };
        node.start();
        let mut client = node.client();
        let kept = keep_stragglers(&node, fill_disk_for(&mut client, ttl)?, 25)?;
        // The log that the shortage frees must not be enough.
        let mut filler = fs::File::create(disk.host_path().join("filler")).unwrap();
        let free_bytes = || {
            rustix::fs::statvfs(disk.host_path())
                .map(|disk| disk.f_bavail * disk.f_frsize)
                .unwrap()
        };
        wait_up_to(ttl + TIMEOUT, "only the stragglers are left", || {
            while node.number("result_disk_full") == 0
                && free_bytes() > 4 << 20
                && node.number("idem_records") > 100
            {
                filler.write_all(&[0; 256 << 10]).unwrap();
            }
            node.number("idem_records") == kept.len() as u64
        });
        wait_until("the disk is back", || {
            node.number("results_on_disk_bytes") < 4 << 20 && node.number("result_disk_full") == 0
        });
        node.kill_and_start();
        for key in kept {
            assert!(node.ask(&format!("IDEM {key} BEGIN f o 1")).contains("completed"));
        }
        Some(())
    });
}

#[test]
fn a_disk_without_room_for_a_snapshot_frees_itself_when_its_stragglers_end() {
    with_enough_time(SHORT_TTL, |ttl| {
        let mut node = Node::new("late-stragglers", logging_sweeps());
        let Some(disk) = shrink_disk(&mut node) else {
            return Some(());
        };
        node.start();
        let mut client = node.client();
        assert_eq!(node.ask("IDEM running BEGIN f o 60000"), "[acquired]");
        let began = Instant::now();
        let kept = keep_stragglers(&node, fill_disk_for(&mut client, ttl)?, 10)?;
        leave_no_room_for_a_snapshot(&node, &disk);
        if began.elapsed() >= ttl {
            return None;
        }
        wait_up_to(ttl + TIMEOUT, "only the stragglers are left", || {
            node.number("idem_records") <= kept.len() as u64 + 1
        });
        // A file is overdue one second after its last deadline. The second sweep finds it, and no straggler may move then.
        wait_for_sweeps(&node, 3);
        expire(&mut client, &kept);
        wait_until("the disk is back", || {
            node.number("results_on_disk_bytes") < 2 << 20
        });
        Some(())
    });
}

#[test]
fn a_full_disk_keeps_the_files_that_an_uncommitted_deletion_has_emptied() {
    let mut nodes = Cluster::nodes(&Timeouts::PATIENT.add_to(logging_sweeps()));
    let Some(disk) = shrink_disk(&mut nodes[0]) else {
        return;
    };
    let (cluster, network) = Cluster::behind_proxies(nodes);
    let cluster = cluster.start();
    cluster.switch_to(0);
    // Without the voters, the primary cannot hand its role over.
    network.isolate(0, idem_testsuite::cluster::Traffic::Votes);
    assert_eq!(cluster[0].ask("IDEM running BEGIN f o 60000"), "[acquired]");
    fill_disk(&mut cluster[0].client());
    leave_no_room_for_a_snapshot(&cluster[0], &disk);
    let files = cluster[0].number("result_files");
    cluster[1].pause();
    cluster[2].pause();
    let mut client = cluster[0].client();
    client.send_raw(b"FLUSHALL\n").unwrap();
    cluster[0].wait_for("results_on_disk", "0");
    // The first sweep finds the files unused. The second one follows a removal that the first may have begun.
    wait_for_sweeps(&cluster[0], 2);
    assert_eq!(cluster[0].number("result_files"), files);
}

#[test]
fn a_backlog_spills_if_it_fits_once() {
    let mut node = Node::new("backlog", options().option("result-memory-bytes", "0"));
    let Some(disk) = SmallDisk::mount(node.dir.path(), 56 << 20)
        .map_err(|reason| skip("results-backlog", &reason))
        .ok()
    else {
        return;
    };
    node.options = node.options.clone().through(disk.enter());
    node.start();
    // The log and its spares leave about 31 MiB, which is too little for the reserve and two snapshots of these results.
    complete(&mut node.client(), 0..15_000, HOUR_MS);
    assert_eq!(node.ask("CONFIG SET result-memory-bytes 1"), "OK");
    node.wait_for("results_in_memory_bytes", "0");
}

#[test]
fn the_space_for_results_is_not_that_of_a_separate_log_disk() {
    let mut node = Node::new("log-disk", small_snapshots());
    let Some(disk) = shrink_disk(&mut node) else {
        return;
    };
    let log_disk = TestDir::new("log-disk", 0);
    fs::create_dir(disk.host_path().join("data")).unwrap();
    std::os::unix::fs::symlink(log_disk.path(), disk.host_path().join("data/wal")).unwrap();
    node.start();
    let keys = fill_disk(&mut node.client());
    expire(&mut node.client(), &keys);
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
    let Some(disk) = shrink_disk(&mut replica) else {
        return;
    };
    fs::write(disk.host_path().join("filler"), vec![0; 12 << 20]).unwrap();
    replica.start();
    fill(&primary, 0..10);
    replica.wait_for("results_on_disk", "10");
    fs::write(disk.host_path().join("filler"), vec![0; 21 << 20]).unwrap();
    replica.wait_for("result_disk_full", "1");
    fill(&primary, 10..20);
    assert_eq!(primary.ask("INCR n; WAIT 1 200"), ":1; :0");
    assert_eq!(replica.number("idem_records"), 10);
    fs::remove_file(disk.host_path().join("filler")).unwrap();
    replica.wait_for("results_on_disk", "20");
}

#[test]
fn the_primary_removes_a_member_without_space_and_refuses_begin_for_the_last_one() {
    with_enough_time(2 * SHORT_TTL, |ttl| {
        let mut nodes = Cluster::nodes(&Timeouts::PATIENT.add_to(small_snapshots()));
        let disks: Option<Vec<_>> = nodes[1..].iter_mut().map(shrink_disk).collect();
        let Some(disks) = disks else { return Some(()) };
        let cluster = Cluster::of(nodes).start();
        cluster.switch_to(0);
        fill(&cluster[0], 0..1);
        cluster[2].wait_for("results_on_disk", "1");
        let filler = disks[1].host_path().join("filler");
        fs::write(&filler, vec![0; 21 << 20]).unwrap();
        cluster.wait_for_members(2);

        // The last member lacks space until these results have expired.
        assert_eq!(cluster[0].ask("IDEM running BEGIN f o 60000"), "[acquired]");
        let began = Instant::now();
        complete(
            &mut cluster[0].client(),
            1..6000,
            u64::try_from(ttl.as_millis()).unwrap(),
        );
        cluster[1].wait_for("results_in_memory_bytes", "0");
        let free = rustix::fs::statvfs(disks[0].host_path())
            .map(|disk| disk.f_bavail * disk.f_frsize)
            .unwrap();
        fs::write(
            disks[0].host_path().join("filler"),
            vec![0; usize::try_from(free).unwrap() - (3 << 20)],
        )
        .unwrap();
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
        fs::remove_file(filler).unwrap();
        cluster.wait_for_members(3);
        Some(())
    });
}

fn disk_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let bytes = |entry: fs::DirEntry| {
        entry.metadata().map_or(0, |file| {
            if file.is_dir() {
                disk_bytes(&entry.path())
            } else {
                file.len()
            }
        })
    };
    entries.map(bytes).sum()
}

#[test]
fn memory_and_disk_level_off_under_mixed_lifetimes() {
    let node = Node::primary(small_snapshots());
    let (mut client, began, mut samples) = (node.client(), Instant::now(), Vec::new());
    // The load is paced at 2 MB a second, and the longest lifetime is 1.2 seconds.
    for step in 0..quick_or_long(160, 1200) {
        complete(
            &mut client,
            step * 100..(step + 1) * 100,
            [200, 500, 1200][step as usize % 3],
        );
        samples.push((client.info("used_memory"), disk_bytes(&node.data)));
        std::thread::sleep(
            (began + step * Duration::from_millis(50)).saturating_duration_since(Instant::now()),
        );
    }
    let (memory, disk) = samples.iter().fold((0, 0), |(memory, disk), sample| {
        (sample.0.max(memory), sample.1.max(disk))
    });
    // Without removal, the log, the spares and the results would take 43 MB, and 270 MB in the long run.
    assert!(memory < 3 << 20 && disk < 28 << 20, "{memory} {disk}");
    wait_until("the disk is back", || {
        disk_bytes(&node.data.join("results")) < 2 << 20 && node.number("results_on_disk") == 0
    });
}
