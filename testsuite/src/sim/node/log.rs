//! The real log on a simulated disk.

use std::error::Error;

use idem_cluster::role::ControlChange;
use idem_engine::{Log, Node, NodeConfig, Reservation, Write};
use idem_protocol::control::Control;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{RawRecord, Record, snapshot_name};
use idem_protocol::{Lsn, NodeId, UnixMs};
use idem_store::{StoreLog, disk};
use idem_wal::WriteError;
use idem_wal::batch::Group;
use idem_wal::control::ControlFile;
use idem_wal::recovery::{self, LogReport, OpenParams, Opened, RecordLocation, Sink, VerifyOptions};
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::sim::{SimDisk, SimStorage};
use idem_wal::storage::{Dir, Storage, StorageFile};
use idem_wal::writer::LogWriter;

use crate::rng::Rng;
use crate::sim::env::Env;

/// A segment holds about thirty groups, so that rotations meet the faults.
const SEGMENT_BYTES: u64 = 8192;

/// An error ends the process.
pub(in crate::sim) type DiskResult<T = ()> = Result<T, Box<dyn Error>>;

pub(in crate::sim) struct SimLog {
    pub(super) tail: StoreLog,
    /// The groups that the wal thread has got and not yet written.
    pub(in crate::sim) submitted: Vec<Group>,
    pub(super) writer: LogWriter<SimStorage>,
    pub(super) control: ControlFile<SimStorage>,
    pub(in crate::sim) storage: SimStorage,
    /// All records, also those that a snapshot has replaced, for the invariants. An lsn is an index.
    pub(in crate::sim) bytes: Vec<u8>,
}

impl SimLog {
    pub(super) fn new(opened: Opened<SimStorage>, storage: SimStorage, bytes: Vec<u8>) -> SimLog {
        SimLog {
            tail: StoreLog::open(opened.batch, disk::measure(&storage).log),
            submitted: Vec::new(),
            writer: opened.writer,
            control: opened.control,
            storage,
            bytes,
        }
    }

    pub(in crate::sim) fn prefix(&self, end: Lsn) -> &[u8] {
        &self.bytes[..usize::try_from(end.get()).expect("the log is in memory")]
    }

    pub(in crate::sim) fn synced_bytes(&self) -> &[u8] {
        self.prefix(self.writer.synced())
    }

    /// Passes the waiting groups to the wal thread, unless it is busy. Returns their number.
    pub(in crate::sim) fn submit(&mut self) -> usize {
        if self.is_busy() || !self.tail.has_group() {
            return 0;
        }
        self.take_groups();
        self.submitted.len()
    }

    fn take_groups(&mut self) {
        self.submitted.append(&mut self.tail.closed);
        self.submitted.extend(self.tail.batch.take(Vec::new()));
    }

    /// Writes the submitted groups without a sync. A group that fails stays submitted.
    pub(super) fn write_submitted(&mut self) -> Result<(), WriteError> {
        while let Some(group) = self.submitted.first_mut() {
            self.writer.write(group)?;
            self.submitted.remove(0);
        }
        Ok(())
    }

    /// Writes all appended records without a sync.
    pub(in crate::sim) fn write(&mut self) -> Result<(), WriteError> {
        self.take_groups();
        self.write_submitted()
    }

    fn is_busy(&self) -> bool {
        self.writer.is_dirty() || !self.submitted.is_empty()
    }

    pub(in crate::sim) fn has_work(&self) -> bool {
        self.is_busy() || self.tail.has_group()
    }

    pub(in crate::sim) fn close(&mut self) -> DiskResult {
        self.write()?;
        Ok(self.writer.shut_down()?)
    }

    pub(super) fn store(&self, change: &ControlChange) -> DiskResult {
        Ok(self.control.try_update(|control| change.apply(control))?)
    }
}

impl AsMut<StoreLog> for SimLog {
    fn as_mut(&mut self) -> &mut StoreLog {
        &mut self.tail
    }
}

impl Log for SimLog {
    fn reserve(&mut self, write: Write, record_bytes: u64) -> Reservation {
        self.tail.reserve(write, record_bytes)
    }

    fn close_group(&mut self) -> bool {
        self.tail.close_group()
    }

    fn can_write(&self) -> bool {
        self.tail.can_write()
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        record.encode(self.appended(), time, db, &mut self.bytes);
        self.tail.batch.append(time, db, record)
    }

    fn append_raw(&mut self, raw: &RawRecord<'_>, _: &Record<'_>) -> Lsn {
        self.bytes.extend_from_slice(raw.bytes);
        self.tail.batch.append_raw(raw)
    }

    fn appended(&self) -> Lsn {
        self.tail.batch.appended()
    }
}

/// The state and the records that recovery finds on a disk.
pub(in crate::sim) struct Replay {
    pub(super) node: Node,
    pub(in crate::sim) bytes: Vec<u8>,
    /// The length of the last records, which wait for the verdict because a result file needs a write.
    pub(super) unapplied: usize,
}

impl Replay {
    pub(in crate::sim) fn read(env: &mut Env<'_>, disk: &SimDisk) -> DiskResult<(Replay, LogReport)> {
        let mut replay = Replay {
            node: empty_node(env.rng.next(), env.shard.is_some()),
            bytes: Vec::new(),
            unapplied: 0,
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
        self.unapplied = 0;
    }

    fn snapshot_item(&mut self, raw: &RawRecord<'_>, item: &SnapshotItem<'_>) {
        self.node.recover_item(raw.lsn, raw.time, raw.db, item);
    }

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, record: &Record<'_>) {
        if self.node.catalog().has_ops() {
            self.unapplied += raw.bytes.len();
        } else {
            self.node.recover(raw.end(), raw.time, raw.db, record);
        }
        self.bytes.extend_from_slice(raw.bytes);
    }
}

pub(super) fn open_params(env: &mut Env<'_>) -> OpenParams {
    let seed = env.rng.next();
    seeded_open_params(env, seed)
}

pub(super) fn seeded_open_params(env: &Env<'_>, seed: u64) -> OpenParams {
    let mut rng = Rng::new(seed);
    OpenParams {
        now: env.wall_time(0),
        segment_bytes: SEGMENT_BYTES,
        entropy: Box::new(move || (u128::from(rng.next()) << 64 | u128::from(rng.next())).to_le_bytes()),
    }
}

/// A disk with the empty log of a cluster node that knows of `epoch`.
pub(in crate::sim) fn empty_disk(env: &mut Env<'_>, node: NodeId, epoch: u64) -> SimDisk {
    new_disk(env, |control| {
        (control.node, control.newest_epoch.number) = (node, epoch)
    })
}

/// A disk with an empty log. `prepare` can give it another role.
pub(in crate::sim) fn new_disk(env: &mut Env<'_>, prepare: impl FnOnce(&mut Control)) -> SimDisk {
    let disk = SimDisk::with_page_bytes(env.mix.page_bytes);
    recovery::create_cluster_log(&disk.storage(), open_params(env), prepare)
        .expect("a new disk has no faults");
    disk
}
