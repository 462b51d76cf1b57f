//! Random logs with fuzzy snapshots, and a reference model that shares no code with the engine.

use std::collections::BTreeMap;
use std::path::Path;

use idem_engine::Keyspace;
use idem_engine::digest::digest;
use idem_engine::keyspace::ValueRef;
use idem_engine::snapshot::SnapshotCursor;
use idem_harness::rng::Rng;
use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::snapshot::{SnapshotItem, SnapshotTrailer};
use idem_protocol::wal::{DeleteReason, PackedHash, RawRecord, Record, SubRecords, snapshot_name};
use idem_protocol::{Deadline, Epoch, Lsn, UnixMs};
use idem_wal::reader::{LogReader, LogStep, frame_records};
use idem_wal::snapshot::SnapshotWriter;
use idem_wal::storage::{Dir, DiskStorage, Storage};

use super::snapshots::cluster_of;
use super::{BINARY_KEY, START_MS, TestLog, packed};

/// An owned copy of a log record.
#[derive(Clone)]
pub struct Logged {
    pub lsn: Lsn,
    pub end: Lsn,
    pub time: UnixMs,
    pub bytes: Vec<u8>,
}

impl Logged {
    pub fn raw(&self) -> RawRecord<'_> {
        RawRecord::parse(&self.bytes).unwrap()
    }
}

/// All records of a directory from its first segment on.
pub fn records(dir: &Path) -> Vec<Logged> {
    let storage = DiskStorage::open(dir).unwrap();
    let mut reader = LogReader::open(&storage, Lsn::ZERO).unwrap();
    let mut found = Vec::new();
    while let LogStep::Frame { file, frame } = reader.next_step().unwrap() {
        for record in frame_records(file, frame) {
            let raw = record.raw;
            let mut bytes = Vec::new();
            let decoded = raw.decode().unwrap();
            decoded.encode(raw.lsn, raw.time, raw.db, &mut bytes);
            found.push(Logged {
                lsn: raw.lsn,
                end: raw.end(),
                time: raw.time,
                bytes,
            });
        }
    }
    found
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    String(Vec<u8>),
    Hash(PackedHash<'static>),
}

/// The expected state, as a plain map.
#[derive(Clone, Debug, Default)]
pub struct Model {
    keys: BTreeMap<(u8, Vec<u8>), (Deadline, Value)>,
    pub time: UnixMs,
}

impl Model {
    pub fn apply(&mut self, raw: &RawRecord<'_>) {
        self.time = raw.time;
        self.change(raw.db, &raw.decode().unwrap());
    }

    /// The keys that have not expired at the log's time.
    pub fn live(&self) -> impl Iterator<Item = (&(u8, Vec<u8>), &(Deadline, Value))> {
        self.keys
            .iter()
            .filter(|(_, (deadline, _))| !deadline.has_expired(self.time))
    }

    /// The digest of the same keys in a fresh keyspace.
    pub fn digest(&self) -> String {
        let mut keyspace = Keyspace::new(256, [7; 4]);
        for ((db, key), (deadline, value)) in self.live() {
            let record = match value {
                Value::String(value) => Record::StringPut {
                    key,
                    deadline: *deadline,
                    value,
                },
                Value::Hash(fields) => Record::HashPut {
                    key,
                    deadline: *deadline,
                    fields: *fields,
                },
            };
            keyspace.load(UnixMs::ZERO, *db, &SnapshotItem::Record(record));
        }
        digest(&keyspace, self.time).to_string()
    }

    fn change(&mut self, db: u8, record: &Record<'_>) {
        let time = self.time;
        let at = |key: &[u8]| (db, key.to_vec());
        match *record {
            Record::StringPut { key, deadline, value } => {
                self.keys
                    .insert(at(key), (deadline, Value::String(value.to_vec())));
            }
            Record::Delete { key, .. } => _ = self.keys.remove(&at(key)),
            Record::DeadlinePut { key, deadline } => {
                if let Some(entry) = self.keys.get_mut(&at(key))
                    && !entry.0.has_expired(time)
                {
                    entry.0 = deadline;
                }
            }
            Record::HashPut {
                key,
                deadline,
                fields,
            } => {
                self.keys
                    .insert(at(key), (deadline, Value::Hash(packed(fields.iter()))));
            }
            Record::FlushDb => self.keys.retain(|(of, _), _| *of != db),
            Record::FlushAll => self.keys.clear(),
            Record::Transaction { records } => {
                records.iter().for_each(|(db, part)| self.change(db, &part));
            }
            Record::IdempotencyPut {
                key,
                deadline,
                record,
                ..
            } => {
                if record.state == IdemState::Aborted {
                    self.keys.remove(&at(key));
                } else {
                    let mut value = Vec::new();
                    record.encode(&mut value);
                    self.keys.insert(at(key), (deadline, Value::String(value)));
                }
            }
            Record::EpochStart { .. }
            | Record::Horizon(_)
            | Record::Ownership { .. }
            | Record::Clock
            | Record::Seal { .. }
            | Record::Tombstone { .. }
            | Record::DropFile { .. } => {}
        }
    }
}

/// A snapshot in progress.
struct PartialSnapshot {
    cursor: SnapshotCursor,
    start: Lsn,
    items: Vec<u8>,
}

/// An open log of `groups` random groups, with restarts and fuzzy snapshots.
pub fn random_log(seed: u64, groups: u64) -> TestLog {
    let mut rng = Rng::new(seed);
    let mut log = TestLog::new(0);
    let mut state = Keyspace::new(256, [seed; 4]);
    let (mut ms, mut in_progress): (u64, Option<PartialSnapshot>) = (1, None);
    let value = vec![b'v'; 9000];
    let mut ops = Vec::new();
    for _ in 0..groups {
        let mut at = log.end();
        let mut group: Vec<(u64, u8, Vec<u8>)> = Vec::new();
        for _ in 0..1 + rng.below(3) {
            ms += [0, 0, 1, 3, 40, 300][rng.index(6)];
            let db = u8::try_from(rng.below(3)).unwrap();
            let mut bytes = Vec::new();
            random_record(&mut rng, ms, &value, &mut |record| {
                bytes = with_tombstones(&state, UnixMs::new(START_MS + ms), db, *record);
            });
            let raw = RawRecord::parse(&bytes).unwrap();
            state.apply(at, raw.time, db, &raw.decode().unwrap());
            at = at.plus(bytes.len() as u64);
            group.push((ms, db, bytes));
        }
        let raws: Vec<RawRecord<'_>> = group
            .iter()
            .map(|(_, _, bytes)| RawRecord::parse(bytes).unwrap())
            .collect();
        let records: Vec<_> = raws
            .iter()
            .zip(&group)
            .map(|(raw, (ms, db, _))| (*ms, *db, raw.decode().unwrap()))
            .collect();
        log.group(&records);
        match rng.below(12) {
            // The writer writes no proof frame after a group of Clock records.
            0 if records
                .iter()
                .all(|(_, _, record)| matches!(record, Record::Clock)) => {}
            0 => log.write_proof(),
            1 => log.reopen(),
            2 | 3 if in_progress.is_none() => {
                let seal = Record::Seal { nonce: seed };
                state.apply(log.end(), UnixMs::new(START_MS + ms), 0, &seal);
                log.group(&[(ms, 0, seal)]);
                ops = state.catalog_mut().take_ops();
                in_progress = Some(PartialSnapshot {
                    cursor: SnapshotCursor::new(&state, log.end()),
                    start: log.end(),
                    items: Vec::new(),
                });
            }
            _ => {}
        }
        if let Some(mut now) = in_progress.take() {
            let time = UnixMs::new(START_MS + ms);
            let done = now.cursor.step(&state, log.end(), time, 1, &mut now.items);
            if done {
                // A restart would have removed unlisted files.
                idem_results::Writer::new(DiskStorage::open(log.path()).unwrap())
                    .apply(std::mem::take(&mut ops))
                    .unwrap();
                publish(log.path(), &now, time);
            } else {
                in_progress = Some(now);
            }
        }
    }
    log
}

/// Encodes `record` as a primary logs it.
fn with_tombstones(state: &Keyspace, time: UnixMs, db: u8, record: Record<'_>) -> Vec<u8> {
    let mut parts = Vec::new();
    let mut bytes = Vec::new();
    let edits = match record {
        Record::Transaction { records } => records.iter().collect(),
        single => vec![(db, single)],
    };
    for (db, mut edit) in edits {
        let entry = edit
            .key()
            .and_then(|key| state.get(db, key))
            .filter(|entry| !entry.deadline().has_expired(time));
        if let Some(entry) = entry {
            parts.extend(entry.item().map(|item| {
                (
                    db,
                    Record::Tombstone {
                        key: entry.key(),
                        item,
                    },
                )
            }));
            if let (Record::DeadlinePut { key, deadline }, ValueRef::String(value), true) =
                (edit, entry.value(), entry.is_idem())
            {
                edit = Record::put(key, deadline, value);
            }
        }
        parts.push((db, edit));
    }
    let record = match parts[..] {
        [(_, single)] => single,
        _ => Record::Transaction {
            records: SubRecords::Slice(&parts),
        },
    };
    record.encode(Lsn::ZERO, time, db, &mut bytes);
    bytes
}

fn publish(dir: &Path, snapshot: &PartialSnapshot, log_time: UnixMs) {
    let storage = DiskStorage::open(dir).unwrap();
    let all = records(dir);
    let last = all.last().unwrap();
    let epoch = all
        .iter()
        .rev()
        .find_map(|record| match record.raw().decode().unwrap() {
            Record::EpochStart { epoch, .. } => Some(epoch),
            _ => None,
        });
    let mut writer = SnapshotWriter::begin(storage.clone(), cluster_of(dir), snapshot.start).unwrap();
    writer.items(&snapshot.items).unwrap();
    let trailer = SnapshotTrailer {
        end_lsn: last.end,
        epoch: epoch.unwrap_or(Epoch::default()),
        end_crc: last.raw().crc,
        log_time,
        databases: snapshot.cursor.counts().to_vec(),
        ..SnapshotTrailer::default()
    };
    let finished = writer.finish(&trailer).unwrap();
    storage
        .rename(Dir::Snap, &finished.temporary, &snapshot_name(snapshot.start))
        .unwrap();
}

fn random_record(rng: &mut Rng, ms: u64, long: &[u8], take: &mut dyn FnMut(&Record<'_>)) {
    let keys: [&[u8]; 5] = [b"a", b"b", b"order:1", BINARY_KEY, b""];
    let fields: [&[u8]; 4] = [b"f", b"g", b"", b"\xff"];
    let values: [&[u8]; 4] = [b"", b"1", b"\x00\xff\\", long];
    let key = rng.pick(&keys);
    let ends = Deadline::at(START_MS + ms + 1 + rng.below(500) * rng.pick(&[1, 100]));
    let deadline = if rng.below(2) == 0 { Deadline::NONE } else { ends };
    let pairs = [
        (rng.pick(&fields), rng.pick(&values[..3])),
        (rng.pick(&fields), &b"2"[..]),
    ];
    let idem = IdemRecord {
        state: [IdemState::Pending, IdemState::Completed, IdemState::Aborted][rng.index(3)],
        fingerprint: b"fp",
        owner: b"worker",
        result: b"",
        label: Label::NONE,
    };
    let idem = IdemRecord {
        result: if idem.state == IdemState::Completed {
            rng.pick(&values)
        } else {
            b""
        },
        ..idem
    };
    let put = Record::IdempotencyPut {
        key,
        deadline: ends,
        record: idem,
        is_merged: false,
    };
    let string = Record::StringPut {
        key,
        deadline,
        value: rng.pick(&values),
    };
    let delete = Record::Delete {
        reason: DeleteReason::Command,
        key,
    };
    match rng.below(16) {
        0..4 => take(&string),
        4..8 => take(&put),
        8 => take(&delete),
        9 => take(&Record::DeadlinePut { key, deadline }),
        10..13 => take(&Record::HashPut {
            key,
            deadline,
            fields: packed(pairs),
        }),
        13 => take(&Record::Clock),
        14 => {
            let parts = [(0, put), (2, delete), (1, string)];
            take(&Record::Transaction {
                records: SubRecords::Slice(&parts),
            });
        }
        _ if rng.below(4) == 0 => take(&Record::FlushAll),
        _ => take(&Record::FlushDb),
    }
}
