//! Items that the table lacks: in result files, and in older log.

use idem_protocol::idem::IdemState;
use idem_protocol::results::{FileId, Place};
use idem_protocol::wal::{DeleteReason, Record, SubRecords};
use idem_protocol::{Deadline, Lsn, UnixMs};

use crate::support::memory::with_memory_limit;
use crate::support::model::{Model, random_log, records};
use crate::support::*;

const TTL_MS: u64 = 600_000;

fn completed<'a>(key: &'a [u8], deadline_ms: u64, result: &'a [u8]) -> Record<'a> {
    idem(key, deadline_ms, IdemState::Completed, b"f", b"o", result)
}

fn tombstone(key: &[u8], position: Lsn) -> Record<'_> {
    Record::Tombstone {
        key,
        item: Place::new(position.get(), UnixMs::ZERO, Deadline::at(TTL_MS)),
    }
}

/// Runs an operation, and returns the position of its item.
fn complete(log: &mut TestLog, key: &[u8], result: &[u8]) -> Lsn {
    let position = log.group(&[(1, 0, pending(key, TTL_MS, b"f", b"o"))]);
    log.group(&[(1, 0, completed(key, TTL_MS, result))]);
    position
}

/// Returns the position of `record`.
fn edit(log: &mut TestLog, item: Lsn, record: Record<'_>) -> Lsn {
    let parts = [(0, tombstone(record.key().unwrap(), item)), (0, record)];
    let position = log.end().plus(1);
    log.group(&[(
        1,
        0,
        Record::Transaction {
            records: SubRecords::Slice(&parts),
        },
    )]);
    position
}

fn delete(key: &[u8]) -> Record<'_> {
    Record::Delete {
        key,
        reason: DeleteReason::Command,
    }
}

fn model_digest(log: &TestLog) -> String {
    let mut model = Model::default();
    records(log.path())
        .iter()
        .for_each(|record| model.apply(&record.raw()));
    model.digest()
}

#[test]
fn a_record_that_is_logged_again_is_no_second_execution() {
    let mut log = TestLog::new(0);
    let item = complete(&mut log, b"k", b"r");
    let file = FileId {
        class: 19,
        seal: log.end(),
        nonce: 7,
    };
    log.group(&[(1, 0, Record::Seal { nonce: 7 })]);
    let item = edit(&mut log, item, completed(b"k", TTL_MS, b"r"));
    log.group(&[(1, 0, Record::DropFile { file })]);
    let later = completed(b"k", TTL_MS + 1, b"r");
    let mut value = Vec::new();
    let item = edit(&mut log, item, later);
    let Record::IdempotencyPut { record, .. } = later else {
        unreachable!()
    };
    record.encode(&mut value);
    edit(&mut log, item, string(b"k", &value));
    let item = log.end();
    log.group(&[(1, 0, later)]);
    let sandbox = Sandbox::copy_of(&log);
    assert_eq!(
        sandbox.column("history data k", 0, "event"),
        [
            "acquired",
            "completed",
            "rewritten",
            "deadline",
            "persisted",
            "deadline"
        ]
    );
    assert_eq!(
        sandbox.json("dump data --opcode DropFile", 0)["result_file"],
        file.name()
    );
    sandbox.run("verify data --deep", 0);

    edit(&mut log, item, completed(b"k", TTL_MS + 1, b"another result"));
    Sandbox::copy_of(&log).run("verify data --deep", 8);
}

#[test]
fn old_items_need_no_memory_and_are_still_checked() {
    let mut log = TestLog::with(0, 4 << 20, 0);
    let [deleted, replaced, ..] = [b"a", b"m", b"b", b"c", b"d"].map(|key| complete(&mut log, key, b"r"));
    for number in 0..1100_u32 {
        complete(&mut log, &number.to_le_bytes(), &vec![b'v'; 64 << 10]);
    }
    edit(&mut log, deleted, delete(b"a"));
    let sandbox = Sandbox::new("new-empty");
    let dir = log.path().to_str().unwrap().to_owned();
    let run = |line: String, exit| {
        let output = with_memory_limit(&Vec::from_iter(line.split(' ').chain(["--json"])));
        assert_eq!(code(&output), exit, "{line}: {}", stderr(&output));
        objects(&output)
    };
    let new = sandbox.path("new");
    let digest = model_digest(&log);
    for line in [
        format!("restore {dir} --verify --into {}", new.display()),
        format!("replay {}", new.display()),
    ] {
        assert_eq!(run(line, 0)[0]["digest"], digest);
    }

    log.group(&[
        (1, 0, delete(b"b")),
        (1, 0, pending(b"c", TTL_MS, b"f", b"o")),
        (1, 0, completed(b"d", TTL_MS, b"r")),
    ]);
    let mut merged = completed(b"m", TTL_MS, b"another result");
    if let Record::IdempotencyPut { is_merged, .. } = &mut merged {
        *is_merged = true;
    }
    edit(&mut log, replaced, merged);
    let findings = run(format!("verify {dir} --deep"), 8);
    let kinds = Vec::from_iter(findings.iter().filter_map(|line| line["kind"].as_str()));
    assert_eq!(
        kinds,
        [
            "tombstone_missing",
            "begun_while_live",
            "completed_twice",
            "merged_over_record"
        ]
    );
}

#[test]
fn a_repair_keeps_one_item_of_a_key_whose_tombstone_is_lost() {
    let mut log = TestLog::with(0, 24 << 20, 0);
    let item = complete(&mut log, b"k", b"first");
    let damaged = edit(&mut log, item, string(b"k", b"damaged"));
    complete(&mut log, b"k", b"second");
    (0..20).for_each(|_| _ = log.group(&[(1, 0, string(b"filler", &vec![0; 1 << 20]))]));
    let at = log.find(b"damaged");
    log.damage(|bytes| bytes[at] ^= 1);
    let sandbox = Sandbox::copy_of(&log);
    let report = sandbox.json("restore data --into new --yes", 0);
    assert_eq!(
        (&report["keys"], &report["damage_lsn"]),
        (&1.into(), &(damaged.get() - 1).into())
    );
    assert_eq!(
        sandbox.column("replay new --key k --values", 0, "result"),
        ["second"]
    );
}

#[test]
fn the_log_replaces_missing_and_damaged_files() {
    let mut recovered = 0;
    for seed in seeds(12) {
        let log = random_log(seed, 20);
        let sandbox = Sandbox::copy_of(&log);
        std::fs::create_dir_all(sandbox.path("data/results")).unwrap();
        for file in sandbox.list("data/results") {
            match seed % 2 {
                0 => sandbox.remove(&file),
                _ => sandbox.edit(&file, |bytes| bytes[30] ^= 1),
            }
        }
        recovered += stderr(&sandbox.run("restore data --into new --verify", 0))
            .matches("recovered from the log")
            .count();
        assert_eq!(
            sandbox.json("replay new", 0)["digest"],
            model_digest(&log),
            "seed {seed}"
        );
    }
    assert!(recovered > 0);
}

#[test]
fn no_damaged_byte_loses_a_key_and_a_missing_file_needs_consent() {
    let mut log = TestLog::new(0);
    complete(&mut log, b"k", b"result");
    let sandbox = Sandbox::copy_of(&log);
    sandbox.run("restore data --into old", 0);
    let file = sandbox.list("old/results").remove(0);
    let bytes = std::fs::read(sandbox.path(&file)).unwrap();
    let item_end = bytes.windows(6).position(|window| window == b"result").unwrap() + 6;
    for at in (0..bytes.len()).step_by(idem_harness::env::quick_or_long(11, 1)) {
        sandbox.edit(&file, |bytes| bytes[at] ^= 1);
        assert_eq!(
            sandbox.column("verify old", 4, "key").contains(&"k".into()),
            at < item_end,
            "{at}"
        );
        sandbox.run("restore old --into new --verify", 0);
        sandbox.run("verify new --deep", 0);
        assert_eq!(
            sandbox.json("replay new", if at < item_end { 4 } else { 0 })["keys"],
            1
        );
        sandbox.remove("new");
        sandbox.edit(&file, |bytes| bytes[at] ^= 1);
    }
    sandbox.remove(&file);
    assert_eq!(sandbox.column("verify old", 4, "verdict").pop().unwrap(), "ROT");
    sandbox.expect("replay old --key k", 4, "keys are unknown");
    sandbox.expect("restore old --into new", 1, "--yes");
    assert_eq!(sandbox.json("restore old --into new --yes", 0)["lost_files"], 1);
}
