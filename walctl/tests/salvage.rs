//! `walctl restore` without a point, on damaged directories.

use std::ops::Range;

use idem_harness::rng::Rng;
use idem_protocol::wal::{RawRecord, Record};
use serde_json::Value;

use crate::support::model::{Logged, Model, random_log, records};
use crate::support::*;

/// Repairs `data` into `new`. With `loss`, checks that the report contains this text and that `--yes` is required.
#[track_caller]
fn repair(sandbox: &Sandbox, loss: Option<&str>) -> Value {
    let mut line = "restore data --into new".to_owned();
    if let Some(loss) = loss {
        sandbox.expect(&line, 1, loss);
        assert!(!sandbox.path("new").exists());
        line += " --yes";
    }
    sandbox.run(&line, 0);
    // Only this flag gives a digest. It reads the source, so it is independent of the files in `new`.
    let restored = sandbox.json("restore data --into unused --verify --dry-run", 0);
    assert_eq!(sandbox.column("verify new --deep", 0, "letter"), ["A"]);
    assert_eq!(sandbox.json("replay new", 0)["digest"], restored["digest"]);
    restored
}

#[test]
fn every_fixture_is_repaired_with_the_expected_loss() {
    for (name, lsn, keys, loss) in [
        ("clean", 8576, 2, None),
        ("killed", 8576, 2, None),
        ("clean-then-junk", 8576, 2, None),
        ("uninitialized-segment", 8576, 2, None),
        ("missing-control", 8576, 2, Some("without a valid control file")),
        ("damaged-control", 8576, 2, Some("without a valid control file")),
        ("unreadable", 8576, 2, Some("without a valid control file")),
        ("stale-control", 8565, 2, None),
        ("rot-in-a-snapshot", 16321, 7, None),
        ("begins-above-zero", 16321, 7, None),
        ("torn", 8724, 3, Some("lsn 8576 to 8650")),
        ("half-written", 8576, 2, Some("lsn 8576 to 8650")),
        ("shorter-copy", 8492, 2, Some("truncated")),
        ("rot-at-the-end", 8492, 2, Some("lsn 8492 to 8576")),
        // The FLUSHDB comes after the damage and is not applied.
        ("rot-in-the-middle", 8576, 3, Some("lsn 147 to 231")),
        ("missing-segment", 8576, 6, Some("lsn 3148 to 5845")),
    ] {
        let restored = repair(&Sandbox::new(name), loss);
        assert_eq!([&restored["lsn"], &restored["keys"]], [lsn, keys], "{name}");
    }
    for (name, exit) in [("foreign-node", 6), ("newer-format", 6), ("new-half-made", 1)] {
        Sandbox::new(name).run("restore data --into new --yes", exit);
    }
}

/// The snapshots of the fixture lie in segments 3 and 4, of 0 to 5.
#[test]
fn the_base_that_reaches_furthest_is_used() {
    let without = |segments: &[usize], snapshots: &[usize]| {
        let sandbox = Sandbox::new("two-snapshots");
        for (dir, indexes) in [("data/wal", segments), ("data/snap", snapshots)] {
            let names = sandbox.list(dir);
            indexes.iter().for_each(|index| sandbox.remove(&names[*index]));
        }
        sandbox
    };
    repair(&without(&[1, 3], &[]), None);
    repair(&without(&[0], &[1]), None);
    repair(&without(&[], &[0, 1]), None);
    repair(&without(&[0, 4], &[]), Some("lsn 10981 to 13689"));
    repair(&without(&[3, 4], &[]), Some("lsn 8273 to 13689"));
    repair(&without(&[5], &[]), Some("lsn 13689 to 16321"));
    let sandbox = without(&[4, 5], &[]);
    sandbox.remove("data/control");
    repair(&sandbox, Some("lsn 10981 to 13613"));
    for (sandbox, range) in [
        (without(&[0], &[0, 1]), "lsn 0 to 2857"),
        (without(&[0, 3, 4], &[]), "lsn 13530 to 13613"),
        (without(&[0, 1, 2, 3, 4, 5], &[]), "lsn 0 to the end"),
    ] {
        sandbox.expect("restore data --into new --yes", 5, range);
        assert_eq!(sandbox.list("."), ["./data"]);
    }
}

/// The snapshot covers the corrupt record, so the truncation is the only loss.
#[test]
fn a_truncated_newest_segment_is_reported_after_other_damage() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"corrupt", b"1"))]);
    log.group(&[(2, 0, string(b"kept", &[1; 40_000]))]);
    fixtures::take_snapshot(&log, log.end());
    let at = log.find(b"corrupt");
    log.group(&[(3, 0, string(b"also kept", b"1"))]);
    log.write_proof();
    log.group(&[(4, 0, string(b"lost", &[1; 40_000]))]);
    for (length, live) in [(4096, false), (5000, true)] {
        let sandbox = Sandbox::copy_of(&log);
        let _server = live.then(|| sandbox.lock("data"));
        let segments = sandbox.list("data/wal");
        sandbox.edit(&segments[0], |bytes| bytes[at] ^= 1);
        sandbox.edit(&segments[1], |bytes| bytes.truncate(length));
        assert_eq!(repair(&sandbox, Some("truncated"))["keys"], 3);
    }
}

#[test]
fn a_segment_missing_from_a_live_directory_is_not_mistaken_for_retention() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"kept", &[1; 40_000]))]);
    fixtures::take_snapshot(&log, log.end());
    log.group(&[(2, 0, string(b"lost", b"1"))]);
    log.group(&[(3, 0, string(b"left behind", &[1; 40_000]))]);
    let sandbox = Sandbox::copy_of(&log);
    let _server = sandbox.lock("data");
    sandbox.remove(&sandbox.list("data/wal")[0]);
    assert_eq!(repair(&sandbox, Some("these records are missing"))["keys"], 1);
}

#[test]
fn a_snapshot_taken_without_concurrent_writes_needs_no_log() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"a", b"1"))]);
    fixtures::take_snapshot(&log, log.end());
    let sandbox = Sandbox::copy_of(&log);
    sandbox.remove("data/wal");
    sandbox.remove("data/control");
    assert_eq!(repair(&sandbox, Some("all segments are missing"))["keys"], 1);
}

#[test]
fn a_log_without_one_readable_record_is_not_repaired_into_an_empty_one() {
    let sandbox = Sandbox::new("every-record");
    sandbox.edit(&sandbox.list("data/wal")[0], |bytes| bytes.fill(0xff));
    sandbox.expect("restore data --into new --yes", 5, "lsn 0 to");
}

#[test]
fn files_from_a_diverged_copy_are_detected() {
    let [log, diverged] = b"ab".map(|byte| {
        let mut log = TestLog::new(0);
        for _ in 0..3 {
            log.group(&[(1, 0, string(b"key", &[byte; 40_000]))]);
        }
        log
    });
    let sandbox = Sandbox::copy_of(&log);
    std::fs::copy(
        &diverged.segments()[0],
        sandbox.path(&sandbox.list("data/wal")[0]),
    )
    .unwrap();
    sandbox.expect("replay data --to-lsn 40116", 4, "next segment's header");
    repair(&sandbox, Some("next segment's header"));

    let sandbox = Sandbox::copy_of(&log);
    let expected = sandbox.json("replay data", 0);
    fixtures::take_snapshot(&diverged, diverged.end());
    fixtures::write(
        &fixtures::read(&diverged.path().join("snap")),
        &sandbox.path("data/snap"),
    );
    assert_eq!(repair(&sandbox, None)["digest"], expected["digest"]);
}

/// Corrupts one record or frame header, and compares the repair with the model.
#[test]
#[ignore = "slow"]
fn random_damage_keeps_everything_before_it_and_every_idem_record_after_it() {
    let mut salvaged = 0;
    let mut lossless = 0;
    for seed in seeds(40) {
        let mut log = random_log(seed, 25);
        log.shut_down();
        let sandbox = Sandbox::copy_of(&log);
        let all = records(log.path());
        let lines = objects(&sandbox.run("dump data --frames --json", 0));
        let victim = &lines[Rng::new(seed).index(lines.len())];
        let from = victim["lsn"].as_u64().unwrap();
        let lost = match victim["record_bytes"].as_u64() {
            Some(bytes) => from..from + bytes,
            None => {
                from..all
                    .iter()
                    .find(|record| record.lsn.get() == from)
                    .unwrap()
                    .end
                    .get()
            }
        };
        let snapshot_start = sandbox.json("verify data", 0)["snapshot"]["start_lsn"].as_u64();
        let at = usize::try_from(victim["offset"].as_u64().unwrap() + seed % 24).unwrap();
        sandbox.edit(&format!("data/{}", victim["file"].as_str().unwrap()), |bytes| {
            bytes[at] ^= 1
        });

        let lost = Some(lost).filter(|lost| !lost.is_empty() && snapshot_start < Some(lost.end));
        let report = lost
            .as_ref()
            .map(|lost| format!("lsn {} to {}", lost.start, lost.end));
        let restored = repair(&sandbox, report.as_deref());
        lossless += u32::from(lost.is_none());
        salvaged += restored["salvaged_records"].as_u64().unwrap();
        let expected = model_without(&all, lost.unwrap_or(u64::MAX..u64::MAX));
        assert_eq!(restored["digest"], expected.digest(), "seed {seed}: {victim}");
    }
    assert!(salvaged > 10 && lossless > 3, "{salvaged} {lossless}");
}

fn model_without(all: &[Logged], lost: Range<u64>) -> Model {
    let mut model = Model::default();
    for raw in all
        .iter()
        .map(Logged::raw)
        .filter(|raw| !lost.contains(&raw.lsn.get()))
    {
        let parts = match raw.decode().unwrap() {
            Record::Transaction { records } => records.iter().collect(),
            record => vec![(raw.db, record)],
        };
        for (db, part) in parts {
            if raw.lsn.get() < lost.start || matches!(part, Record::IdempotencyPut { .. }) {
                let mut bytes = Vec::new();
                part.encode(raw.lsn, raw.time, db, &mut bytes);
                model.apply(&RawRecord::parse(&bytes).unwrap());
            }
        }
        model.time = raw.time;
    }
    model
}

/// Such a backup is not damaged, and this version cannot restore it.
#[test]
fn a_backup_of_another_format_needs_its_own_version() {
    let sandbox = Sandbox::new("newer-format");
    std::fs::write(sandbox.path("data/backup.txt"), "a marker").unwrap();
    assert_contains(
        &stdout(&sandbox.run("verify data", 6)),
        "Next: use the version that wrote this backup",
    );
}
