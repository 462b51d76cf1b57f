//! Each command on an item that has left the table: its reply, its reads and its limits.

use std::collections::BTreeSet;

use idem_engine::space::Verdict;
use idem_engine::{EvictionPolicy, MemoryLimit, Retry, Space, Write};
use idem_protocol::command::{self, Flags};
use idem_wal::storage::Dir;

use super::{complete, stored};
use crate::support::{ResultFiles, World, check_in};

/// Commands that need the bytes of a completed record under `a`.
pub(super) const READERS: &[&str] = &[
    "EXPIRE a 20",
    "PEXPIRE a 30",
    "EXPIREAT a 50",
    "PEXPIREAT a 70000",
    "PERSIST a",
    "PEXPIRE a 1500 LT",
    "PEXPIRE a 6000 GT",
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

/// A reader that replies `differs` instead of `IOERR` if the bytes are lost.
const MERGE: &str = r#"IDEMMERGE a 32503680000000 "IDM\x01\x01\x01\x01\x04\x00\x00\x00fpdone""#;

/// Commands that must read no value.
pub(super) const OTHERS: &[&str] = &[
    "IDEM a EXTEND f o TTL 6000",
    "SET a v PXAT 1",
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
    "HGET a f",
    "HGETALL a",
    "KEYS a",
    "IDEMSCAN 0 MATCH a COUNT 1000",
    "SCAN 0 MATCH a TYPE string COUNT 1000",
    "DBSIZE",
    "HORIZON",
    "FLUSHDB",
    "FLUSHALL",
];

fn complete_large(world: &mut World, key: &str, bytes: usize) -> Result<(), Retry> {
    world.line(&format!("IDEM {key} BEGIN f o 60000")).outcome?;
    let arguments: [&[u8]; 6] = [b"IDEM", key.as_bytes(), b"COMPLETE", b"f", b"o", &vec![7; bytes]];
    world.run(&arguments).outcome.map(drop)
}

#[test]
fn the_examples_cover_every_data_command() {
    let covered: BTreeSet<_> = READERS
        .iter()
        .chain(OTHERS)
        .chain([&MERGE])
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
fn a_flush_of_stored_records_sets_the_horizon() {
    for line in ["FLUSHDB", "FLUSHALL"] {
        let mut world = stored();
        assert_eq!(world.serve("HORIZON").text(), "nil");
        world.serve(line);
        assert_eq!(world.serve("HORIZON").text(), "0", "{line}");
    }
}

#[test]
fn each_command_gives_the_same_reply_and_reads_only_what_it_needs() {
    for line in READERS.iter().chain(OTHERS).chain([&MERGE]) {
        for script in [
            &[*line][..],
            &["MULTI", line, "EXEC"],
            &["MULTI", "PERSIST a", "PEXPIRE a 9", line, "EXEC"],
        ] {
            let mut worlds = [World::new(), stored()];
            complete(&mut worlds[0], "a", 5000, "result");
            for line in script {
                let [memory, disk] = worlds.each_mut().map(|world| {
                    let executed = world.serve(line);
                    (executed.text(), executed.written, world.contents(world.now()))
                });
                assert_eq!(disk, memory, "{script:?}");
            }
            let needs_value = script.iter().any(|line| READERS.contains(line) || *line == MERGE);
            assert_eq!(
                worlds[1].results.values_read,
                usize::from(needs_value),
                "{script:?}"
            );
            assert_eq!(
                worlds[1].session.memory_bytes(),
                0,
                "the loads end with the reply"
            );
        }
    }
}

#[track_caller]
fn assert_ioerr(world: &mut World, line: &str) {
    let [alone, _, _, exec] = [line, "MULTI", line, "EXEC"].map(|line| world.serve(line));
    for (executed, reply) in [(alone, "-IOERR"), (exec, "[-IOERR")] {
        assert!(
            executed.text().starts_with(reply) && executed.written.is_empty(),
            "{line}: {executed:?}"
        );
    }
}

#[test]
fn a_lost_value_is_an_error_until_a_client_deletes_its_key() {
    let mut world = stored();
    let disk = &world.results.disk;
    assert!(disk.flip(Dir::Results, &disk.names(Dir::Results)[0], 50, 1));
    READERS.iter().for_each(|line| assert_ioerr(&mut world, line));
    let replies = [
        "EXISTS a",
        "PTTL a",
        "SETNX a v",
        "KEYS *",
        "DEL a",
        "DBSIZE",
        "GET a",
    ]
    .map(|line| world.serve(line).text());
    assert_eq!(replies, ["1", "5000", "0", r#"["a"]"#, "1", "0", "nil"]);
}

#[test]
fn a_doubt_is_an_error_until_its_file_is_repaired_hidden_or_expired() {
    for (dir, end) in [Dir::Results, Dir::Index]
        .into_iter()
        .flat_map(|dir| ["repair", "FLUSHDB => OK", "@5000"].map(|end| (dir, end)))
    {
        let mut world = stored();
        let name = &world.results.disk.names(dir)[0];
        let invert = |world: &World| {
            world.results.disk.change(dir, name, |bytes| {
                bytes.iter_mut().for_each(|byte| *byte = !*byte)
            })
        };
        invert(&world);
        for line in READERS
            .iter()
            .chain(OTHERS)
            .filter(|line| line.contains(" a") && !line.starts_with("IDEMSCAN"))
        {
            if dir == Dir::Results || !(line.starts_with("SCAN") || line.starts_with("KEYS")) {
                assert_ioerr(&mut world, line);
            }
        }
        assert_eq!(world.serve("WATCH a").text(), "OK");
        let expected = if end == "repair" {
            invert(&world);
            r#"["completed" "result"]"#
        } else {
            check_in(&mut world, end);
            r#"["acquired"]"#
        };
        assert_eq!(world.serve("IDEM a BEGIN f o 1").text(), expected);
    }
}

#[test]
fn an_item_that_changes_during_its_load_has_the_new_value() {
    let mut world = stored();
    assert_eq!(world.line("IDEM a BEGIN f o 1").outcome, Err(Retry::LoadFirst));
    world.results.load(&mut world.session.loads);
    let waiting = std::mem::take(&mut world.session);
    world.serve("DEL a");
    complete(&mut world, "a", 5000, "new");
    world.store();
    world.session = waiting;
    assert_eq!(world.serve("IDEM a BEGIN f o 1").text(), r#"["completed" "new"]"#);
}

#[test]
fn a_transaction_needs_no_read_after_it_has_hidden_an_item() {
    let mut world = World::new();
    world.results = ResultFiles::new(3);
    complete(&mut world, "a", 5000, "r");
    world.store();
    check_in(
        &mut world,
        "MULTI => OK\nDEL a => QUEUED\nSETNX a v => QUEUED\nEXEC => (none)",
    );
    world.results.load(&mut world.session.loads);
    let waiting = std::mem::take(&mut world.session);
    // The newer filter gets a false hit for the key.
    (0..50).for_each(|n| complete(&mut world, &format!("k{n}"), 5000, "r"));
    world.store();
    world.session = waiting;
    assert_eq!(world.serve("EXEC").text(), "[1 1]");
}

#[test]
fn a_scan_reaches_the_files_after_its_transaction_has_emptied_the_table() {
    let mut world = stored();
    let [.., exec] =
        ["SET x v", "SET y v", "MULTI", "DEL x y", "SCAN 0 COUNT 1", "EXEC"].map(|line| world.serve(line));
    assert_eq!(exec.text(), r#"[2 ["0" ["a"]]]"#);
}

#[test]
fn a_miss_waits_for_the_seal_that_has_discarded_the_draft() {
    let mut world = World::new();
    complete(&mut world, "short", 100, "r");
    complete(&mut world, "long", 9000, "r");
    world.sync();
    world.now = 100;
    world.seal();
    world.index();
    world.node.release(0, usize::MAX);
    let miss = world.serve("EXISTS short");
    assert_eq!((&*miss.text(), miss.depends_on), ("0", world.node.appended()));
}

#[test]
fn the_oldest_items_leave_the_table_and_pending_records_never_do() {
    let mut world = World::new();
    world.serve("IDEM pending BEGIN f o 5000");
    (100..200).for_each(|n| complete(&mut world, &format!("k{n}"), 5000, "r"));
    let bytes = world.node.keyspace().resident_bytes();
    world.seal();
    world.sync();
    world.index();
    world.node.release(bytes * 30 / 100, usize::MAX);
    let has = |key: &str| world.node.keyspace().get(0, key.as_bytes()).is_some();
    assert!(has("pending") && (100..200).all(|n| has(&format!("k{n}")) == (n >= 170)));
}

#[test]
fn lifetimes_within_a_factor_of_two_share_a_file() {
    let mut world = World::new();
    for (key, ttl_ms) in [("a", 5000), ("b", 8000), ("c", 20_000), ("d", 600_000_000)] {
        complete(&mut world, key, ttl_ms, "r");
    }
    world.seal();
    assert!(world.node.catalog().listed().map(|file| file.items).eq([2, 1, 1]));
}

#[test]
fn writes_wait_behind_slow_files_but_not_behind_a_full_disk() {
    let mut world = World::new();
    world.node.limit_backlog(Some(4000));
    world.line("IDEM first BEGIN f o 60000");
    world.line("IDEM second BEGIN f o 60000");
    assert_eq!(
        (0..10)
            .take_while(|n| complete_large(&mut world, &format!("k{n}"), 1000).is_ok())
            .count(),
        4
    );
    assert_eq!(complete_large(&mut world, "first", 4000), Ok(()));
    assert_eq!(complete_large(&mut world, "second", 1), Err(Retry::Later));
    assert_eq!(world.line("EXISTS k0").text(), "1");
    world.node.set_space(Space::Short);
    check_in(
        &mut world,
        "IDEM new BEGIN f o 9 => -MISCONF\nIDEM second COMPLETE f o r => 1\nDEL k0 => 1",
    );
}

#[test]
fn a_stalled_log_refuses_a_write_that_would_wait_for_the_files() {
    let mut world = World::new();
    world.node.limit_backlog(Some(0));
    world.log.mode = crate::support::Mode::NoSpace;
    world.log.reports_stall = true;
    assert!(world.line("IDEM k BEGIN f o 60000").text().contains("MISCONF"));
}

#[test]
fn a_short_disk_refuses_a_transaction_only_if_it_adds_data() {
    let mut world = World::new();
    world.line("IDEM known BEGIN f o 60000");
    world.node.set_space(Space::Short);
    for (key, is_refused) in [("new", true), ("known", false)] {
        world.line("MULTI");
        world.line(&format!("IDEM {key} BEGIN f o 60000"));
        world.line("IDEM known COMPLETE f o r");
        assert_eq!(world.line("EXEC").text().contains("MISCONF"), is_refused);
    }
}

#[test]
fn a_compaction_waits_for_slow_files_before_clients_do() {
    let mut world = World::new();
    world.node.limit_backlog(Some(4000));
    for (key, waits) in [("a", false), ("b", true), ("c", true)] {
        assert_eq!(complete_large(&mut world, key, 1000), Ok(()));
        assert_eq!(
            world.node.files_verdict(Write::Compaction) == Verdict::Wait,
            waits
        );
    }
}

#[test]
fn no_policy_evicts_a_completed_record() {
    for (_, policy) in EvictionPolicy::ALL {
        let mut world = stored();
        complete(&mut world, "b", 5000, "r");
        complete(&mut world, "c", 5000, "r");
        check_in(&mut world, "PERSIST c => 1\nSET other v PX 9000 => OK");
        world.node.limit_memory(MemoryLimit {
            bytes: 1,
            policy,
            idem_evictable: true,
        });
        assert!((0..3).any(|_| world.serve("SET new v").text().starts_with("-OOM")));
        assert_eq!(world.serve("EXISTS a b c").text(), "3");
    }
}

#[test]
fn a_command_loads_at_most_the_reply_budget() {
    let mut world = World::new();
    let keys: Vec<_> = (0..17).map(|n| format!("k{n}")).collect();
    for key in &keys {
        complete_large(&mut world, key, 4_000_000).unwrap();
        world.store();
    }
    assert!(
        world
            .serve(&format!("MGET {}", keys.join(" ")))
            .text()
            .starts_with("-ERR the values have more")
    );
    world.line("MULTI");
    keys.iter()
        .for_each(|key| _ = world.line(&format!("IDEM {key} BEGIN other o 1")));
    assert_eq!(world.line("EXEC").outcome, Err(Retry::LoadFirst));
    world.results.load(&mut world.session.loads);
    assert!((64_000_000..64 << 20).contains(&world.session.memory_bytes()));
    let reply = world.serve("EXEC").text();
    assert!(
        reply.starts_with("-EXECABORT") && reply.contains("64 MiB"),
        "{reply}"
    );
}

#[test]
fn idem_max_ttl_ms_bounds_begin_but_not_once() {
    let mut world = World::new();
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

#[test]
fn a_key_that_returns_from_a_file_counts_twice_until_it_is_gone() {
    let mut world = stored();
    let key = "k".repeat(500);
    complete(&mut world, &key, 5000, "result");
    world.store();
    let lines = ["SET _ v", "DEL _", "SET _ v", "DEL _"];
    let [returned, deleted, plain, _] = lines.map(|line| {
        world.serve(&line.replace('_', &key));
        world.node.keyspace().memory_bytes()
    });
    assert!(returned > plain + 500 && deleted < plain);
}
