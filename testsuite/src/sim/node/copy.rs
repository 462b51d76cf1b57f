//! A whole copy of a primary, as it arrives.

use idem_protocol::control::{Control, Role};
use idem_protocol::repl::Hello;
use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::wal::{Record, scan, snapshot_name};
use idem_protocol::{Epoch, Lsn, NodeId};
use idem_replica::follower::FollowerStep;
use idem_replica::history::newest_epoch;
use idem_wal::batch::{NotReserved, Spare};
use idem_wal::reader::snapshot;
use idem_wal::recovery;
use idem_wal::results::{self, marks};
use idem_wal::segment::make_spare;
use idem_wal::storage::sim::{SimDisk, SimStorage};
use idem_wal::storage::{Dir, Storage};

use super::files;
use super::log::{DiskResult, SimLog, open_params, read_file};
use crate::sim::env::Env;

/// Neither node has this live file, so the attempt fails.
#[derive(Debug, thiserror::Error)]
#[error("the copy lacks results/{0}")]
pub(super) struct Incomplete(FileId);

/// The received parts of a whole copy.
#[derive(Default)]
struct Parts {
    /// The start lsn of the snapshot, if there is one.
    snapshot: Option<Lsn>,
    files: Vec<(Dir, String, Vec<u8>)>,
    /// The log from the snapshot's start.
    records: Vec<u8>,
}

pub(super) struct IncomingCopy {
    machine: usize,
    node: NodeId,
    /// The newest epoch of the log that the copy replaces.
    old_epoch: Epoch,
    /// The primary's address, unless the copy is for a cluster node.
    pub(super) primary_address: Option<String>,
    parts: Parts,
    /// The primary's lead over the local wall clock, from the first heartbeat.
    clock_offset_ms: Option<i64>,
    is_complete: bool,
}

impl IncomingCopy {
    pub(super) fn new(machine: usize, node: NodeId, old_epoch: Epoch) -> IncomingCopy {
        IncomingCopy {
            machine,
            node,
            old_epoch,
            primary_address: None,
            parts: Parts::default(),
            clock_offset_ms: None,
            is_complete: false,
        }
    }

    /// Writes the copy once it reaches the end that the primary's hello has named. Returns the time at which it is
    /// synced, and its disk. `old` is the disk that it replaces.
    pub(super) fn receive(
        &mut self,
        env: &mut Env<'_>,
        old: &SimStorage,
        primary: &Hello,
        step: FollowerStep,
    ) -> DiskResult<Option<(u64, SimDisk)>> {
        let parts = &mut self.parts;
        match step {
            FollowerStep::Continue(_) => {}
            FollowerStep::Time(time) => {
                let lead_ms = time.get().cast_signed() - env.wall_time(self.machine).get().cast_signed();
                self.clock_offset_ms.get_or_insert(lead_ms);
            }
            FollowerStep::Snapshot { start, .. } => {
                parts.snapshot = Some(start);
                parts.files.push((Dir::Snap, snapshot_name(start), Vec::new()));
            }
            FollowerStep::ResultFile { id, .. } => parts.files.push((Dir::Results, id.name(), Vec::new())),
            FollowerStep::FileData(bytes) => {
                parts.files.last_mut().expect("a file has begun").2.extend(bytes)
            }
            FollowerStep::Records(new) => parts.records.extend(new),
            step => unreachable!("the follower orders the steps: {step:?}"),
        }
        let end = parts.snapshot.unwrap_or_default().get() + parts.records.len() as u64;
        let is_due = !self.is_complete && end >= primary.durable.get();
        let Some(clock_offset_ms) = self.clock_offset_ms.filter(|_| is_due) else {
            return Ok(None);
        };
        self.is_complete = true;
        let mut control = Control {
            node: self.node,
            cluster: primary.cluster,
            role: Role::ClusterNode,
            newest_epoch: newest_epoch(primary).max(self.old_epoch),
            clock_offset_ms,
            ..Control::default()
        };
        if let Some(address) = self.primary_address.take() {
            (control.role, control.primary_address) = (Role::Replica, address);
        }
        // The first copies of a cluster are small.
        let longest = env.mix.noise.copy_ms.min(primary.durable.get());
        let synced_at = env.now + env.rng.between(0, longest);
        Ok(Some((
            synced_at,
            copied_disk(env, old, control, parts, primary.durable)?,
        )))
    }
}

/// A disk with a complete copy, whose log ends at `end`.
fn copied_disk(
    env: &mut Env<'_>,
    old: &SimStorage,
    mut control: Control,
    parts: &Parts,
    end: Lsn,
) -> DiskResult<SimDisk> {
    let disk = SimDisk::with_page_bytes(env.mix.page_bytes);
    let (storage, mut lacking) = (disk.storage(), Vec::new());
    parts
        .files
        .iter()
        .for_each(|(dir, name, bytes)| disk.put(*dir, name, bytes));
    if let Some(start) = parts.snapshot {
        let read = snapshot::read(
            &storage,
            &snapshot_name(start),
            Some(control.cluster),
            &mut |_, _| {},
        );
        let trailer = read.map_err(|problem| problem.to_string())?.trailer;
        control.history = trailer.history;
        control.history.retain(|entry| entry.first_lsn < start);
        control.newest_snapshot = Some(start);
        lacking = choose_files(env, old, &disk, start)?;
        lacking.retain(|file| !file.last_deadline.has_expired(trailer.log_time));
    }
    let opened = recovery::begin_copy(
        &storage,
        control,
        parts.snapshot.unwrap_or_default(),
        open_params(env),
    )?;
    let mut log = SimLog::new(opened, storage, Vec::new());
    for (_, raw) in scan::records(&parts.records).take_while(|(_, raw)| raw.lsn < end) {
        while let Err(reason) = log.tail.batch.reserve(raw.bytes.len() as u64) {
            log.write()?;
            if let NotReserved::NeedsSpare { bytes } = reason {
                let spare = Spare {
                    number: log.tail.batch.next_spare_number(),
                    bytes,
                };
                make_spare(&log.storage, spare, &mut || {})?;
                log.tail.batch.spare_ready(spare);
            }
        }
        log.tail.batch.append_raw(&raw);
        lacking.retain(|file| {
            !file.last_deadline.has_expired(raw.time)
                && !matches!(raw.decode(), Ok(Record::DropFile { file: dropped }) if dropped == file.id)
        });
    }
    if let Some(file) = lacking.first() {
        env.note_doubt(Incomplete(file.id).to_string());
        return Err(Incomplete(file.id).into());
    }
    log.close()?;
    log.control.publish(|_| ())?;
    // An installation leaves `index/` in place.
    for name in old.list(Dir::Index)? {
        disk.put(Dir::Index, &name, &read_file(old, Dir::Index, &name)?);
    }
    Ok(disk)
}

/// The primary has offered all its files, and the receiver uses only those that it lacks. Returns the files that both lack.
fn choose_files(
    env: &mut Env<'_>,
    old: &SimStorage,
    disk: &SimDisk,
    start: Lsn,
) -> DiskResult<Vec<ListedFile>> {
    let (storage, mut lacking) = (disk.storage(), Vec::new());
    for file in results::listed_by(&storage, start).map_err(|problem| problem.to_string())? {
        let name = file.id.name();
        if files::is_usable(old, &file) {
            disk.put(Dir::Results, &name, &read_file(old, Dir::Results, &name)?);
            env.coverage.reused_files += 1;
        } else if !results::are_present(&storage, &[file]) {
            lacking.push(file);
        } else if files::check(&storage, &file).is_err() {
            marks::set(&storage, file.id)?;
        } else {
            env.coverage.copied_files += 1;
        }
    }
    Ok(lacking)
}
