//! Makes a full copy of a primary in `next/`: its snapshot and result files, then its log from the snapshot's start.
//!
//! A new replica, a full resync, and `walctl fetch` all use this code. The copy has no control file until
//! [`Copied::commit`], so recovery never accepts an incomplete one. The next attempt reuses its result files.

use std::path::{Path, PathBuf};

use idem_link::follower::{Follower, FollowerStep};
use idem_link::history::{hello, newest_epoch};
use idem_link::{LinkError, NodeList};
use idem_protocol::control::{Control, PendingChange, Role};
use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::{RawRecord, Record, scan, snapshot_name};
use idem_protocol::{Address, Epoch, Lsn, NodeId, UnixMs};
use idem_transport::Dialer;
use idem_wal::batch::{NotReserved, Spare};
use idem_wal::control::ControlFile;
use idem_wal::reader::snapshot;
use idem_wal::recovery::{self, OpenParams, Opened};
use idem_wal::segment::make_spare;
use idem_wal::storage::durable::{sync_directory, sync_file};
use idem_wal::storage::{Dir, DiskStorage, Storage};
use idem_wal::{FatalError, WriteError};

use crate::install::{self, Keep};
use crate::link::LinkHandle;
use crate::receiver::Receiver;
use crate::result_files::{FileTransfer, Files};

/// The settings of a copy.
pub struct CopyParams {
    /// The primary's address, for the control file.
    pub primary: Address,
    /// The TLS settings and the credentials for the link.
    pub dialer: Dialer,
    /// The copy ends at the primary's end or at this lsn, whichever is lower. It always includes the whole snapshot.
    pub until: Lsn,
    /// The id of a cluster node, which its copy keeps. Any other copy is a replica with a new id.
    pub cluster_node: Option<NodeId>,
    /// The segment size and the source of ids.
    pub open: OpenParams,
    /// This machine's wall clock, for the clock offset.
    pub wall_time: fn() -> UnixMs,
    /// Reports a result file that is damaged at the primary.
    pub warn: fn(&str),
}

/// A complete and synced copy that lacks only its control file.
#[derive(Debug)]
pub struct Copied {
    dir: PathBuf,
    control: ControlFile<DiskStorage>,
    /// The copy has everything that the old log has.
    includes_old_log: bool,
    /// The end of the copied log.
    pub end: Lsn,
}

impl Copied {
    /// Writes the control file. After this call, [`install::finish`] replaces the directory's log, also after a crash.
    /// The arguments describe that old log and name its place in `diverged/`. A log that was only behind is not saved.
    pub fn commit(self, old_epoch: Epoch, old_end: Lsn) -> Result<(), LinkError> {
        let saved = if self.includes_old_log {
            None
        } else {
            Some((old_epoch.number, old_end))
        };
        let name = install::unused_name(&self.dir, saved);
        Ok(self.control.publish(|control| {
            control.newest_epoch = control.newest_epoch.max(old_epoch);
            control.pending_change = PendingChange::Install { old_log: name };
        })?)
    }
}

/// Receives a copy into `dir/next` after [`FollowerStep::FullResync`]. An error removes the partial copy, apart from the
/// received result files.
pub fn receive(receiver: &mut Receiver, dir: &Path, params: CopyParams) -> Result<Copied, LinkError> {
    let storage = install::create_next(dir)?;
    let log = receive_files(receiver, dir, storage, params).inspect_err(|error| {
        if !matches!(error, LinkError::Fatal(_)) {
            // The next attempt repeats a failed removal.
            let _ = install::discard_incomplete(dir, Keep::ResultFiles);
        }
    })?;
    assert_eq!(
        log.opened.writer.synced(),
        log.end(),
        "a copy is synced before it can replace a log"
    );
    let start = log.opened.control.read().newest_snapshot;
    Ok(Copied {
        dir: dir.to_owned(),
        includes_old_log: receiver.is_behind(start.unwrap_or_default()),
        end: log.end(),
        control: log.opened.control,
    })
}

/// Copies a primary into `dir` and installs the copy. The caller holds the lock, and the directory's verdict is NEW.
pub fn into_new_directory(
    dir: &Path,
    kind: LinkKind,
    address: String,
    mut params: CopyParams,
) -> Result<Lsn, LinkError> {
    let local = hello(NodeId((params.open.entropy)()), kind, address, None);
    let mut receiver = Receiver::connect(
        &params.primary,
        &params.dialer,
        Follower::new(local),
        LinkHandle::new()?,
    )?;
    // Without a log, the follower accepts only a full resync.
    receiver.next_step()?;
    let copied = receive(&mut receiver, dir, params)?;
    let end = copied.end;
    install::remove_empty_log(dir).map_err(|error| FatalError::new("preparing the data directory", error))?;
    copied.commit(Epoch::default(), Lsn::ZERO)?;
    install::finish(dir).map_err(|error| FatalError::new("installing the copy", error))?;
    Ok(end)
}

fn receive_files(
    receiver: &mut Receiver,
    dir: &Path,
    storage: DiskStorage,
    mut params: CopyParams,
) -> Result<LocalLog, LinkError> {
    let mut control = Control {
        // A new id also separates a replica from the directory that it was cloned from.
        node: NodeId((params.open.entropy)()),
        cluster: receiver.primary().cluster,
        ancestors: receiver.primary().ancestors.clone(),
        role: Role::Replica,
        primary_address: NodeList::of(receiver.primary()).join(&params.primary),
        newest_epoch: newest_epoch(receiver.primary()),
        ..Control::default()
    };
    if let Some(node) = params.cluster_node {
        control.node = node;
        control.role = Role::ClusterNode;
        control.primary_address.clear();
    }
    // A log is never empty: it begins with an EpochStart.
    let mut end = receiver.primary().durable.min(params.until).max(Lsn::new(1));
    let mut lacking = Files::new();
    if let FollowerStep::Snapshot { start, size } = receiver.next_step()? {
        storage.create_dir(Dir::Snap).map_err(WriteError::Retry)?;
        let file = receiver.receive_file(&storage, Dir::Snap, &snapshot_name(start), size)?;
        sync_file(&storage, &file, Dir::Snap, &snapshot_name(start))?;
        sync_directory(&storage, Dir::Snap)?;
        let transfer = FileTransfer {
            receiver,
            next: &storage,
            segment_bytes: params.open.segment_bytes,
            warn: params.warn,
        };
        lacking = transfer.run(dir, start)?;
        let FollowerStep::Continue(_) = receiver.next_step()? else {
            return Err(LinkError::unexpected_message());
        };
        control.newest_snapshot = Some(start);
    }
    // The stream begins with a heartbeat. It is read before any slow step, which would distort the offset.
    let FollowerStep::Time(time) = receiver.next_step()? else {
        return Err(LinkError::unexpected_message());
    };
    control.clock_offset_ms = time.get().cast_signed() - (params.wall_time)().get().cast_signed();
    if let Some(start) = control.newest_snapshot {
        let verified = verify_snapshot(receiver, &storage, start)?;
        control.history = verified
            .history
            .iter()
            .filter(|entry| entry.first_lsn < start)
            .copied()
            .collect();
        // A snapshot is fuzzy. It is a valid state only together with the log up to its end.
        end = end.max(verified.end_lsn);
        lacking.retain(|_, file| !file.last_deadline.has_expired(verified.log_time));
    }
    let first = control.newest_snapshot.unwrap_or(Lsn::ZERO);
    let mut log = LocalLog::new(
        recovery::begin_copy(&storage, control, first, params.open)?,
        storage,
    );
    receive_log(receiver, &mut log, end, lacking)?;
    log.close()?;
    Ok(log)
}

/// Receives the records below `end`. Fails unless each `lacking` file is dropped or has expired by then.
fn receive_log(
    receiver: &mut Receiver,
    log: &mut LocalLog,
    end: Lsn,
    mut lacking: Files,
) -> Result<(), LinkError> {
    while log.end() < end {
        if let FollowerStep::Records(records) = receiver.next_step()? {
            log.append(&records, end)?;
            for (_, raw) in scan::records(&records).take_while(|(_, raw)| raw.lsn < end) {
                if let Ok(Record::DropFile { file }) = raw.decode() {
                    lacking.remove(&file);
                }
            }
        }
    }
    // A primary on a short disk removes dead files that its snapshot still lists.
    if let Some(live) = lacking
        .values()
        .find(|file| !file.last_deadline.has_expired(log.time()))
    {
        return Err(LinkError::MissingResults(live.id));
    }
    Ok(())
}

/// A damaged snapshot must fail here, while the old log is still in place.
fn verify_snapshot(
    receiver: &mut Receiver,
    storage: &DiskStorage,
    start: Lsn,
) -> Result<SnapshotTrailer, LinkError> {
    let name = snapshot_name(start);
    let cluster = receiver.primary().cluster;
    let mut keep_alive = receiver.keep_alive();
    let read = snapshot::read(storage, &name, Some(cluster), &mut |_, _| keep_alive());
    read.map(|snapshot| snapshot.trailer).map_err(|problem| {
        LinkError::Protocol(format!("the primary's snapshot {name} is invalid: {problem}"))
    })
}

/// Writes received records on the calling thread, without a server. After an error, the caller must drop it.
pub struct LocalLog {
    opened: Opened<DiskStorage>,
    storage: DiskStorage,
}

impl LocalLog {
    /// Wraps the open log of `storage`.
    pub fn new(opened: Opened<DiskStorage>, storage: DiskStorage) -> LocalLog {
        LocalLog { opened, storage }
    }

    /// The end of the last record.
    pub fn end(&self) -> Lsn {
        self.opened.batch.appended()
    }

    /// The time of the last record.
    pub fn time(&self) -> UnixMs {
        self.opened.batch.log_time()
    }

    /// The primary's clock minus this machine's wall clock, as the control file has it.
    pub fn clock_offset_ms(&self) -> i64 {
        self.opened.control.read().clock_offset_ms
    }

    /// Replaces [`LocalLog::clock_offset_ms`].
    pub fn store_clock_offset(&mut self, offset_ms: i64) -> Result<(), LinkError> {
        Ok(self
            .opened
            .control
            .try_update(|control| control.clock_offset_ms = offset_ms)?)
    }

    /// The hello with which an observer resumes this log. The log must be synced.
    pub fn observer_hello(&self) -> Hello {
        let control = self.opened.control.read();
        hello(
            control.node,
            LinkKind::Observer,
            String::new(),
            Some((control.cluster, &self.opened.batch)),
        )
    }

    /// Writes the records of a [`FollowerStep::Records`] that start before `until`. Does not sync.
    pub fn append(&mut self, records: &[u8], until: Lsn) -> Result<(), LinkError> {
        for (_, raw) in scan::records(records).take_while(|(_, raw)| raw.lsn < until) {
            if raw.time < self.opened.batch.log_time() {
                return Err(LinkError::Protocol(format!(
                    "the record at lsn {} is older than the log",
                    raw.lsn
                )));
            }
            self.reserve(&raw)?;
            self.opened.batch.append_raw(&raw);
        }
        Ok(self.write_group()?)
    }

    fn reserve(&mut self, raw: &RawRecord<'_>) -> Result<(), WriteError> {
        loop {
            match self.opened.batch.reserve(raw.bytes.len() as u64) {
                Ok(()) => return Ok(()),
                Err(NotReserved::GroupFull) => self.write_group()?,
                Err(NotReserved::NeedsSpare { bytes }) => {
                    let spare = Spare {
                        number: self.opened.batch.next_spare_number(),
                        bytes,
                    };
                    make_spare(&self.storage, spare, &mut || {})?;
                    self.opened.batch.spare_ready(spare);
                }
            }
        }
    }

    fn write_group(&mut self) -> Result<(), WriteError> {
        self.opened
            .batch
            .take(Vec::new())
            .map_or(Ok(()), |mut group| self.opened.writer.write(&mut group))
    }

    /// Syncs the log and returns its end.
    pub fn sync(&mut self) -> Result<Lsn, LinkError> {
        Ok(self.opened.writer.sync()?)
    }

    /// Writes a proof frame after the synced records, if they lack one. Tools read a live log only up to its last proof frame or mark.
    pub fn write_proof(&mut self) -> Result<(), LinkError> {
        if self.opened.batch.take_proof() {
            self.opened.writer.write_proof()?;
        }
        self.sync().map(drop)
    }

    /// Syncs the log, writes a proof frame, and sets the clean mark.
    pub fn close(&mut self) -> Result<(), LinkError> {
        Ok(self.opened.writer.shut_down()?)
    }
}
