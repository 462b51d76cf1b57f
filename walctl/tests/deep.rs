//! `walctl verify --deep`: IDEM transitions, snapshots, and the log before the newest snapshot.

use std::collections::BTreeMap;
use std::process::Output;
use std::time::Duration;

use crate::support::model::{random_log, records};
use crate::support::snapshots::{cluster_of, write_snapshot};
use crate::support::*;
use idem_harness::rng::Rng;
use idem_protocol::idem::{IdemState, Kept, Origin};
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::{Record, SubRecords};
use idem_protocol::{Deadline, Lsn};
use idem_wal::lock::DirLock;
use serde_json::Value;

fn verify(log: &TestLog, options: &[&str]) -> Output {
    walctl(&[&["verify", log.path().to_str().unwrap()], options].concat())
}

/// Returns the contradictions and the verdict.
fn deep(log: &TestLog, expected: i32) -> (Vec<Value>, Value) {
    let before = image(log.path());
    let output = verify(log, &["--deep", "--json"]);
    assert!(image(log.path()) == before, "verify changed the directory");
    assert_eq!(code(&output), expected, "{}{}", stdout(&output), stderr(&output));
    let mut findings = objects(&output);
    let verdict = findings.pop().unwrap();
    findings.retain(|line| line["kind"].is_string());
    (findings, verdict)
}

const FP: &[u8] = b"fp";
const OWNER: &[u8] = b"owner";

fn put(key: &[u8], state: IdemState, deadline_ms: u64) -> Record<'_> {
    let result: &[u8] = if state == IdemState::Completed {
        b"done"
    } else {
        b""
    };
    idem(key, deadline_ms, state, FP, OWNER, result)
}

#[test]
fn invalid_transitions_are_reported_with_location_and_key() {
    use IdemState::{Aborted, Completed, Pending};
    let held = |ms| IdemState::Held {
        until_ms: START_MS + ms,
    };
    for (kind, state, deadline, known) in [
        ("hold_out_of_bounds", held(2), 9_000, None),
        ("hold_out_of_bounds", held(9_001), 9_000, None),
        ("begun_while_live", held(3), 9_000, Some(Pending)),
        ("deadline_out_of_bounds", held(3), 7_776_000_003, None),
        ("begun_while_live", Pending, 9_000, Some(Pending)),
        ("begun_while_live", Pending, 9_000, Some(Completed)),
        ("completed_without_pending", Completed, 9_000, None),
        ("completed_twice", Completed, 9_000, Some(Completed)),
        ("aborted_without_pending", Aborted, 9_000, None),
        ("aborted_without_pending", Aborted, 9_000, Some(Completed)),
        ("deadline_changed", Completed, 9_001, Some(Pending)),
        ("deadline_out_of_bounds", Pending, 2, None),
        ("deadline_out_of_bounds", Pending, 7_776_000_003, None),
    ] {
        let mut log = TestLog::new(0);
        if known.is_some() {
            log.group(&[(1, 3, put(BINARY_KEY, Pending, 9_000))]);
        }
        if known == Some(Completed) {
            log.group(&[(1, 3, put(BINARY_KEY, Completed, 9_000))]);
        }
        assert_eq!(deep(&log, 0).0, [] as [Value; 0], "{kind}");
        let at = log.end();
        log.group(&[(2, 3, put(BINARY_KEY, state, deadline))]);
        let (findings, verdict) = deep(&log, 8);
        assert_eq!(findings.len(), 1, "{kind}: {findings:?}");
        let found = &findings[0];
        assert_eq!(found["kind"], kind);
        assert_eq!(found["key"], BINARY_KEY_TEXT);
        assert_eq!(
            (&found["lsn"], &found["db"], &found["time_ms"]),
            (&at.get().into(), &3.into(), &(START_MS + 2).into())
        );
        assert_eq!(found["file"], "wal/00000000000000000000.wal");
        assert!(found["offset"].as_u64().unwrap() > 4096 && found["finding"].is_string());
        // The verdict is unchanged, because the server still starts.
        assert_eq!(
            (&verdict["verdict"], &verdict["letter"]),
            (&"CLEAN".into(), &"B".into())
        );
        assert_eq!(verdict["deep"]["findings"], 1);
        assert_eq!(code(&verify(&log, &[])), 0);
        let human = stdout(&verify(&log, &["--deep"]));
        assert!(
            human.contains("1 contradictions") && human.contains(kind),
            "{human}"
        );
    }
}

#[test]
fn only_a_record_that_extend_can_write_is_an_extension() {
    let held = |ms| IdemState::Held {
        until_ms: START_MS + ms,
    };
    let pending = IdemState::Pending;
    let far = 7_776_000_051;
    // The state before, with the deadline 9000. Then the record's time, state, deadline, fingerprint and owner.
    for (before, ms, after, deadline, fingerprint, owner, is_valid) in [
        (held(100), 99, held(101), 9_000, FP, OWNER, true),
        (held(100), 50, held(9_000), 9_000, FP, OWNER, true),
        (held(100), 200, held(100), 9_001, FP, OWNER, true),
        (pending, 50, pending, far - 1, FP, OWNER, true),
        (pending, 50, pending, far, FP, OWNER, false),
        (held(100), 100, held(200), 9_000, FP, OWNER, false),
        (held(100), 50, held(99), 9_000, FP, OWNER, false),
        (held(100), 50, held(100), 9_000, FP, OWNER, false),
        (held(100), 50, held(9_001), 9_000, FP, OWNER, false),
        (held(100), 50, held(100), 8_999, FP, OWNER, false),
        (held(100), 50, held(200), 9_001, FP, OWNER, false),
        (held(100), 50, pending, 9_001, FP, OWNER, false),
        (pending, 50, held(200), 9_000, FP, OWNER, false),
        (held(100), 50, held(200), 9_000, &b"other"[..], OWNER, false),
        (held(100), 50, held(200), 9_000, FP, &b"other"[..], false),
    ] {
        let mut log = TestLog::new(0);
        log.group(&[
            (1, 0, put(b"k", before, 9_000)),
            (ms, 0, idem(b"k", deadline, after, fingerprint, owner, b"")),
        ]);
        deep(&log, if is_valid { 0 } else { 8 });
        let sandbox = Sandbox::copy_of(&log);
        let second = if is_valid { "extended" } else { "acquired" };
        assert_eq!(sandbox.column("history data k", 0, "event"), ["acquired", second]);
        if is_valid {
            assert_eq!(sandbox.column("pending data", 0, "since_ms"), [START_MS + 1]);
        }
    }
}

/// Generates valid transitions.
#[derive(Default)]
struct Generator(BTreeMap<Vec<u8>, (u64, IdemState)>);

impl Generator {
    fn next<'a>(&mut self, rng: &mut Rng, key: &'a [u8], ms: u64) -> Record<'a> {
        let live = self.0.get(key).copied().filter(|(deadline, _)| ms < *deadline);
        let (state, deadline) = match live {
            None => (IdemState::Pending, ms + 1 + rng.below(400)),
            Some((deadline, IdemState::Pending)) if rng.below(3) == 0 => (IdemState::Aborted, deadline),
            Some((deadline, IdemState::Pending)) => (IdemState::Completed, deadline),
            // A completed record stays until its deadline.
            Some(_) => return string(b"other", b""),
        };
        if state == IdemState::Aborted {
            self.0.remove(key);
        } else {
            self.0.insert(key.to_vec(), (deadline, state));
        }
        put(key, state, deadline)
    }
}

#[test]
fn valid_random_logs_pass_and_a_missing_begin_is_found() {
    let keys: [&[u8]; 4] = [b"a", b"b", b"order:1", BINARY_KEY];
    let mut found = 0;
    for seed in seeds(10) {
        let mut rng = Rng::new(seed);
        let mut generator = Generator::default();
        let mut ms = 1;
        let mut all: Vec<(u64, u8, Record<'_>)> = Vec::new();
        for _ in 0..150 {
            ms += rng.below(40);
            let key = keys[rng.index(4)];
            let record = generator.next(&mut rng, key, ms);
            all.push((ms, 0, record));
        }
        let mut log = TestLog::new(0);
        let mut rest = &all[..];
        while !rest.is_empty() {
            let size = rest.len().min(1 + rng.index(5));
            let group = &rest[..size];
            // Records with the same time can form a Transaction.
            let parts: Vec<_> = group.iter().map(|(_, db, record)| (*db, *record)).collect();
            if group.iter().all(|(ms, _, _)| *ms == group[0].0) {
                let records = SubRecords::Slice(&parts);
                log.group(&[(group[0].0, 0, Record::Transaction { records })]);
            } else {
                log.group(group);
            }
            rest = &rest[size..];
        }
        let (findings, verdict) = deep(&log, 0);
        assert_eq!(findings, [] as [Value; 0], "seed {seed}");
        assert_eq!(verdict["deep"]["records"], verdict["records"]);

        // Drop the BEGIN of a completed operation.
        let completed = |record: &Record<'_>| matches!(record, Record::IdempotencyPut { record, .. } if record.state == IdemState::Completed);
        let at = all.iter().position(|(_, _, record)| completed(record)).unwrap();
        let key = |record: &Record<'_>| match record {
            Record::IdempotencyPut { key, .. } => key.to_vec(),
            _ => Vec::new(),
        };
        let begin = (0..at)
            .rev()
            .find(|n| key(&all[*n].2) == key(&all[at].2))
            .unwrap();
        let mut log = TestLog::new(0);
        for (number, record) in all.iter().enumerate() {
            if number != begin {
                log.group(&[*record]);
            }
        }
        let (findings, _) = deep(&log, 8);
        assert_eq!(findings[0]["kind"], "completed_without_pending", "seed {seed}");
        found += findings.len();
    }
    assert!(found >= 10);
}

#[test]
fn snapshots_of_random_logs_match_the_replay() {
    let mut compared = 0;
    for seed in 0..12 {
        let log = random_log(seed, 40);
        let output = verify(&log, &["--deep", "--json"]);
        let lines = objects(&output);
        // The random IDEM transitions are invalid, but the snapshots are correct.
        assert!(
            lines.iter().all(|line| line["kind"] != "snapshot_differs"),
            "seed {seed}"
        );
        let verdict = lines.last().unwrap();
        assert_eq!(verdict["deep"]["from_lsn"], 0);
        assert_eq!(verdict["deep"]["to_lsn"], verdict["end_lsn"]);
        compared += verdict["deep"]["snapshots"].as_u64().unwrap();
    }
    assert!(compared > 5, "{compared}");
}

/// Writes a snapshot with a correct trailer and arbitrary items.
fn snapshot(log: &TestLog, start: Lsn, items: &[(u64, u8, Record<'_>)]) {
    let all = records(log.path());
    let last = all.last().unwrap();
    let items: Vec<_> = items
        .iter()
        .map(|(ms, db, record)| (start, *ms, *db, *record))
        .collect();
    let trailer = SnapshotTrailer {
        end_lsn: last.end,
        end_crc: last.raw().crc,
        log_time: last.time,
        ..SnapshotTrailer::default()
    };
    write_snapshot(log.path(), cluster_of(log.path()), start, &items, trailer, &[]);
}

#[test]
fn a_snapshot_with_the_wrong_contents_is_found() {
    let (one, two) = ((1, 0, string(b"a", b"1")), (1, 0, string(b"b", b"2")));
    let expiring = Record::StringPut {
        key: b"b",
        deadline: Deadline::at(START_MS + 9_000),
        value: b"2",
    };
    for (items, expected) in [
        (vec![one, two], 0),
        // Another value, another deadline, one missing, one too many.
        (vec![one, (1, 0, string(b"b", b"other"))], 1),
        (vec![one, (1, 0, expiring)], 1),
        (vec![one], 1),
        (vec![one, two, (1, 1, string(b"b", b"2"))], 1),
    ] {
        let mut log = TestLog::new(0);
        log.group(&[one, two]);
        let start = log.end();
        snapshot(&log, start, &items);
        log.group(&[(2, 0, string(b"c", b"3"))]);
        let (findings, verdict) = deep(&log, if expected == 0 { 0 } else { 8 });
        assert_eq!(
            (findings.len(), &verdict["deep"]["snapshots"]),
            (expected, &1.into())
        );
        for found in findings {
            assert_eq!(found["kind"], "snapshot_differs");
            assert_eq!(found["lsn"], start.get());
            assert_eq!(found["file"], format!("snap/{:020}.snap", start.get()));
            assert_eq!(verdict["letter"], "B");
        }
    }
}

#[test]
fn checking_starts_at_the_snapshot_when_lsn_0_is_gone() {
    let mut log = TestLog::new(0);
    for number in 0..7 {
        log.group(&[(number, 0, string(b"filler", &[b'v'; 20_000]))]);
    }
    let start = log.end();
    let begun = put(b"k", IdemState::Pending, 9_000);
    let Record::IdempotencyPut { record, .. } = &begun else {
        unreachable!()
    };
    let mut value = Vec::new();
    record.encode(&mut value);
    let item = Record::StringPut {
        key: b"k",
        deadline: Deadline::at(START_MS + 9_000),
        value: &value,
    };
    snapshot(&log, start, &[(6, 0, item)]);
    log.group(&[(8, 0, put(b"k", IdemState::Completed, 9_000))]);
    for path in &log.segments()[..2] {
        std::fs::remove_file(path).unwrap();
    }
    let (findings, verdict) = deep(&log, 0);
    assert_eq!(findings.len(), 0);
    let checked = &verdict["deep"];
    assert_eq!(
        (&checked["from_lsn"], &checked["records"]),
        (&start.get().into(), &1.into())
    );
    log.group(&[(9, 0, put(b"other", IdemState::Completed, 9_000))]);
    assert_eq!(deep(&log, 8).0.len(), 1);
}

#[test]
fn damage_before_the_snapshots_is_a_finding_and_checking_resumes_after_it() {
    let first = "data/wal/00000000000000000000.wal";
    let faults: [fn(&mut Vec<u8>); 5] = [
        |bytes| bytes[4200] ^= 1,
        |bytes| bytes[4100] ^= 1,
        |bytes| bytes[..4096].fill(0),
        |bytes| bytes[4208..].fill(0),
        |bytes| bytes.truncate(5000),
    ];
    for (index, (fault, exit)) in faults.into_iter().zip([4, 4, 4, 5, 5]).enumerate() {
        let sandbox = Sandbox::new("two-snapshots");
        sandbox.edit(first, fault);
        assert_eq!(objects(&sandbox.run("verify data --json", 0)).len(), 1);
        let lines = objects(&sandbox.run("verify data --deep --json", exit));
        assert_eq!(lines[0]["file"], first["data/".len()..], "fault {index}");
        assert_eq!(lines[0]["expected_crc"] != lines[0]["found_crc"], index == 0);
        assert_eq!(lines.last().unwrap()["deep"]["snapshots"], 1, "fault {index}");
        assert_contains(
            &stdout(&sandbox.run("verify data --deep", exit)),
            "--deep found problems",
        );
    }
}

#[test]
fn each_finding_that_a_start_tolerates_fails_the_deep_check() {
    const OLD_SNAPSHOT: &str = "data/snap/00000000000000010822.snap";
    const NEW_SNAPSHOT: &str = "data/snap/00000000000000013530.snap";
    let check = |words: &str, exit, damage: &dyn Fn(&Sandbox)| {
        let sandbox = Sandbox::new("two-snapshots");
        damage(&sandbox);
        assert_contains(&stdout(&sandbox.run("verify data", 0)), words);
        let text = stdout(&sandbox.run("verify data --deep", exit));
        assert_contains(&text, words);
        assert_contains(&text, "--deep found problems");
        assert_ne!(sandbox.json("verify data --deep", exit)["deep"]["findings"], 0);
    };
    let flip = |file, at: usize| move |sandbox: &Sandbox| sandbox.edit(file, |bytes| bytes[at] ^= 1);
    check("snapshot cannot be used", 4, &flip(OLD_SNAPSHOT, 60));
    check("snapshot cannot be used", 4, &flip(NEW_SNAPSHOT, 60));
    check(
        "one copy of the segment header",
        4,
        &flip("data/wal/00000000000000013689.wal", 50),
    );
    check("one copy in the control file", 2, &flip("data/control", 30));
    check("not a valid snapshot name", 5, &|sandbox| {
        std::fs::write(sandbox.path("data/snap/old.snap"), b"").unwrap();
    });
    check("a segment between", 5, &|sandbox| {
        std::fs::remove_file(sandbox.path("data/wal/00000000000000002857.wal")).unwrap();
    });
}

#[test]
fn an_uninitialized_segment_is_a_finding_unless_a_server_is_creating_it() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, put(b"k", IdemState::Pending, 9_000))]);
    let name = idem_protocol::wal::segment_name(log.end());
    std::fs::write(log.path().join("wal").join(name), [0; 8192]).unwrap();
    assert_eq!(deep(&log, 2).1["deep"]["findings"], 1);
    let _server = DirLock::exclusive(log.path(), Duration::ZERO).unwrap();
    assert_eq!(deep(&log, 0).1["deep"]["findings"], 0);
}

#[test]
fn a_hundred_findings_are_listed_and_all_are_counted() {
    let mut log = TestLog::new(0);
    let again = |ms| (ms, 0, put(b"k", IdemState::Aborted, 9_000));
    log.group(&(0..250).map(again).collect::<Vec<_>>());
    let (findings, verdict) = deep(&log, 8);
    assert_eq!((findings.len(), &verdict["deep"]["findings"]), (100, &250.into()));
    assert_contains(&stdout(&verify(&log, &["--deep"])), "250 contradictions");
}

#[test]
fn a_live_log_is_checked_up_to_its_synced_mark() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, put(b"k", IdemState::Pending, 9_000))]);
    log.group(&[(2, 0, put(b"k", IdemState::Completed, 9_000))]);
    let end = log.end();
    log.group(&[(3, 0, put(b"k", IdemState::Completed, 9_000))]);
    let _server = DirLock::exclusive(log.path(), Duration::ZERO).unwrap();
    let (findings, verdict) = deep(&log, 0);
    assert_eq!(
        (findings.len(), &verdict["deep"]["to_lsn"]),
        (0, &end.get().into())
    );
    assert_eq!(verdict["live"], true);
}

#[test]
fn output_matches_the_golden_files() {
    let mut log = TestLog::new(0);
    let [begun, done] = [IdemState::Pending, IdemState::Completed].map(|state| put(BINARY_KEY, state, 9_000));
    log.group(&[(1, 3, begun), (2, 3, done), (3, 3, done)]);
    for (name, options) in [
        ("verify-deep.txt", &["--deep"][..]),
        ("verify-deep.jsonl", &["--deep", "--json"]),
    ] {
        check_golden(name, &stdout(&verify(&log, options)));
    }
}

#[test]
fn the_transitions_of_kept_records_are_checked_against_their_ttl() {
    let origin = Origin {
        begun_ms: START_MS + 1,
        created_ms: START_MS,
    };
    let kept = Kept {
        hold_until_ms: START_MS + 10,
        ttl_ms: 9_000,
        origin,
        replaces_released: false,
        is_forgotten: false,
        is_sliding: false,
    };
    let never = Deadline::KEPT.get() - START_MS;
    let completed = IdemState::Completed;
    let released = IdemState::Released(origin);
    let successor = |origin| {
        IdemState::Kept(Kept {
            hold_until_ms: START_MS + 40,
            origin,
            replaces_released: true,
            ..kept
        })
    };
    let resumed = Origin {
        begun_ms: START_MS + 30,
        ..origin
    };
    let younger = Origin {
        created_ms: START_MS + 1,
        ..resumed
    };
    let release = (20, released, 9_020);
    // Each history follows the BEGIN of `kept`. A step has a time, a state and a deadline.
    for (kind, history) in [
        (None, vec![(20, completed, 9_020)]),
        (None, vec![(5, IdemState::Aborted, never)]),
        (
            None,
            vec![(5, IdemState::Kept(kept).with_hold_until(START_MS + 15), never)],
        ),
        (None, vec![release, (30, successor(resumed), never)]),
        (None, vec![release, (30, IdemState::Pending, 9_030)]),
        // BEGIN with REPEAT, after the hold and within it.
        (None, vec![(30, successor(resumed), never)]),
        (Some("wrong_origin"), vec![(30, successor(younger), never)]),
        (Some("begun_while_live"), vec![(5, successor(resumed), never)]),
        (Some("deadline_changed"), vec![(20, completed, 9_001)]),
        (Some("deadline_changed"), vec![(20, completed, never)]),
        (Some("deadline_changed"), vec![(20, released, 9_001)]),
        (Some("wrong_release"), vec![(20, IdemState::Aborted, never)]),
        (Some("wrong_release"), vec![(5, released, 9_005)]),
        (
            Some("wrong_origin"),
            vec![release, (30, successor(younger), never)],
        ),
        (
            Some("deadline_out_of_bounds"),
            vec![release, (30, successor(resumed), 9_030)],
        ),
        (
            Some("completed_without_pending"),
            vec![release, (30, completed, 9_030)],
        ),
    ] {
        let mut log = TestLog::new(0);
        log.group(&[(1, 0, put(b"k", IdemState::Kept(kept), never))]);
        for (time, state, deadline) in &history {
            log.group(&[(*time, 0, put(b"k", *state, *deadline))]);
        }
        let (findings, _) = deep(&log, if kind.is_some() { 8 } else { 0 });
        let kinds = Vec::from_iter(findings.iter().filter_map(|finding| finding["kind"].as_str()));
        assert_eq!(kinds, Vec::from_iter(kind), "{history:?}");
    }
}

#[test]
fn a_begin_may_replace_a_forgotten_record_within_its_hold() {
    let forgotten = Kept {
        hold_until_ms: START_MS + 100,
        ttl_ms: 9_000,
        origin: Origin {
            begun_ms: START_MS + 1,
            created_ms: START_MS,
        },
        replaces_released: false,
        is_forgotten: true,
        is_sliding: false,
    };
    for (created_ms, exit_code) in [(START_MS, 0), (START_MS + 1, 8)] {
        let granted = Kept {
            origin: Origin {
                begun_ms: START_MS + 5,
                created_ms,
            },
            replaces_released: true,
            is_forgotten: false,
            ..forgotten
        };
        let mut log = TestLog::new(0);
        log.group(&[
            (1, 0, put(b"k", IdemState::Kept(forgotten), 9_001)),
            (
                5,
                0,
                put(b"k", IdemState::Kept(granted), Deadline::KEPT.get() - START_MS),
            ),
        ]);
        deep(&log, exit_code);
    }
}
