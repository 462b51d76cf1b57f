//! Opens a verified log for writing.
//!
//! The scan has read the log through the page cache, so it has not shown that the disk has those bytes. A killed process
//! leaves unsynced pages. After a failed sync, the kernel can even hold pages that count as clean but were never written,
//! and a new sync would skip them. If the server answered from such records, a second crash could take the answer back.
//! The synced marks of new frames would also claim that the records were durable, so the next start would refuse the log.
//!
//! The server therefore serves only after these steps, each of which is durable before the next begins:
//!
//! 1. Copy the tail that will be truncated to a cut file.
//! 2. Write the frames that are not known to be durable again, which makes their pages dirty. They come from the scan's
//!    copy in memory, because the kernel can evict a clean page, and a second read could then return other bytes. Zero the
//!    rest of the segment, so that no old frame header counts as evidence at the next start.
//! 3. Sync all accepted files and their directories.
//! 4. Clear the clean mark in the control file. If the last run may have lost replied writes, note that a horizon is due.
//!    This update gives the control file the format of this build. The newest segment then gets that format too.
//! 5. Write EpochStart.
//! 6. Add the epoch to the history in the control file.
//!
//! A replica or cluster node skips steps 5 and 6. An intact log with a clean mark skips step 2, because the mark proves
//! that the last sync succeeded. Any other start pays for writing the rest of a segment.
//!
//! Steps 1 to 4 change no record below L, so the next start can repeat them after a crash. The space for the cut file and
//! for EpochStart is obtained before step 2, so a lack of it leaves the log unchanged.

use idem_protocol::control::{Control, PendingChange, Role};
use idem_protocol::wal::{EpochReason, FORMAT_VERSION, SegmentHeader, padded, parse_segment_name};
use idem_protocol::{ClusterId, Epoch, Lsn, NodeId};

use super::cases::Row;
use super::dead_files::remove_dead_files;
use super::epoch::{Opened, Resume, merged_history, next_epoch, reserve_epoch_start, resume_log, salt};
use super::error::OpenError;
use super::params::OpenParams;
use super::report::{LogEnd, LogReport};
use super::{cut, leftovers, prepare};
use crate::batch::{Position, Spare};
use crate::control::ControlFile;
use crate::error::WriteError;
use crate::results;
use crate::segment::{create_segment, spare_name};
use crate::storage::durable::{sync_directory, sync_file};
use crate::storage::{Dir, Storage, StorageFile};
use crate::writer::WriterPosition;

/// The file length of an empty log's segment. A witness never writes to it, and a first copy replaces it.
pub(super) const EMPTY_SEGMENT_BYTES: u64 = 1 << 20;

/// The space that a new file may need beyond its length, for partial blocks and metadata.
const FILE_OVERHEAD_BYTES: u64 = 64 << 10;

/// Clients reject a server whose id has changed. With a fixed id, an application outlives a restart of `idemd --dev`.
const DEVELOPMENT_ID: ClusterId = ClusterId([0xde; 16]);

/// Applies the verdict and, if the control file names the role primary, begins a new epoch.
///
/// The caller holds the directory lock, and made `report` from this directory with `retain_tail`.
/// It has called [`rewind::finish`](super::rewind::finish) first.
pub fn open<S: Storage>(
    storage: &S,
    report: LogReport,
    mut params: OpenParams,
) -> Result<Opened<S>, OpenError> {
    if !report.verdict.starts() || report.live {
        return Err(OpenError::Refused(report.verdict));
    }
    create_directories(storage)?;
    let mut notes = Vec::new();
    let (control, resume) = if report.row == Row::New {
        create_log(storage, &mut params, &mut notes, |_| ())?
    } else {
        match recover_log(storage, &report, &params, &mut notes) {
            Err(error) if error.is_no_space() => {
                let removed = remove_dead_files(storage, &report)?;
                if removed == 0 {
                    return Err(error);
                }
                notes.push("removed dead result files, because the disk is full".to_owned());
                recover_log(storage, &report, &params, &mut notes)?
            }
            recovered => recovered?,
        }
    };
    resume_log(storage, control, resume, EpochReason::Start, params, notes)
}

/// Creates and opens a log that does not guard against the loss of an earlier one: it has no horizon, and always the same
/// deployment id. The directory's verdict must be NEW.
pub fn create_development_log<S: Storage>(
    storage: &S,
    mut params: OpenParams,
) -> Result<Opened<S>, OpenError> {
    create_directories(storage)?;
    let mut notes = Vec::new();
    let (control, mut resume) = create_log(storage, &mut params, &mut notes, |control| {
        control.cluster = DEVELOPMENT_ID;
    })?;
    resume.omits_horizon = true;
    resume_log(storage, control, resume, EpochReason::Start, params, notes)
}

/// Creates the log of a new cluster node: random ids, no record and no epoch. The directory's verdict must be NEW.
///
/// `prepare` can change the control file before its first write. The caller verifies and opens the log afterwards.
pub fn create_cluster_log<S: Storage>(
    storage: &S,
    mut params: OpenParams,
    prepare: impl FnOnce(&mut Control),
) -> Result<(), OpenError> {
    create_directories(storage)?;
    params.segment_bytes = params.segment_bytes.min(EMPTY_SEGMENT_BYTES);
    create_log(storage, &mut params, &mut Vec::new(), |control| {
        control.role = Role::ClusterNode;
        control.clean_end = Some(Lsn::ZERO);
        prepare(control);
    })?;
    Ok(())
}

/// Creates an empty log that continues another node's log at `first`. It begins no epoch.
///
/// `control` holds the ids, the role and the history below `first`. The control file stays in memory until
/// [`ControlFile::publish`], so recovery cannot accept an incomplete copy.
pub fn begin_copy<S: Storage>(
    storage: &S,
    mut control: Control,
    first: Lsn,
    mut params: OpenParams,
) -> Result<Opened<S>, OpenError> {
    create_directories(storage)?;
    sync_directory(storage, Dir::Root)?;
    let resume = Resume {
        writer: create_first_segment(storage, &mut control, first, &mut params)?,
        spares: Vec::new(),
        epoch_number: None,
        omits_horizon: false,
    };
    let control = ControlFile::unpublished(storage.clone(), control);
    resume_log(storage, control, resume, EpochReason::Start, params, Vec::new())
}

/// An existing log may lack an empty `snap` too: the verdict covers only files.
pub(super) fn create_directories<S: Storage>(storage: &S) -> Result<(), OpenError> {
    [Dir::Wal, Dir::Snap].into_iter().try_for_each(|dir| {
        let what = || format!("creating the directory {}", storage.describe(dir, ""));
        storage
            .create_dir(dir)
            .map_err(|error| OpenError::io(what(), error))
    })
}

/// Creates the segment of lsn 0 and then the control file. After a crash in between, the directory still counts as new.
pub(super) fn create_log<S: Storage>(
    storage: &S,
    params: &mut OpenParams,
    notes: &mut Vec<String>,
    prepare: impl FnOnce(&mut Control),
) -> Result<(ControlFile<S>, Resume), OpenError> {
    sync_directory(storage, Dir::Root)?;
    let spares = leftovers::clean_up(storage, None, notes)?;
    let mut control = Control {
        node: NodeId((params.entropy)()),
        cluster: ClusterId((params.entropy)()),
        role: Role::Primary,
        ..Control::default()
    };
    prepare(&mut control);
    let resume = Resume {
        writer: create_first_segment(storage, &mut control, Lsn::ZERO, params)?,
        spares,
        epoch_number: Some(1),
        omits_horizon: false,
    };
    let control = ControlFile::create(storage.clone(), control).map_err(OpenError::control)?;
    Ok((control, resume))
}

/// Creates an empty segment that begins at `first`, and names it in `control`.
pub(super) fn create_first_segment<S: Storage>(
    storage: &S,
    control: &mut Control,
    first: Lsn,
    params: &mut OpenParams,
) -> Result<WriterPosition, OpenError> {
    let salt = salt(&mut params.entropy);
    let epoch = control
        .history
        .last()
        .map_or(Epoch::default(), |entry| entry.epoch);
    let header = SegmentHeader {
        format: FORMAT_VERSION,
        node: control.node,
        cluster: control.cluster,
        first_lsn: first,
        salt,
        epoch,
        predecessor: None,
    };
    create_segment(storage, &header, params.segment_bytes)
        .map_err(|error| OpenError::write("the first segment", params.segment_bytes, error))?;
    control.newest_segment = Some(first);
    Ok(WriterPosition {
        position: Position::empty(first, params.segment_bytes),
        salt,
        segment_crc: 0,
        epoch,
    })
}

/// Runs steps 1 to 4 on an existing log.
fn recover_log<S: Storage>(
    storage: &S,
    report: &LogReport,
    params: &OpenParams,
    notes: &mut Vec<String>,
) -> Result<(ControlFile<S>, Resume), OpenError> {
    let end = report.end.as_ref().expect("an accepted log has an end");
    let tail = end.tail.as_ref().expect("the caller set `retain_tail`");
    let control = report
        .control
        .clone()
        .expect("an accepted log has a control file");
    // Otherwise the next start would truncate the records of this run.
    assert!(
        !matches!(control.pending_change, PendingChange::Rewind(_)),
        "the caller has finished the rewind"
    );
    let (lsn, writer) = (report.end_lsn, writer_position(report, end));

    // These files can be large, and the next steps need space.
    match results::remove_unlisted(storage, |_| true) {
        Ok(removed) if removed.is_empty() => {}
        Ok(removed) => notes.push(format!(
            "removed {} result files that no snapshot lists; the log has any of their results that are still needed",
            removed.len()
        )),
        Err(WriteError::Retry(error)) => notes.push(format!("unused result files stay for now: {error}")),
        Err(WriteError::Fatal(error)) => return Err(error.into()),
    }
    let mut spares = leftovers::clean_up(storage, Some(params.segment_bytes), notes)?;
    let epoch_number = (control.role == Role::Primary).then(|| next_epoch(&control, report));
    let mut reserved = match epoch_number {
        Some(_) => reserve_epoch_start(storage, writer.position, params.segment_bytes, &mut spares)?,
        None => None,
    };
    if report.row.truncates() {
        let header = SegmentHeader {
            format: FORMAT_VERSION,
            node: control.node,
            cluster: control.cluster,
            first_lsn: lsn,
            salt: end.salt,
            epoch: end.epoch,
            predecessor: None,
        };
        let save = || cut::save_tail(storage, &header, tail, end.offset, params.now);
        let copy = retry_freeing_spares(storage, &mut spares, reserved.as_mut(), save)?;
        notes.push(format!(
            "truncated the log at lsn {lsn}; the removed bytes are in wal/{copy}"
        ));
    }
    spares.extend(reserved);
    if let Some(name) = &report.uninitialized {
        let first = parse_segment_name(name).unwrap_or(lsn);
        let new_name = cut::move_aside(storage, name, first, params.now)?;
        notes.push(format!(
            "moved the uninitialized segment wal/{name} to wal/{new_name}"
        ));
    }
    cut::prune(storage, notes)?;

    let control = ControlFile::adopt(storage.clone(), control);
    if report.row != Row::IntactAfterShutdown {
        prepare::rewrite_tail(storage, end, tail, tail.file_bytes())?;
    }
    prepare::restore_length(storage, end)?;
    prepare::sync_accepted(storage, report)?;

    control
        .try_update(|control| {
            // The mark was evidence for the whole log, so the floor must replace it in the same update.
            if control.role != Role::ClusterNode {
                control.committed = lsn;
            }
            control.clean_end = None;
            control.newest_segment = Some(end.segment_first);
            control.history = merged_history(&control.history, &report.epochs, lsn);
            if let PendingChange::Restore { .. } = control.pending_change {
                control.pending_change = PendingChange::None;
            }
        })
        .map_err(OpenError::control)?;
    prepare::raise_format(storage, end)?;
    Ok((
        control,
        Resume {
            writer,
            spares,
            epoch_number,
            omits_horizon: false,
        },
    ))
}

fn writer_position(report: &LogReport, end: &LogEnd) -> WriterPosition {
    WriterPosition {
        position: Position {
            segment_first: end.segment_first,
            segment_bytes: end.segment_bytes.max(prepare::required_bytes(end)),
            offset: padded(end.offset),
            lsn: report.end_lsn,
            ends_with_proof: end.ends_with_proof,
            last_record_crc: end.last_record_crc,
            log_time: report.log_time,
        },
        salt: end.salt,
        segment_crc: end.segment_crc,
        epoch: end.epoch,
    }
}

/// Runs `step`. While the disk is full, removes one spare and retries: a start without spares can still serve reads.
/// The last retry takes the space from the end of `reserved`, the spare for EpochStart.
fn retry_freeing_spares<S: Storage, T>(
    storage: &S,
    spares: &mut Vec<Spare>,
    mut reserved: Option<&mut Spare>,
    step: impl Fn() -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    loop {
        let result = step();
        let Err(OpenError::NoSpace { bytes, .. }) = result else {
            return result;
        };
        let needed = bytes.next_multiple_of(FILE_OVERHEAD_BYTES) + FILE_OVERHEAD_BYTES;
        if let Some(spare) = spares.pop() {
            if storage.remove(Dir::Wal, &spare_name(spare.number)).is_err() {
                return result;
            }
        } else if let Some(spare) = reserved.take_if(|spare| needed <= spare.bytes / 2) {
            shorten(storage, spare, needed)?;
        } else {
            return result;
        }
    }
}

fn shorten<S: Storage>(storage: &S, spare: &mut Spare, by_bytes: u64) -> Result<(), OpenError> {
    let name = spare_name(spare.number);
    spare.bytes -= by_bytes;
    let file = storage
        .open_write(Dir::Wal, &name)
        .and_then(|file| file.set_len(spare.bytes).map(|()| file))
        .map_err(|error| OpenError::io(format!("shortening wal/{name}"), error))?;
    Ok(sync_file(storage, &file, Dir::Wal, &name)?)
}
