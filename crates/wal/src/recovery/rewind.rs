//! Truncates a cluster node's log at the end of the records that it shares with its primary.
//!
//! ```text
//! begin:  verify from a base below the lsn ─▶ copy the tail to diverged/ ─▶ note the rewind in the control file
//! finish: move newer snapshots ─▶ remove later segments ─▶ replace the last segment ─▶ clear the note
//! ```
//!
//! The records below the lsn may be acknowledged, and the lsn may lie inside a frame. The last segment is therefore
//! replaced by a synced copy and never changed in place. The directory holds a valid log after every step, and
//! [`finish`] can repeat all of its steps.

mod excerpt;

use std::io;

use idem_protocol::Lsn;
use idem_protocol::UnixMs;
use idem_protocol::control::{Control, PendingChange, Rewind};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{
    FORMAT_VERSION, RawRecord, Record, SegmentHeader, parse_segment_name, segment_name, snapshot_name,
};

use self::excerpt::{Excerpt, read_segment};
use super::epoch::merged_history;
use super::error::OpenError;
use super::inventory::{ControlStatus, read_control};
use super::leftovers;
use super::params::VerifyOptions;
use super::report::{LogReport, SegmentSummary};
use super::sink::{RecordLocation, Sink};
use super::verify::scan_directory;
use crate::control::ControlFile;
use crate::segment::NEW_SEGMENT_TEMPORARY;
use crate::storage::durable::{list_lsns, sync_directory};
use crate::storage::{Dir, Storage};

/// The free space in the replaced segment. Zeroing a whole segment would delay the node's return.
const FREE_BYTES_MAX: u64 = 4 << 20;

/// Saves the records from `lsn` on, and commits to removing them. The log must be synced and closed.
///
/// Returns false and changes nothing if no record starts or ends at `lsn`, or if the directory cannot rebuild the state
/// there. That needs an intact log from lsn 0, or from a valid snapshot that ends at or below `lsn`.
///
/// # Errors
/// After an I/O error, the rewind may or may not be noted. The call can be repeated unless a sync has failed.
pub fn begin<S: Storage>(storage: &S, lsn: Lsn) -> Result<bool, OpenError> {
    let mut boundary = Boundary {
        lsn,
        is_found: false,
        time: UnixMs::ZERO,
    };
    let report = scan_directory(storage, &VerifyOptions::default(), lsn, &mut boundary);
    let Some(mut control) = report.control.clone().filter(|_| report.verdict.starts()) else {
        return Ok(false);
    };
    if matches!(&control.pending_change, PendingChange::Rewind(noted) if noted.lsn == lsn) {
        return Ok(true);
    }
    if !boundary.is_found {
        return Ok(lsn == report.end_lsn);
    }
    // A full replica removes files by its primary's clock. The next start would refuse one that only the tail ends.
    let time = report
        .snapshot
        .as_ref()
        .map_or(boundary.time, |base| base.trailer.log_time.max(boundary.time));
    let revived = report
        .files_live_at(lsn, time)
        .filter(|file| file.last_deadline.has_expired(report.log_time));
    if !crate::results::are_present(storage, &Vec::from_iter(revived.copied())) {
        return Ok(false);
    }
    let last_retained = report.segments.iter().rposition(|segment| segment.first <= lsn);
    let segments = &report.segments[last_retained.expect("a scanned segment holds the record")..];
    control.history = merged_history(&control.history, &report.epochs, lsn);
    control.history.retain(|entry| entry.first_lsn < lsn);
    control.newest_segment = Some(segments[0].first);
    control.newest_snapshot = report.snapshot.as_ref().map(|base| base.header.start_lsn);
    control.clean_end = None;

    // Removing the spares makes room for the copies. It also saves the next start from zeroing them.
    leftovers::clean_up(storage, None, &mut Vec::new())?;
    let name =
        unused_name(storage, &report, lsn).map_err(|error| OpenError::io("listing diverged", error))?;
    let rewind = Rewind { lsn, name };
    save_tail(storage, segments, &control, &rewind)
        .map_err(|error| OpenError::io("saving the diverged tail", error))?;

    control.pending_change = PendingChange::Rewind(rewind);
    ControlFile::create(storage.clone(), control).map_err(OpenError::control)?;
    Ok(true)
}

/// Completes and returns the noted rewind, if there is one. Every start calls this before it verifies the log.
///
/// # Errors
/// An I/O call fails, or the last segment is damaged below the lsn. The note stays, and the call can be repeated
/// unless a sync has failed.
pub fn finish<S: Storage>(storage: &S) -> Result<Option<Rewind>, OpenError> {
    let ControlStatus::Valid(control) = read_control(storage, &mut Vec::new()) else {
        return Ok(None);
    };
    let PendingChange::Rewind(rewind) = control.pending_change.clone() else {
        return Ok(None);
    };
    let Some(last_retained) = control.newest_segment else {
        return Err(OpenError::io(
            "the pending change in the control file",
            io::ErrorKind::InvalidData.into(),
        ));
    };
    let base = control.newest_snapshot;
    // A killed process may have left a note that is visible but not durable.
    let control = ControlFile::create(storage.clone(), *control).map_err(OpenError::control)?;
    move_snapshots(storage, base, &rewind)
        .map_err(|error| OpenError::io("moving the diverged snapshots", error))?;
    remove_segments(storage, last_retained)
        .map_err(|error| OpenError::io("removing the diverged segments", error))?;
    let name = segment_name(last_retained);
    shorten_segment(storage, &name, rewind.lsn)
        .map_err(|error| OpenError::io(format!("replacing wal/{name}"), error))?;
    sync_directory(storage, Dir::Wal)?;
    let clear = |control: &mut Control| {
        control.pending_change = PendingChange::None;
        control.clean_end = Some(rewind.lsn);
    };
    control.try_update(clear).map_err(OpenError::control)?;
    Ok(Some(rewind))
}

/// Looks for a record that starts at `lsn`.
struct Boundary {
    lsn: Lsn,
    is_found: bool,
    /// The time of the record before it.
    time: UnixMs,
}

impl Sink for Boundary {
    fn reset(&mut self) {
        self.is_found = false;
    }

    fn snapshot_item(&mut self, _: &RawRecord<'_>, _: &SnapshotItem<'_>) {}

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, _: &Record<'_>) {
        self.is_found |= raw.lsn == self.lsn;
        if raw.lsn < self.lsn {
            self.time = raw.time;
        }
    }
}

fn unused_name<S: Storage>(storage: &S, report: &LogReport, lsn: Lsn) -> io::Result<String> {
    let epoch = report.end.as_ref().map_or(0, |end| end.epoch.number);
    let mut name = format!("{epoch}-{lsn}");
    let used = storage.list(Dir::Diverged)?;
    while used.iter().any(|path| path.split('/').next() == Some(&name)) {
        name.push('+');
    }
    Ok(name)
}

/// Writes the records from the lsn on as one segment, which `walctl dump` can read.
fn save_tail<S: Storage>(
    storage: &S,
    segments: &[SegmentSummary],
    control: &Control,
    rewind: &Rewind,
) -> io::Result<()> {
    let header = SegmentHeader {
        format: FORMAT_VERSION,
        first_lsn: rewind.lsn,
        epoch: control
            .history
            .last()
            .map(|entry| entry.epoch)
            .unwrap_or_default(),
        predecessor: None,
        ..*read_segment(storage, &segments[0].name)?.header()
    };
    let mut tail = Excerpt::create(storage, &header)?;
    for segment in segments {
        tail.copy_until(&mut read_segment(storage, &segment.name)?, segment.end)?;
    }
    tail.close(0)?;
    let path = format!("{}/{}", rewind.name, Dir::Wal.join(&segment_name(rewind.lsn)));
    storage.move_to_diverged(Dir::Wal, NEW_SEGMENT_TEMPORARY, &path)
}

/// Moves the snapshots that are newer than `base`. Each one reaches above the lsn or is damaged.
fn move_snapshots<S: Storage>(storage: &S, base: Option<Lsn>, rewind: &Rewind) -> io::Result<()> {
    let starts = list_lsns(storage, Dir::Snap)?;
    for name in starts
        .into_iter()
        .filter(|start| Some(*start) > base)
        .map(snapshot_name)
    {
        storage.move_to_diverged(
            Dir::Snap,
            &name,
            &format!("{}/{}", rewind.name, Dir::Snap.join(&name)),
        )?;
    }
    // A copy of the data directory may lack an empty `snap`.
    storage.create_dir(Dir::Snap)?;
    storage.sync_dir(Dir::Snap)
}

/// Removes the newest segment first, so that a crash leaves no gap.
fn remove_segments<S: Storage>(storage: &S, last_retained: Lsn) -> io::Result<()> {
    // A killed process may have left a removal that is not durable.
    storage.sync_dir(Dir::Wal)?;
    for name in storage.list(Dir::Wal)?.iter().rev() {
        if parse_segment_name(name) > Some(last_retained) {
            storage.remove(Dir::Wal, name)?;
            storage.sync_dir(Dir::Wal)?;
        }
    }
    Ok(())
}

fn shorten_segment<S: Storage>(storage: &S, name: &str, lsn: Lsn) -> io::Result<()> {
    let mut source = read_segment(storage, name)?;
    let mut shortened = Excerpt::create(storage, source.header())?;
    shortened.copy_until(&mut source, lsn)?;
    shortened.close(source.file_bytes().min(source.offset() + FREE_BYTES_MAX))?;
    storage.rename(Dir::Wal, NEW_SEGMENT_TEMPORARY, name)
}
