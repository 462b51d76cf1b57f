//! A log that tests write record by record.

use std::path::{Path, PathBuf};

use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::wal::{DeleteReason, PackedHash, Pair, Record, SubRecords};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::batch::{NotReserved, Spare};
use idem_wal::recovery::{NullSink, OpenParams, Opened, VerifyOptions, open, verify_log};
use idem_wal::segment::make_spare;
use idem_wal::storage::DiskStorage;
use tempfile::TempDir;

/// 2026-01-01T00:00:00Z.
pub const START_MS: u64 = 1_767_225_600_000;
/// Small, so that a test can fill several segments.
pub const SEGMENT_BYTES: u64 = 1 << 16;

/// A data directory that is being written.
pub struct TestLog {
    directory: TempDir,
    storage: DiskStorage,
    pub opened: Option<Opened<DiskStorage>>,
    seed: u8,
    spares: u32,
    segment_bytes: u64,
    /// The clock at the next start, in milliseconds after [`START_MS`].
    pub now_ms: u64,
}

impl TestLog {
    /// A new log that starts at [`START_MS`]. `seed` determines the node and cluster ids.
    pub fn new(seed: u8) -> TestLog {
        TestLog::with(seed, SEGMENT_BYTES, 0)
    }

    pub fn with(seed: u8, segment_bytes: u64, now_ms: u64) -> TestLog {
        let directory = super::tempdir();
        let storage = DiskStorage::create(directory.path()).unwrap();
        let mut log = TestLog {
            directory,
            storage,
            opened: None,
            seed,
            spares: 0,
            segment_bytes,
            now_ms,
        };
        log.reopen();
        log
    }

    /// Runs recovery and starts a new epoch, like a server restart.
    pub fn reopen(&mut self) {
        self.opened = None;
        let options = VerifyOptions {
            retain_tail: true,
            all_snapshots: false,
            live: false,
        };
        let report = verify_log(&self.storage, &options, &mut NullSink);
        let mut next = self.seed;
        let params = OpenParams {
            now: UnixMs::new(START_MS + self.now_ms),
            segment_bytes: self.segment_bytes,
            entropy: Box::new(move || {
                next = next.wrapping_add(1);
                [next; 16]
            }),
        };
        self.seed += 16;
        self.opened = Some(open(&self.storage, report, params).unwrap());
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub fn end(&self) -> Lsn {
        self.opened.as_ref().unwrap().batch.appended()
    }

    /// Writes a group of records `(milliseconds after the start, database, record)` without a sync; returns its end.
    pub fn write(&mut self, records: &[(u64, u8, Record<'_>)]) -> Lsn {
        let opened = self.opened.as_mut().unwrap();
        let bytes = records.iter().map(|(_, _, record)| record.encoded_len()).sum();
        if let Err(NotReserved::NeedsSpare { bytes }) = opened.batch.reserve(bytes) {
            let spare = Spare {
                number: self.spares,
                bytes,
            };
            self.spares += 1;
            make_spare(&self.storage, spare, &mut || {}).unwrap();
            opened.batch.spare_ready(spare);
        }
        opened.batch.reserve(bytes).unwrap();
        for (ms, db, record) in records {
            opened.batch.append(UnixMs::new(START_MS + ms), *db, record);
        }
        let mut group = opened.batch.take(Vec::new()).unwrap();
        opened.writer.write(&mut group).unwrap();
        opened.batch.appended()
    }

    /// Writes and syncs a group.
    pub fn group(&mut self, records: &[(u64, u8, Record<'_>)]) -> Lsn {
        let end = self.write(records);
        self.opened.as_mut().unwrap().writer.sync().unwrap();
        end
    }

    /// Writes and syncs a proof frame.
    pub fn write_proof(&mut self) {
        let opened = self.opened.as_mut().unwrap();
        assert!(opened.batch.take_proof());
        opened.writer.write_proof().unwrap();
        opened.writer.sync().unwrap();
    }

    /// Writes a proof frame and the clean mark.
    pub fn shut_down(&mut self) {
        self.opened.as_mut().unwrap().writer.shut_down().unwrap();
        self.opened = None;
    }

    /// The segments, in order.
    pub fn segments(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.path().join("wal")).unwrap();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|end| end == "wal"));
        paths.sort();
        paths
    }

    /// Changes the bytes of the newest segment.
    pub fn damage(&self, change: impl FnOnce(&mut Vec<u8>)) {
        let path = self.segments().pop().unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        change(&mut bytes);
        std::fs::write(path, bytes).unwrap();
    }

    /// Offset of `needle` in the newest segment.
    pub fn find(&self, needle: &[u8]) -> usize {
        let bytes = std::fs::read(self.segments().pop().unwrap()).unwrap();
        let found = bytes.windows(needle.len()).position(|window| window == needle);
        found.expect("the bytes are in the newest segment")
    }
}

pub fn pending<'a>(key: &'a [u8], deadline_ms: u64, fingerprint: &'a [u8], owner: &'a [u8]) -> Record<'a> {
    idem(key, deadline_ms, IdemState::Pending, fingerprint, owner, b"")
}

pub fn idem<'a>(
    key: &'a [u8],
    deadline_ms: u64,
    state: IdemState,
    fingerprint: &'a [u8],
    owner: &'a [u8],
    result: &'a [u8],
) -> Record<'a> {
    Record::IdempotencyPut {
        key,
        deadline: Deadline::at(START_MS + deadline_ms),
        record: IdemRecord {
            state,
            fingerprint,
            owner,
            result,
            label: Label::NONE,
        },
        is_merged: false,
    }
}

pub fn string<'a>(key: &'a [u8], value: &'a [u8]) -> Record<'a> {
    Record::StringPut {
        key,
        deadline: Deadline::NONE,
        value,
    }
}

/// A key that every kind of output has to escape.
pub const BINARY_KEY: &[u8] = b"\x00bin \\ \xff\xc3\xa9\x7f";
/// The escaped form of [`BINARY_KEY`].
pub const BINARY_KEY_TEXT: &str = "\\x00bin \\\\ \\xffé\\x7f";

/// A cleanly closed log with every opcode.
pub fn sample() -> TestLog {
    let mut log = TestLog::new(0);
    log.group(&[(10, 0, pending(b"pay:1", 60_010, b"fp-1", b"worker-1"))]);
    log.group(&[
        (
            20,
            0,
            idem(
                b"pay:1",
                60_010,
                IdemState::Completed,
                b"fp-1",
                b"worker-1",
                b"{\"ok\":true}\n",
            ),
        ),
        (20, 3, pending(b"pay:2", 86_400_020, b"fp-2", b"worker-2")),
    ]);
    log.write_proof();
    let fields = [(&b"name"[..], &b"Ada"[..]), (b"born", b"1815")];
    log.group(&[
        (
            1000,
            3,
            idem(
                b"pay:2",
                86_400_020,
                IdemState::Aborted,
                b"fp-2",
                b"worker-2",
                b"",
            ),
        ),
        (1000, 0, string(b"greeting", b"hello\r\n\\")),
        (
            1001,
            0,
            Record::DeadlinePut {
                key: b"greeting",
                deadline: Deadline::at(START_MS + 5000),
            },
        ),
        (
            1002,
            0,
            Record::HashPut {
                key: b"user:1",
                deadline: Deadline::NONE,
                fields: packed(fields),
            },
        ),
        (
            1003,
            0,
            Record::HashPut {
                key: b"user:1",
                deadline: Deadline::NONE,
                fields: packed([fields[0]]),
            },
        ),
        (
            1004,
            0,
            Record::Delete {
                reason: DeleteReason::Evicted,
                key: b"greeting",
            },
        ),
        (1005, 0, Record::Clock),
        (1006, 3, Record::FlushDb),
        (1007, 0, Record::FlushAll),
    ]);
    let parts = [
        (0, string(b"a", b"1")),
        (
            1,
            idem(b"pay:3", 60_000, IdemState::Completed, b"fp-3", b"worker-3", b""),
        ),
        (
            0,
            Record::Delete {
                reason: DeleteReason::Command,
                key: b"a",
            },
        ),
    ];
    log.group(&[
        (
            2000,
            0,
            Record::Transaction {
                records: SubRecords::Slice(&parts),
            },
        ),
        (2001, 2, string(BINARY_KEY, b"\x01")),
    ]);
    log.shut_down();
    log
}

/// A hash for a record of any lifetime.
pub fn packed<'a>(pairs: impl IntoIterator<Item = Pair<'a>>) -> PackedHash<'static> {
    PackedHash::decode(PackedHash::pack(pairs).unwrap().leak()).unwrap()
}
