//! The real log on a simulated disk.

use std::error::Error;

use idem_cluster::role::ControlChange;
use idem_engine::{Durability, Log, Node, NodeConfig, Reservation};
use idem_protocol::control::Control;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{RawRecord, Record, scan, snapshot_name};
use idem_protocol::{Lsn, NodeId, UnixMs};
use idem_wal::batch::{NotReserved, Spare};
use idem_wal::reader::snapshot;
use idem_wal::recovery::{self, LogReport, OpenParams, Opened, RecordLocation, Sink, VerifyOptions, rewind};
use idem_wal::segment::make_spare;
use idem_wal::storage::durable::{read_exact_or_end, write_all_at};
use idem_wal::storage::sim::{SimDisk, SimStorage};
use idem_wal::storage::{Dir, Storage, StorageFile};

use crate::rng::Rng;
use crate::sim::env::Env;

/// A segment holds about thirty groups, so that rotations meet the faults.
const SEGMENT_BYTES: u64 = 8192;

/// An error ends the process.
pub(in crate::sim) type DiskResult<T = ()> = Result<T, Box<dyn Error>>;

pub(in crate::sim) struct SimLog {
    pub(super) opened: Opened<SimStorage>,
    pub(super) storage: SimStorage,
    /// All records, also those that a snapshot has replaced, for the invariants. An lsn is an index.
    pub(in crate::sim) bytes: Vec<u8>,
}

impl SimLog {
    /// Recovers the log as a start does. The node is a replica.
    pub(super) fn open(env: &mut Env<'_>, disk: &SimDisk) -> DiskResult<(SimLog, Node, LogReport)> {
        let storage = disk.storage();
        rewind::finish(&storage)?;
        let (Replay { mut node, bytes }, report) = Replay::read(env, disk)?;
        let opened = recovery::open(&storage, report.clone(), open_params(env))?;
        node.open(opened.end_lsn, opened.log_time, opened.epoch);
        node.demote();
        Ok((
            SimLog {
                opened,
                storage,
                bytes,
            },
            node,
            report,
        ))
    }

    pub(in crate::sim) fn prefix(&self, end: Lsn) -> &[u8] {
        &self.bytes[..usize::try_from(end.get()).expect("the log is in memory")]
    }

    pub(in crate::sim) fn synced_bytes(&self) -> &[u8] {
        self.prefix(self.opened.writer.synced())
    }

    /// Writes the open group without a sync.
    pub(in crate::sim) fn write(&mut self) -> DiskResult {
        let group = self.opened.batch.take(Vec::new());
        Ok(group.map_or(Ok(()), |mut group| self.opened.writer.write(&mut group))?)
    }

    pub(in crate::sim) fn close(&mut self) -> DiskResult {
        self.write()?;
        Ok(self.opened.writer.shut_down()?)
    }

    pub(super) fn store(&self, change: &ControlChange) -> DiskResult {
        Ok(self.opened.control.try_update(|control| change.apply(control))?)
    }
}

impl Log for SimLog {
    fn reserve(&mut self, record_bytes: u64) -> Reservation {
        let batch = &mut self.opened.batch;
        match batch.reserve(record_bytes) {
            Ok(()) => Reservation::Granted,
            Err(NotReserved::GroupFull) => Reservation::Wait,
            Err(NotReserved::NeedsSpare { bytes }) => {
                let spare = Spare {
                    number: batch.next_spare_number(),
                    bytes,
                };
                // Only a crash fails here, and the world then ends the process.
                if make_spare(&self.storage, spare, &mut || {}).is_err() {
                    return Reservation::Wait;
                }
                batch.spare_ready(spare);
                self.reserve(record_bytes)
            }
        }
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        record.encode(self.appended(), time, db, &mut self.bytes);
        self.opened.batch.append(time, db, record)
    }

    fn append_raw(&mut self, raw: &RawRecord<'_>, _: &Record<'_>) -> Lsn {
        self.bytes.extend_from_slice(raw.bytes);
        self.opened.batch.append_raw(raw)
    }

    fn appended(&self) -> Lsn {
        self.opened.batch.appended()
    }
}

/// The state and the records that recovery finds on a disk.
pub(in crate::sim) struct Replay {
    pub(in crate::sim) node: Node,
    pub(in crate::sim) bytes: Vec<u8>,
}

impl Replay {
    pub(in crate::sim) fn read(env: &mut Env<'_>, disk: &SimDisk) -> DiskResult<(Replay, LogReport)> {
        let mut replay = Replay {
            node: empty_node(env.rng.next(), env.shard.is_some()),
            bytes: Vec::new(),
        };
        let options = VerifyOptions {
            retain_tail: true,
            ..VerifyOptions::default()
        };
        let report = recovery::verify_log(&disk.storage(), &options, &mut replay);
        if let Some(base) = &report.snapshot {
            let file = read_file(&disk.storage(), Dir::Snap, &snapshot_name(base.header.start_lsn))?;
            replay.bytes = [&env.replaced_logs[&file][..], &replay.bytes].concat();
        }
        Ok((replay, report))
    }
}

/// `seed` names the result files.
pub(in crate::sim) fn empty_node(seed: u64, is_shard: bool) -> Node {
    Node::new(NodeConfig {
        databases: 1,
        hash_seed: [seed, 1, 2, 3],
        policy: Durability::Always,
        bulk_bytes_max: 1 << 20,
        is_shard,
    })
}

pub(super) fn read_file(storage: &SimStorage, dir: Dir, name: &str) -> DiskResult<Vec<u8>> {
    let file = storage.open(dir, name)?;
    let mut bytes = vec![0; usize::try_from(file.len()?)?];
    read_exact_or_end(&file, 0, &mut bytes)?;
    Ok(bytes)
}

impl Sink for Replay {
    fn reset(&mut self) {
        self.node.reset();
        self.bytes.clear();
    }

    fn snapshot_item(&mut self, raw: &RawRecord<'_>, item: &SnapshotItem<'_>) {
        self.node.recover_item(raw.lsn, raw.time, raw.db, item);
    }

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, record: &Record<'_>) {
        self.node.recover(raw.end(), raw.time, raw.db, record);
        self.bytes.extend_from_slice(raw.bytes);
    }
}

fn open_params(env: &mut Env<'_>) -> OpenParams {
    let mut rng = Rng::new(env.rng.next());
    OpenParams {
        now: env.wall_time(0),
        segment_bytes: SEGMENT_BYTES,
        entropy: Box::new(move || (u128::from(rng.next()) << 64 | u128::from(rng.next())).to_le_bytes()),
    }
}

/// A disk with the empty log of a cluster node that knows of `epoch`.
pub(in crate::sim) fn empty_disk(env: &mut Env<'_>, node: NodeId, epoch: u64) -> SimDisk {
    let disk = SimDisk::with_page_bytes(env.mix.page_bytes);
    let prepare = |control: &mut Control| (control.node, control.newest_epoch.number) = (node, epoch);
    recovery::create_cluster_log(&disk.storage(), open_params(env), prepare)
        .expect("a new disk has no faults");
    disk
}

/// The received parts of a whole copy.
#[derive(Default)]
pub(super) struct Parts {
    /// The start lsn of the snapshot, if there is one.
    pub(super) snapshot: Option<Lsn>,
    pub(super) files: Vec<(Dir, String, Vec<u8>)>,
    /// The log from the snapshot's start.
    pub(super) records: Vec<u8>,
}

/// A disk with a complete copy, whose log ends at `end`.
pub(super) fn copied_disk(
    env: &mut Env<'_>,
    mut control: Control,
    parts: &Parts,
    end: Lsn,
) -> DiskResult<SimDisk> {
    let disk = SimDisk::with_page_bytes(env.mix.page_bytes);
    let storage = disk.storage();
    for (dir, name, bytes) in &parts.files {
        storage.create_dir(*dir)?;
        let file = storage.create(*dir, name)?;
        write_all_at(&file, 0, bytes)?;
        file.sync_data()?;
        storage.sync_dir(*dir)?;
    }
    if let Some(start) = parts.snapshot {
        let read = snapshot::read(
            &storage,
            &snapshot_name(start),
            Some(control.cluster),
            &mut |_, _| {},
        );
        control.history = read.map_err(|problem| problem.to_string())?.trailer.history;
        control.history.retain(|entry| entry.first_lsn < start);
        control.newest_snapshot = Some(start);
    }
    env.coverage.copies_with_results += u64::from(parts.files.len() > 1);
    let opened = recovery::begin_copy(
        &storage,
        control,
        parts.snapshot.unwrap_or_default(),
        open_params(env),
    )?;
    let mut log = SimLog {
        opened,
        storage,
        bytes: Vec::new(),
    };
    for (_, raw) in scan::records(&parts.records).take_while(|(_, raw)| raw.lsn < end) {
        while log.reserve(raw.bytes.len() as u64) != Reservation::Granted {
            log.write()?;
        }
        log.opened.batch.append_raw(&raw);
    }
    log.close()?;
    log.opened.control.publish(|_| ())?;
    Ok(disk)
}
