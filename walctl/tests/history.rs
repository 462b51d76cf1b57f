//! `walctl history`: every event type, and random logs compared with the model.

use std::path::Path;
use std::process::Output;

use crate::support::model::{Logged, Model, random_log, records};
use crate::support::*;
use idem_protocol::Deadline;
use idem_protocol::idem::IdemState::{Aborted, Completed, Pending};
use idem_protocol::wal::{DeleteReason, Record, SubRecords};
use serde_json::Value;

fn history(dir: &Path, key: &str, options: &[&str]) -> Output {
    walctl(&[&["history", dir.to_str().unwrap(), key], options].concat())
}

const KEY: &[u8] = b"pay:1";

fn deadline<'a>(deadline_ms: u64) -> Record<'a> {
    Record::DeadlinePut {
        key: KEY,
        deadline: if deadline_ms == 0 {
            Deadline::NONE
        } else {
            Deadline::at(START_MS + deadline_ms)
        },
    }
}

fn delete<'a>(reason: DeleteReason) -> Record<'a> {
    Record::Delete { reason, key: KEY }
}

/// A log with every event type for one key, in two databases.
fn eventful() -> TestLog {
    let mut log = TestLog::new(0);
    let put = |deadline_ms, state, owner, result| idem(KEY, deadline_ms, state, b"fp-1", owner, result);
    // One operation completes and expires. The key is then acquired again.
    log.group(&[
        (10, 0, put(60_010, Pending, b"worker-1", b"")),
        (11, 0, pending(b"pay:2", 100, b"fp-2", b"worker-2")),
    ]);
    log.group(&[(20, 0, put(60_010, Completed, b"worker-1", b"done\n"))]);
    log.group(&[(61_000, 0, put(70_000, Pending, b"worker-2", b""))]);
    log.group(&[
        (61_500, 0, put(70_000, Aborted, b"worker-2", b"")),
        (61_600, 0, put(90_000, Pending, b"worker-3", b"")),
        (61_700, 0, string(KEY, b"\x00")),
        (61_701, 0, put(90_000, Pending, b"worker-4", b"")),
    ]);
    // A removed deadline or key must not produce an expiry.
    log.group(&[
        (61_800, 0, put(62_000, Pending, b"worker-4", b"")),
        (61_900, 0, deadline(0)),
        (63_000, 0, deadline(64_000)),
        (63_100, 0, deadline(65_000)),
        (64_500, 0, delete(DeleteReason::Command)),
        (64_600, 0, delete(DeleteReason::Evicted)),
        (66_000, 0, Record::Clock),
    ]);
    let pairs: [(&[u8], &[u8]); 2] = [(b"name", b"Ada"), (b"born", b"1815")];
    let hash = Record::HashPut {
        key: KEY,
        deadline: Deadline::NONE,
        fields: packed(pairs),
    };
    let parts = [
        (3, put(80_000, Pending, b"worker-5", b"")),
        (3, string(b"other", b"1")),
        (3, put(80_000, Completed, b"worker-5", b"")),
    ];
    log.group(&[
        (67_000, 3, hash),
        (67_001, 3, delete(DeleteReason::Command)),
        (
            67_003,
            3,
            Record::Transaction {
                records: SubRecords::Slice(&parts),
            },
        ),
        (67_004, 0, Record::FlushDb),
        (67_005, 3, hash),
        (67_006, 3, Record::FlushDb),
        (67_007, 0, put(90_000, Pending, b"worker-6", b"")),
        (67_008, 0, Record::FlushAll),
        (67_009, 0, put(90_000, Completed, b"worker-7", b"x")),
    ]);
    // Another key's record moves the log's time past the last deadline.
    log.group(&[(95_000, 0, string(b"other", b"2"))]);
    log.shut_down();
    log
}

#[test]
fn every_event_prints_as_text_and_json() {
    let log = eventful();
    for (name, options) in [
        ("history.txt", &[][..]),
        ("history.jsonl", &["--json", "--values"]),
    ] {
        let output = history(log.path(), "pay:1", options);
        assert_eq!((code(&output), stderr(&output)), (0, String::new()), "{name}");
        check_golden(name, &stdout(&output));
    }
}

#[test]
fn events_can_be_filtered_by_database() {
    let log = eventful();
    let all = objects(&history(log.path(), "pay:1", &["--json"]));
    for db in [0, 3, 7] {
        let output = history(log.path(), "pay:1", &["--json", "--db", &db.to_string()]);
        let expected: Vec<&Value> = all.iter().filter(|line| line["db"] == db).collect();
        assert_eq!(
            objects(&output).iter().collect::<Vec<_>>(),
            expected,
            "database {db}"
        );
        let unknown = stderr(&output).contains("found no record of the key pay:1");
        assert_eq!((code(&output), unknown), (0, expected.is_empty()));
    }
}

#[test]
fn a_log_without_its_beginning_shows_the_stored_record() {
    let output = Sandbox::new("begins-above-zero").run("history data order:4711", 0);
    assert_contains(&stdout(&output), "stored");
    assert_eq!(stdout(&output).lines().count(), 1);
}

#[test]
fn history_stops_at_damage_unless_told_to_skip_it() {
    let sandbox = Sandbox::new("rot-in-the-middle");
    assert_eq!(
        sandbox.column("history data order:4711", 4, "event"),
        ["acquired"]
    );
    assert!(sandbox.column("history data order:4715", 4, "event").is_empty());
    assert_eq!(
        sandbox.column("history data order:4715 --past-damage", 4, "event"),
        ["acquired", "completed"]
    );
}

/// An event's lsn, database and `tx_index`, and whether it is an expiry.
type EventSummary = (u64, u8, Option<u64>, bool);

fn summarize(line: &Value) -> EventSummary {
    let number = |field: &str| line[field].as_u64();
    (
        number("lsn").unwrap(),
        u8::try_from(number("db").unwrap()).unwrap(),
        number("tx_index"),
        line["event"] == "expired",
    )
}

/// The events according to the model.
fn expected(all: &[Logged], key: &[u8]) -> Vec<EventSummary> {
    let mut model = Model::default();
    let mut events = Vec::new();
    let live = |model: &Model| -> Vec<(Deadline, u8)> {
        let entries = model.live().filter(|((_, name), _)| name == key);
        entries.map(|((db, _), (deadline, _))| (*deadline, *db)).collect()
    };
    let is_of_key = |record: &Record<'_>| match record {
        Record::StringPut { key: name, .. }
        | Record::Delete { key: name, .. }
        | Record::DeadlinePut { key: name, .. }
        | Record::HashPut { key: name, .. }
        | Record::IdempotencyPut { key: name, .. } => *name == key,
        _ => false,
    };
    for logged in all {
        let raw = logged.raw();
        let mut expired = live(&model);
        expired.retain(|(deadline, _)| deadline.has_expired(raw.time));
        expired.sort();
        events.extend(expired.iter().map(|(_, db)| (raw.lsn.get(), *db, None, true)));
        let left: Vec<u8> = live(&model)
            .iter()
            .filter(|(deadline, _)| !deadline.has_expired(raw.time))
            .map(|(_, db)| *db)
            .collect();
        let mut happened = |db: u8, part| events.push((raw.lsn.get(), db, part, false));
        match raw.decode().unwrap() {
            Record::Transaction { records } => {
                for (index, (db, part)) in records.iter().enumerate() {
                    if is_of_key(&part) {
                        happened(db, Some(index as u64));
                    }
                }
            }
            Record::FlushAll => left.iter().for_each(|db| happened(*db, None)),
            Record::FlushDb if left.contains(&raw.db) => happened(raw.db, None),
            record if is_of_key(&record) => happened(raw.db, None),
            _ => {}
        }
        model.apply(&raw);
    }
    events
}

const KEYS: [(&[u8], &str); 5] = [
    (b"a", "a"),
    (b"b", "b"),
    (b"order:1", "order:1"),
    (BINARY_KEY, BINARY_KEY_TEXT),
    (b"", ""),
];

#[test]
fn the_events_of_random_logs_match_the_model() {
    let mut expiries = 0;
    for seed in 0..8 {
        let log = random_log(seed, 60);
        let all = records(log.path());
        for (key, text) in KEYS {
            let events = expected(&all, key);
            let output = history(log.path(), text, &["--json"]);
            assert_eq!(code(&output), 0, "{}", stderr(&output));
            let found: Vec<EventSummary> = objects(&output).iter().map(summarize).collect();
            assert_eq!(found, events, "seed {seed}, key {text}");
            expiries += found.iter().filter(|(.., expired)| *expired).count();
        }
    }
    assert!(expiries > 20, "only {expiries} keys expired");
}
