//! A test node on the simulated disk. It uses the real recovery, batch, writer and housekeeper, without threads.
//!
//! [`Model`] is the model that recovery is compared with: the records written and the lsns acknowledged.

use std::cell::RefCell;
use std::collections::BTreeMap;

use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::{FrameHeader, PackedHash, RawRecord, Record, SegmentHeader};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::batch::{Batch, Group, NotReserved};
use idem_wal::control::ControlFile;
use idem_wal::error::WriteError;
use idem_wal::housekeeping::{Housekeeper, HousekeepingParams, Task, TaskEvent};
use idem_wal::recovery::{
    LogReport, OpenError, OpenParams, Opened, RecordLocation, Sink, VerifyOptions, open, verify_log,
};
use idem_wal::snapshot::SnapshotWriter;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{SimDisk, SimStorage, SplitMix, is_crash};
use idem_wal::writer::LogWriter;

/// A segment length that fits a few groups.
pub(crate) const SEGMENT_BYTES: u64 = 4096 + 2048;

/// Collects the data that recovery delivers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recovered {
    pub(crate) records: BTreeMap<Lsn, Vec<u8>>,
    pub(crate) items: u64,
}

impl Sink for Recovered {
    fn reset(&mut self) {
        *self = Recovered::default();
    }

    fn snapshot_item(&mut self, _: &RawRecord<'_>, _: &SnapshotItem<'_>) {
        self.items += 1;
    }

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, _: &Record<'_>) {
        self.records.insert(raw.lsn, raw.bytes.to_vec());
    }
}

/// The written and acknowledged records, as a client would know them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    /// The record last written at each lsn.
    pub(crate) records: BTreeMap<Lsn, Vec<u8>>,
    /// The log must survive a kill up to this lsn.
    pub(crate) survives_kill: Lsn,
    /// The log must survive a power loss up to this lsn.
    pub(crate) survives_power_loss: Lsn,
}

impl Model {
    /// Drops the records from `end` on, after a start resumed there.
    pub(crate) fn truncate(&mut self, end: Lsn) {
        self.records.split_off(&end);
    }
}

/// When the test node syncs. The server syncs at once unless further groups are queued, but recovery must not rely on that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syncs {
    EachGroup,
    /// Several groups share one sync.
    Shared,
    /// No sync between rotations. It leaves the longest unsynced tails.
    AtRotation,
}

/// Why a step failed.
#[derive(Debug)]
pub(crate) enum StepError {
    /// The machine stopped.
    Crash,
    /// A sync failed: the process ended.
    SyncFailed,
    /// Recovery refused the directory.
    Refused,
    /// Any other I/O error.
    Disk(String),
}

fn step_error(error: WriteError) -> StepError {
    match error {
        WriteError::Retry(error) if is_crash(&error) => StepError::Crash,
        WriteError::Retry(error) => StepError::Disk(error.to_string()),
        WriteError::Fatal(fatal) if is_crash(&fatal.source) => StepError::Crash,
        WriteError::Fatal(_) => StepError::SyncFailed,
    }
}

pub(crate) struct Node {
    pub(crate) writer: LogWriter<SimStorage>,
    pub(crate) batch: Batch,
    pub(crate) control: ControlFile<SimStorage>,
    pub(crate) housekeeper: Housekeeper<SimStorage>,
    pub(crate) syncs: Syncs,
    pub(crate) report: LogReport,
    pub(crate) time: u64,
    storage: SimStorage,
    snapshot: Option<(Lsn, SnapshotWriter<SimStorage>)>,
    finished: Option<idem_wal::snapshot::FinishedSnapshot>,
}

/// A deterministic source of random bytes.
pub(crate) fn entropy(seed: u64) -> Box<dyn FnMut() -> [u8; 16] + Send> {
    let mut rng = SplitMix(seed);
    Box::new(move || {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&rng.next_u64().to_le_bytes());
        bytes[8..].copy_from_slice(&rng.next_u64().to_le_bytes());
        bytes
    })
}

pub(crate) fn verify_disk(disk: &SimDisk, read: &mut Recovered) -> LogReport {
    let options = VerifyOptions {
        retain_tail: true,
        all_snapshots: true,
        live: false,
    };
    verify_log(&disk.storage(), &options, read)
}

impl Node {
    pub(crate) fn start(disk: &SimDisk, syncs: Syncs, seed: u64) -> Result<Node, StepError> {
        let storage = disk.storage();
        let mut read = Recovered::default();
        let options = VerifyOptions {
            retain_tail: true,
            ..VerifyOptions::default()
        };
        let report = verify_log(&storage, &options, &mut read);
        if disk.is_crashed() {
            return Err(StepError::Crash);
        }
        if !report.verdict.starts() {
            return Err(StepError::Refused);
        }
        let params = OpenParams {
            now: UnixMs::new(1_000),
            segment_bytes: SEGMENT_BYTES,
            entropy: entropy(seed),
        };
        let opened = open(&storage, report.clone(), params).map_err(|error| match error {
            OpenError::Io { source, .. } | OpenError::NoSpace { source, .. } if is_crash(&source) => {
                StepError::Crash
            }
            OpenError::Fatal(fatal) if is_crash(&fatal.source) => StepError::Crash,
            OpenError::Fatal(_) => StepError::SyncFailed,
            other => StepError::Disk(other.to_string()),
        })?;
        let Opened {
            writer,
            batch,
            control,
            log_time,
            ..
        } = opened;
        let params = HousekeepingParams {
            pins: Default::default(),
            keep_bytes: 0,
            first_spare: batch.next_spare_number(),
        };
        let housekeeper = Housekeeper::new(storage.clone(), control.clone(), params);
        Ok(Node {
            writer,
            batch,
            control,
            housekeeper,
            syncs,
            report,
            time: log_time.get(),
            storage,
            snapshot: None,
            finished: None,
        })
    }

    /// Updates the model with the recovered log and the new EpochStart.
    pub(crate) fn note_start(&self, model: &mut Model, disk: &SimDisk) {
        let mut read = Recovered::default();
        verify_disk(disk, &mut read);
        model.truncate(self.report.end_lsn);
        model.records.extend(read.records);
        model.survives_kill = self.batch.appended();
        model.survives_power_loss = self.batch.appended();
    }

    fn fetch_spare(&mut self, bytes: u64) -> Result<(), StepError> {
        let events = RefCell::new(Vec::new());
        let result = self.housekeeper.handle(Task::MakeSpare { bytes }, &|event| {
            events.borrow_mut().push(event)
        });
        let crashed = self.storage.is_crashed();
        if result.is_err() {
            return Err(if crashed {
                StepError::Crash
            } else {
                StepError::SyncFailed
            });
        }
        for event in events.into_inner() {
            match event {
                TaskEvent::SpareReady(spare) => self.batch.spare_ready(spare),
                _ if crashed => return Err(StepError::Crash),
                other => return Err(StepError::Disk(format!("{other:?}"))),
            }
        }
        Ok(())
    }

    fn make_room(&mut self, bytes: u64) -> Result<(), StepError> {
        while let Err(refused) = self.batch.reserve(bytes) {
            match refused {
                NotReserved::NeedsSpare { bytes } => self.fetch_spare(bytes)?,
                NotReserved::GroupFull => unreachable!("each group is written immediately"),
            }
        }
        Ok(())
    }

    /// Writes one group, and syncs it if the schedule says so.
    pub(crate) fn group(&mut self, model: &mut Model, records: &[Record<'_>]) -> Result<(), StepError> {
        let bytes = records.iter().map(Record::encoded_len).sum();
        self.make_room(bytes)?;
        for record in records {
            let lsn = self.batch.appended();
            let mut encoded = Vec::new();
            record.encode(lsn, UnixMs::new(self.time), 0, &mut encoded);
            self.batch.append(UnixMs::new(self.time), 0, record);
            model.records.insert(lsn, encoded);
        }
        let mut group = self.batch.take(Vec::new()).expect("records were appended");
        self.write(&mut group)?;
        if self.syncs == Syncs::EachGroup {
            self.sync(model)?;
        }
        model.survives_kill = self.writer.written();
        Ok(())
    }

    fn write(&mut self, group: &mut Group) -> Result<(), StepError> {
        self.writer.write(group).map_err(step_error)
    }

    pub(crate) fn sync(&mut self, model: &mut Model) -> Result<(), StepError> {
        let synced = self.writer.sync().map_err(|fatal| step_error(fatal.into()))?;
        model.survives_power_loss = model.survives_power_loss.max(synced);
        Ok(())
    }

    /// Stores the committed floor, as a server does once a second.
    pub(crate) fn store_floor(&mut self) -> Result<(), StepError> {
        let synced = self.writer.synced();
        let stored = self.control.try_update(|control| control.committed = synced);
        stored.map_err(step_error)
    }

    /// Creates a spare if the batch wants one.
    pub(crate) fn spare(&mut self) -> Result<(), StepError> {
        self.batch
            .wants_spare()
            .map_or(Ok(()), |bytes| self.fetch_spare(bytes))
    }

    /// Writes a proof frame unless the node syncs only at a rotation.
    pub(crate) fn write_proof(&mut self, model: &mut Model) -> Result<(), StepError> {
        match self.syncs {
            Syncs::AtRotation => return Ok(()),
            Syncs::Shared => self.sync(model)?,
            Syncs::EachGroup => {}
        }
        if self.batch.take_proof() {
            self.writer.write_proof().map_err(step_error)?;
            self.sync(model)?;
        }
        Ok(())
    }

    pub(crate) fn shut_down(&mut self, model: &mut Model) -> Result<(), StepError> {
        self.writer.shut_down().map_err(step_error)?;
        model.survives_power_loss = model.survives_power_loss.max(self.writer.synced());
        Ok(())
    }

    /// Runs the next of a snapshot's three steps: begin, write, publish.
    pub(crate) fn snapshot_step(&mut self) -> Result<(), StepError> {
        if let Some(finished) = self.finished.take() {
            if self.writer.synced() < finished.end {
                self.finished = Some(finished);
                return Ok(());
            }
            let task = Task::PublishSnapshot {
                temporary: finished.temporary,
                start: finished.start,
                end: finished.end,
            };
            let failed = RefCell::new(false);
            let result = self.housekeeper.handle(task, &|event| {
                *failed.borrow_mut() |=
                    matches!(event, TaskEvent::Failed { .. } | TaskEvent::SnapshotFailed { .. });
            });
            if self.storage.is_crashed() {
                return Err(StepError::Crash);
            }
            assert!(!failed.into_inner(), "publishing fails only when the disk does");
            return result.map_err(|_| StepError::SyncFailed);
        }
        let failed = |error: std::io::Error| {
            if is_crash(&error) {
                StepError::Crash
            } else {
                StepError::Disk(error.to_string())
            }
        };
        let Some((start, mut writer)) = self.snapshot.take() else {
            let start = self.batch.appended();
            let cluster = self.control.read().cluster;
            let writer = SnapshotWriter::begin(self.storage.clone(), cluster, start).map_err(failed)?;
            self.snapshot = Some((start, writer));
            return Ok(());
        };
        let now = UnixMs::new(self.time);
        let mut items = Vec::new();
        let put = Record::StringPut {
            key: b"key",
            deadline: Deadline::NONE,
            value: b"value",
        };
        put.encode(start, now, 0, &mut items);
        let packed = PackedHash::pack([(&b"field"[..], &b"value"[..])]).unwrap();
        let hash = Record::HashPut {
            key: b"hash",
            deadline: Deadline::NONE,
            fields: PackedHash::decode(&packed).unwrap(),
        };
        hash.encode(self.batch.appended(), now, 0, &mut items);
        writer.items(&items).map_err(step_error)?;
        let known = self.control.read();
        let trailer = SnapshotTrailer {
            end_lsn: self.batch.appended(),
            epoch: self.writer.epoch(),
            end_crc: self.batch.last_record_crc(),
            log_time: now,
            history: known.history,
            databases: vec![(0, 2)],
        };
        self.finished = Some(writer.finish(&trailer).map_err(step_error)?);
        Ok(())
    }
}

/// A numbered key, padded with `filler` bytes.
pub(crate) fn begin_key(number: u64, filler: usize) -> Vec<u8> {
    let mut key = format!("key-{number}-").into_bytes();
    key.resize(key.len() + filler, b'x');
    key
}

pub(crate) fn begin(key: &[u8]) -> Record<'_> {
    Record::IdempotencyPut {
        key,
        deadline: Deadline::at(99_000),
        record: IdemRecord {
            state: IdemState::Pending,
            fingerprint: b"f",
            owner: b"o",
            result: b"",
            label: Label::NONE,
        },
        is_merged: false,
    }
}

/// The record of a COMPLETE.
pub(crate) fn complete<'a>(key: &'a [u8], result: &'a [u8]) -> Record<'a> {
    Record::IdempotencyPut {
        key,
        deadline: Deadline::at(99_000),
        record: IdemRecord {
            state: IdemState::Completed,
            fingerprint: b"f",
            owner: b"o",
            result,
            label: Label::NONE,
        },
        is_merged: false,
    }
}

/// The highest lsn that any intact data proves durable. A brute-force search, independent of the recovery code.
pub(crate) fn provably_durable_lsn(disk: &SimDisk) -> Lsn {
    let mut highest = Lsn::ZERO;
    for name in disk
        .names(Dir::Wal)
        .into_iter()
        .filter(|name| name.ends_with(".wal"))
    {
        let bytes = disk.bytes(Dir::Wal, &name).unwrap();
        let copy = |at: usize| SegmentHeader::decode(bytes.get(at..).unwrap_or_default());
        let Ok(header) = copy(0).or(copy(2048)) else {
            continue;
        };
        for at in (4096..bytes.len()).step_by(8) {
            let Some(frame) = FrameHeader::decode(&bytes[at..], header.salt) else {
                continue;
            };
            if at as u64 + 32 + u64::from(frame.payload_bytes) <= bytes.len() as u64 {
                highest = highest.max(frame.synced);
            }
        }
    }
    for name in disk
        .names(Dir::Snap)
        .into_iter()
        .filter(|name| name.ends_with(".snap"))
    {
        let bytes = disk.bytes(Dir::Snap, &name).unwrap();
        if bytes.len() < 60
            || crc32fast::hash(&bytes[..bytes.len() - 4]).to_le_bytes() != bytes[bytes.len() - 4..]
        {
            continue;
        }
        // No item has the trailer mark as its length, so a forward search finds the trailer.
        let mark = (44..bytes.len() - 8).find(|at| {
            let word = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap());
            word(*at) == u32::MAX && *at + 8 + word(*at + 4) as usize == bytes.len()
        });
        let trailer = mark.and_then(|at| SnapshotTrailer::decode(&bytes[at + 8..bytes.len() - 4]).ok());
        highest = highest.max(trailer.map_or(Lsn::ZERO, |trailer| trailer.end_lsn));
    }
    if let Some(Ok(control)) = disk
        .bytes(Dir::Root, "control")
        .map(|bytes| idem_protocol::control::Control::decode(&bytes))
    {
        highest = highest
            .max(control.clean_end.unwrap_or_default())
            .max(control.committed);
        highest = control
            .history
            .iter()
            .map(|entry| entry.first_lsn)
            .fold(highest, Lsn::max);
    }
    highest
}
