//! `walctl dump` prints exactly one line per record, in order.
//!
//! The test writes random logs and builds the expected lines while writing, without using a reader.

use crate::support::*;
use idem_harness::rng::Rng;
use idem_protocol::Deadline;
use idem_protocol::idem::IdemState;
use idem_protocol::wal::{DeleteReason, Record, SubRecords};
use serde_json::Value;

/// An expected line.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    lsn: u64,
    time_ms: u64,
    opcode: u64,
    tx_index: Option<u64>,
    key: Option<String>,
}

const KEYS: [(&[u8], &str); 4] = [
    (b"a", "a"),
    (b"order:1", "order:1"),
    (b"", ""),
    (BINARY_KEY, BINARY_KEY_TEXT),
];

/// The record's key in escaped form.
fn key(record: &Record<'_>) -> Option<String> {
    let bytes = match record {
        Record::StringPut { key, .. }
        | Record::Delete { key, .. }
        | Record::DeadlinePut { key, .. }
        | Record::HashPut { key, .. }
        | Record::IdempotencyPut { key, .. } => *key,
        _ => return None,
    };
    let known = KEYS.iter().find(|(key, _)| *key == bytes);
    Some(known.unwrap().1.to_owned())
}

/// Generates random records and owns their values.
struct Generator {
    values: [Vec<u8>; 4],
}

impl Generator {
    fn new() -> Generator {
        Generator {
            // Empty, a line break, fake frame magic, and larger than a segment.
            values: [
                Vec::new(),
                b"\r\n".to_vec(),
                b"IFRM\0\0\0".repeat(400),
                vec![b'v'; 70_000],
            ],
        }
    }

    fn value(&self, rng: &mut Rng) -> &[u8] {
        // Large values are rare, to keep the logs small.
        let index = [0, 0, 0, 1, 1, 1, 1, 2, 2, 3][rng.index(10)];
        &self.values[index]
    }

    /// Any record except Transaction and EpochStart.
    fn record(&self, rng: &mut Rng, ms: u64) -> Record<'_> {
        match rng.below(12) {
            0 => Record::Clock,
            1 => Record::FlushAll,
            2 => Record::FlushDb,
            _ => self.part(rng, ms),
        }
    }

    /// A record with a key.
    fn part(&self, rng: &mut Rng, ms: u64) -> Record<'_> {
        const PAIRS: [(&[u8], &[u8]); 2] = [(b"f", b"1"), (b"g", b"")];
        let key = KEYS[rng.index(4)].0;
        let deadline_ms = ms + 1 + rng.below(500);
        let deadline = Deadline::at(START_MS + deadline_ms);
        match rng.below(8) {
            0 => Record::Delete {
                reason: DeleteReason::Command,
                key,
            },
            1 => Record::DeadlinePut { key, deadline },
            2 | 3 => Record::HashPut {
                key,
                deadline,
                fields: packed(PAIRS),
            },
            4 => {
                let state = IdemState::pending((rng.below(2) == 0).then_some(START_MS + deadline_ms));
                idem(key, deadline_ms, state, b"fp", b"owner", b"")
            }
            5 => idem(
                key,
                deadline_ms,
                IdemState::Completed,
                b"fp",
                b"owner",
                self.value(rng),
            ),
            6 => idem(key, deadline_ms, IdemState::Aborted, b"fp", b"owner", b""),
            _ => Record::StringPut {
                key,
                deadline,
                value: self.value(rng),
            },
        }
    }
}

/// A log, and all lines of its dump.
fn random(seed: u64) -> (TestLog, Vec<Row>) {
    let generator = Generator::new();
    let mut rng = Rng::new(seed);
    let mut log = TestLog::new(0);
    // Each start writes an EpochStart.
    let epoch = |lsn: u64, ms: u64| Row {
        lsn,
        time_ms: START_MS + ms,
        opcode: 48,
        tx_index: None,
        key: None,
    };
    let mut rows = vec![epoch(0, 0)];
    let mut ms = 0;
    for _ in 0..30 {
        let parts: Vec<Vec<(u8, Record<'_>)>> = (0..1 + rng.below(6))
            .map(|_| match rng.below(4) {
                0 => (0..1 + rng.below(4))
                    .map(|db| (u8::try_from(db).unwrap(), generator.part(&mut rng, ms)))
                    .collect(),
                _ => Vec::new(),
            })
            .collect();
        let mut group = Vec::new();
        let mut lsn = log.end().get();
        for parts in &parts {
            ms += rng.below(3);
            let record = match &parts[..] {
                [] => generator.record(&mut rng, ms),
                parts => Record::Transaction {
                    records: SubRecords::Slice(parts),
                },
            };
            let row = |tx_index, record: &Record<'_>| Row {
                lsn,
                time_ms: START_MS + ms,
                opcode: u64::from(record.opcode().to_byte()),
                tx_index,
                key: key(record),
            };
            if parts.is_empty() {
                rows.push(row(None, &record));
            }
            let parts = (0..).zip(parts);
            rows.extend(parts.map(|(index, (_, part))| row(Some(index), part)));
            lsn += record.encoded_len();
            group.push((ms, 0, record));
        }
        // Unsynced groups are printed too.
        let end = if rng.below(3) == 0 {
            log.write(&group)
        } else {
            log.group(&group)
        };
        assert_eq!(end.get(), lsn, "the expected lsns match the writer");
        match rng.below(10) {
            0 if group
                .iter()
                .any(|(_, _, record)| !matches!(record, Record::Clock)) =>
            {
                log.write_proof()
            }
            1 => {
                log.reopen();
                rows.push(epoch(lsn, ms));
            }
            _ => {}
        }
    }
    (log, rows)
}

fn row(line: &Value) -> Row {
    Row {
        lsn: line["lsn"].as_u64().unwrap(),
        time_ms: line["time_ms"].as_u64().unwrap(),
        opcode: line["opcode"].as_u64().unwrap(),
        tx_index: line["tx_index"].as_u64(),
        key: line["key"].as_str().map(str::to_owned),
    }
}

#[test]
fn every_record_that_was_written_is_one_line() {
    let mut segments = 0;
    let mut lines = 0;
    for seed in seeds(20) {
        let (mut log, expected) = random(seed);
        if seed % 2 == 0 {
            log.shut_down();
        }
        segments += log.segments().len();
        lines += expected.len();
        let dir = log.path().to_str().unwrap();
        for options in [&["--json"][..], &["--json", "--values"], &["--json", "--frames"]] {
            let output = walctl(&[&["dump", dir], options].concat());
            assert_eq!(code(&output), 0, "seed {seed}: {}", stderr(&output));
            // With --frames a group has an object of its own.
            let found: Vec<Row> = objects(&output)
                .iter()
                .filter(|line| line["opcode"].is_u64())
                .map(row)
                .collect();
            assert_eq!(found, expected, "seed {seed} {options:?}");
        }
        let human = stdout(&walctl(&["dump", dir]));
        assert_eq!(human.lines().count(), expected.len(), "seed {seed}");
    }
    assert!(segments > 40 && lines > 1_500, "{segments} {lines}");
}
