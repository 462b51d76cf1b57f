//! No reply, record or digest depends on where a result is stored.

use std::collections::BTreeSet;

use idem_engine::{Durability, Retry};
use idem_protocol::command::{self, Flags};
use proptest::prelude::*;

use crate::support::{World, seeded};

/// Commands that need the bytes of a completed record under `a`.
const READERS: [&str; 10] = [
    "IDEM a BEGIN f o 5000",
    "IDEM a BEGIN other o 5000",
    "IDEM a BEGIN f o 5000 HOLD 10",
    "IDEM a COMPLETE f o result",
    "IDEM a COMPLETE f o other",
    "IDEM a INSPECT",
    "GET a",
    "SET a v GET",
    "SET a v NX GET",
    "MGET a b a missing",
];

/// Commands that must read nothing.
const OTHERS: [&str; 46] = [
    "IDEM a ABORT f o",
    "EXISTS a",
    "TYPE a",
    "STRLEN a",
    "DEL a b",
    "UNLINK a",
    "TTL a",
    "PTTL a",
    "EXPIRETIME a",
    "PEXPIRETIME a",
    "EXPIRE a 20",
    "PEXPIRE a 30",
    "EXPIREAT a 50",
    "PEXPIREAT a 70000",
    "PERSIST a",
    "SET a v",
    "SET a v KEEPTTL",
    "SETNX a v",
    "SETEX a 9 v",
    "PSETEX a 9 v",
    "INCR a",
    "DECR a",
    "INCRBY a 2",
    "DECRBY a 2",
    "ONCE a 100",
    "LIMIT a 1 100",
    "HSET a f v",
    "HMSET a f v",
    "HSETNX a f v",
    "HINCRBY a f 1",
    "HGET a f",
    "HMGET a f",
    "HEXISTS a f",
    "HSTRLEN a f",
    "HLEN a",
    "HDEL a f",
    "HGETALL a",
    "HKEYS a",
    "HVALS a",
    "HSCAN a 0",
    "KEYS a",
    "IDEMSCAN 0",
    "SCAN 0 MATCH a TYPE string",
    "DBSIZE",
    "FLUSHDB",
    "FLUSHALL",
];

const SESSION: [&str; 8] = [
    "MULTI",
    "MULTI",
    "EXEC",
    "EXEC",
    "WATCH a",
    "SELECT 0",
    "SELECT 1",
    "SELECT 99",
];

pub(crate) fn spilling() -> World {
    let mut world = World::new(Durability::Always);
    world.limit_results(1);
    world
}

pub(crate) fn complete(world: &mut World, key: &str, ttl_ms: u64, result: &str) {
    world.serve(&format!("IDEM {key} BEGIN f o {ttl_ms}"));
    assert_eq!(
        world.serve(&format!("IDEM {key} COMPLETE f o {result}")).text(),
        "1"
    );
}

/// Completes an operation without spilling it.
fn complete_large(world: &mut World, key: &str, bytes: usize) -> Result<(), Retry> {
    world.line(&format!("IDEM {key} BEGIN f o 60000")).outcome?;
    let arguments: [&[u8]; 6] = [b"IDEM", key.as_bytes(), b"COMPLETE", b"f", b"o", &vec![7; bytes]];
    world.run(&arguments).outcome.map(drop)
}

#[track_caller]
fn assert_same(worlds: &mut [World; 2], line: &str) {
    let [memory, disk] = worlds.each_mut().map(|world| {
        let executed = world.serve(line);
        (
            executed.text(),
            executed.outcome,
            executed.written,
            world.digest(),
        )
    });
    assert_eq!(disk, memory, "{line}");
}

#[test]
fn the_examples_cover_every_data_command() {
    let covered: BTreeSet<_> = READERS
        .iter()
        .chain(&OTHERS)
        .map(|line| line.split(' ').next().unwrap().to_lowercase())
        .collect();
    let data = command::all()
        .iter()
        .filter(|spec| spec.flags.intersects(Flags::WRITE.with(Flags::READONLY)));
    let missing: Vec<_> = data
        .map(|spec| spec.name)
        .filter(|name| !covered.contains(*name))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn each_command_gives_the_same_reply_and_reads_only_what_it_needs() {
    for (line, reads) in READERS
        .map(|line| (line, 1))
        .into_iter()
        .chain(OTHERS.map(|line| (line, 0)))
    {
        for script in [
            &[line][..],
            &["MULTI", line, "EXEC"],
            &["PERSIST a", "MULTI", "PEXPIRE a 9", line, "EXEC"],
        ] {
            for result in ["result", &"long".repeat(20)] {
                let mut worlds = [World::new(Durability::Always), spilling()];
                worlds
                    .iter_mut()
                    .for_each(|world| complete(world, "a", 5000, result));
                assert_eq!(worlds[1].node.keyspace().spilled(), 1);
                script.iter().for_each(|line| assert_same(&mut worlds, line));
                assert_eq!(worlds[1].results.reads, reads, "{script:?}");
                assert_eq!(
                    worlds[1].session.memory_bytes(),
                    0,
                    "the loads end with the reply"
                );
            }
        }
    }
}

#[test]
fn an_unreadable_result_is_an_error_and_changes_nothing() {
    for line in READERS {
        let mut world = spilling();
        complete(&mut world, "a", 5000, "result");
        let files = std::mem::take(&mut world.results.files);
        let executed = world.serve(line);
        assert!(
            executed.text().starts_with("-IOERR") && executed.written.is_empty(),
            "{line}: {executed:?}"
        );
        let [_, _, exec] = ["MULTI", line, "EXEC"].map(|line| world.serve(line));
        assert!(
            exec.text().starts_with("[-IOERR") && exec.written.is_empty(),
            "{line}: {exec:?}"
        );
        world.results.files = files;
        assert_eq!(
            world.serve("IDEM a BEGIN f o 1").text(),
            r#"["completed" "result"]"#
        );
    }
}

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn any_sequence_gives_the_same_replies(steps in prop::collection::vec((0..10, any::<prop::sample::Index>(), any::<bool>()), 1..60)) {
        let mut worlds = [World::new(Durability::Always), spilling()];
        for (kind, index, is_b) in steps {
            let lines = match kind {
                0..3 => vec!["IDEM a BEGIN f o 5000", "IDEM a COMPLETE f o result"],
                3..6 => vec![*index.get(&READERS)],
                6 => vec![*index.get(&OTHERS)],
                7..9 => vec![*index.get(&SESSION)],
                _ => {
                    for world in &mut worlds {
                        world.now += index.index(3000) as u64;
                        world.sync();
                        world.tick();
                    }
                    continue;
                }
            };
            for line in lines {
                assert_same(&mut worlds, &if is_b { line.replace(" a ", " b ") } else { line.to_owned() });
            }
        }
    }
}

#[test]
fn an_entry_that_changes_during_its_write_or_its_load_keeps_the_new_value() {
    let mut world = spilling();
    let replace = |world: &mut World, result: &str| {
        for line in [
            "DEL a",
            "IDEM a BEGIN f o 5000",
            &format!("IDEM a COMPLETE f o {result}"),
        ] {
            world.line(line);
        }
    };
    replace(&mut world, "one");
    let spill = world.node.next_spill().unwrap();
    replace(&mut world, "two");
    world.results.write(&spill);
    world.node.finish_spill(&spill, true);
    assert_eq!(world.node.keyspace().spilled(), 0);
    world.spill();

    assert_eq!(world.line("IDEM a BEGIN f o 1").outcome, Err(Retry::LoadFirst));
    world.load();
    let waiting = std::mem::take(&mut world.session);
    replace(&mut world, "six");
    world.spill();
    world.session = waiting;
    assert_eq!(world.serve("IDEM a BEGIN f o 1").text(), r#"["completed" "six"]"#);
}

#[test]
fn the_oldest_results_spill_and_pending_records_never_do() {
    let mut world = World::new(Durability::Always);
    world.limit_results(8000);
    world.serve("IDEM pending BEGIN f o 5000");
    for n in 0..100 {
        complete(&mut world, &format!("k{n}"), 5000, &"x".repeat(187));
        assert!(world.node.keyspace().resident_bytes() <= 8000);
        assert_eq!(
            world.results.files.is_empty(),
            n < 40,
            "no file exists below the limit"
        );
    }
    let is_spilled = |key: &str| {
        world
            .node
            .keyspace()
            .get(0, key.as_bytes())
            .unwrap()
            .reference()
            .is_some()
    };
    let spilled: Vec<_> = (0..100).map(|n| is_spilled(&format!("k{n}"))).collect();
    assert!(spilled.is_sorted_by(|older, newer| older >= newer) && spilled[59] && !spilled[70]);
    assert!(!is_spilled("pending"));
}

#[test]
fn lifetimes_within_a_factor_of_two_share_a_file() {
    let mut world = spilling();
    for (key, ttl_ms) in [("a", 5000), ("b", 8000), ("c", 20_000), ("d", 600_000_000)] {
        complete(&mut world, key, ttl_ms, "r");
    }
    let file = |key: &[u8]| {
        world
            .node
            .keyspace()
            .get(0, key)
            .unwrap()
            .reference()
            .unwrap()
            .file
    };
    assert_eq!((file(b"a"), world.results.files.len()), (file(b"b"), 3));
}

#[test]
fn writes_wait_behind_a_slow_spill_but_not_behind_a_full_disk() {
    let mut world = World::new(Durability::Always);
    world.limit_results(2 << 20);
    world.line("IDEM running BEGIN f o 60000");
    let stored = (0..10)
        .take_while(|n| complete_large(&mut world, &format!("k{n}"), 1 << 20).is_ok())
        .count();
    assert_eq!(stored, 4);
    assert_eq!(
        world.line("IDEM running COMPLETE f o r").outcome,
        Err(Retry::Later)
    );
    assert_eq!(world.line("EXISTS k0").text(), "1");

    let (spiller, keyspace) = world.node.spilling();
    spiller.set_paused(keyspace, true);
    assert!(world.node.next_spill().is_none());
    assert!(
        world
            .line("IDEM new BEGIN f o 60000")
            .text()
            .starts_with("-MISCONF")
    );
    assert_eq!(world.line("IDEM running COMPLETE f o r").text(), "1");

    let (spiller, keyspace) = world.node.spilling();
    spiller.set_paused(keyspace, false);
    assert_eq!(
        world.line("IDEM new BEGIN f o 60000").text(),
        r#"["acquired"]"#,
        "the backlog delays no write"
    );
}

#[test]
fn a_command_loads_at_most_the_reply_budget() {
    let mut world = spilling();
    let keys: Vec<_> = (0..17).map(|n| format!("k{n}")).collect();
    for key in &keys {
        complete_large(&mut world, key, 4_000_000).unwrap();
        world.spill();
    }
    assert!(
        world
            .serve(&format!("MGET {}", keys.join(" ")))
            .text()
            .starts_with("-ERR the values have more")
    );
    assert_eq!(world.results.reads, 0);
    world.line("MULTI");
    keys.iter()
        .for_each(|key| _ = world.line(&format!("IDEM {key} BEGIN other o 1")));
    assert_eq!(world.line("EXEC").outcome, Err(Retry::LoadFirst));
    assert!(
        (64_000_000..64 << 20).contains(&world.session.memory_bytes()),
        "the loads count before they are read"
    );
    let reply = world.serve("EXEC").text();
    assert_eq!(reply.matches("conflict").count(), 16);
    assert!(reply.ends_with("command not executed]"), "{reply}");
}

/// Sweeps until nothing changes.
fn sweep(world: &mut World) {
    for _ in 0..2 {
        let now = world.now();
        let (spiller, keyspace) = world.node.spilling();
        spiller.sweep(keyspace, now);
        world.spill();
    }
}

/// The number of files that could be removed.
fn unused_files(world: &mut World) -> usize {
    sweep(world);
    let files = world.node.spilling().0.files_mut();
    let unused = Vec::from_iter(files.take_unused().unwrap_or_default());
    files.removed(&unused);
    unused.len()
}

#[test]
fn a_file_stays_while_any_database_or_a_running_snapshot_refers_to_it() {
    let mut world = spilling();
    for db in [0, 1] {
        world.line(&format!("SELECT {db}"));
        complete(&mut world, "a", 5000, "r");
    }
    world.line("FLUSHDB");
    assert_eq!(unused_files(&mut world), 0);
    let (spiller, keyspace) = world.node.spilling();
    spiller.begin_snapshot(keyspace);
    world.line("FLUSHALL");
    assert_eq!(unused_files(&mut world), 0);
    complete(&mut world, "b", 5000, "r");
    assert_eq!(
        world.node.spilling().0.snapshot_list(),
        None,
        "the new file is open"
    );
    world.spill();
    let listed = world.node.spilling().0.snapshot_list().unwrap();
    let lengths = world
        .results
        .files
        .iter()
        .map(|(id, bytes)| (*id, bytes.len() as u64));
    assert!(listed.iter().map(|file| (file.id, file.bytes)).eq(lengths) && listed.len() == 2);
    world.node.spilling().0.end_snapshot(true);
    assert_eq!(unused_files(&mut world), 1);
}

#[test]
fn a_record_that_outlives_its_file_moves_to_a_new_one() {
    let mut world = spilling();
    world.line("SELECT 5");
    for key in ["extended", "persisted", "expiring"] {
        complete(&mut world, key, 5000, key);
    }
    world.line("PEXPIRE extended 900000");
    world.line("PERSIST persisted");
    for (now, expected) in [(5000, 0), (7000, 2), (9000, 0)] {
        world.now = now;
        for _ in 0..2 {
            world.tick();
            world.sync();
        }
        let digest = world.digest();
        assert_eq!(unused_files(&mut world), usize::from(now == 9000));
        let (spiller, keyspace) = world.node.spilling();
        let stragglers = spiller.next_stragglers(keyspace);
        assert_eq!(stragglers.len(), expected, "at {now}");
        for load in stragglers {
            let value = world.results.read(load.db, &load.key, load.reference).unwrap();
            world.node.unspill(&load, &value);
        }
        world.spill();
        assert_eq!(
            (world.digest(), world.node.keyspace().resident_bytes()),
            (digest, 0)
        );
    }
}

#[test]
fn an_unreadable_straggler_is_retried_and_its_emptied_file_waits_for_snapshots() {
    let mut world = spilling();
    complete(&mut world, "expiring", 1000, "r");
    complete(&mut world, "persisted", 5000, "r");
    world.line("PERSIST persisted");
    let mut found = Vec::new();
    for (now, expected) in [(7000, 1), (60_000, 0), (70_000, 1), (130_000, 0), (140_000, 1)] {
        world.now = now;
        for _ in 0..2 {
            world.tick();
            world.sync();
        }
        let now = world.now();
        let (spiller, keyspace) = world.node.spilling();
        spiller.sweep(keyspace, now);
        found = spiller.next_stragglers(keyspace);
        assert_eq!(found.len(), expected, "at {now}");
        world.spill();
    }
    let load = &found[0];
    let value = world.results.read(load.db, &load.key, load.reference).unwrap();
    world.node.unspill(load, &value);
    sweep(&mut world);
    let files = world.node.spilling().0.files_mut();
    let (unused, dead) = (files.take_unused().unwrap(), files.dead().unwrap());
    assert_eq!(
        (unused.len(), Vec::from_iter(&unused - &dead)),
        (2, vec![load.reference.file])
    );
}

#[test]
fn idem_max_ttl_ms_bounds_begin_but_not_once() {
    let mut world = World::new(Durability::Always);
    assert!(
        world
            .line("IDEM a BEGIN f o 604800001")
            .text()
            .contains("604800000")
    );
    world.node.set_ttl_ms_max(7_776_000_000);
    assert!(
        world
            .line("IDEM a BEGIN f o 7776000001")
            .text()
            .contains("7776000000")
    );
    assert_eq!(
        world.line("IDEM a BEGIN f o 7776000000 HOLD 7776000000").text(),
        r#"["acquired"]"#
    );
    assert!(world.line("ONCE b 604800001").text().contains("604800000"));
}
