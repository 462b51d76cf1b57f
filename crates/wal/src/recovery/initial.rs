//! Creates the first log of a deployment, or prepares the directory of a replica, for `walctl init`.
//!
//! The log is a restore of nothing: its only record is an EpochStart with the reason `Restore`. That reason tells the server
//! that an operator has chosen this log, so its node founds a cluster although it has no client records.
//!
//! Until that record is written, the directory [is unused](is_unused), so an interrupted creation can be repeated.

use idem_protocol::control::{Control, PendingChange, Role};
use idem_protocol::horizon::HorizonCause;
use idem_protocol::wal::{EpochReason, SEGMENT_HEADER_BYTES, segment_name};
use idem_protocol::{Address, Lsn};

use super::epoch::resume_log;
use super::error::OpenError;
use super::open::{EMPTY_SEGMENT_BYTES, create_directories, create_log};
use super::params::OpenParams;
use super::report::{LogReport, Verdict};
use crate::control::{CONTROL_NAME, ControlFile};
use crate::storage::durable::{sync_directory, sync_file, zero_fill};
use crate::storage::{Dir, Storage, StorageFile};

/// Whether the directory has no log, or one that has never had a record or a cluster.
///
/// An empty node creates such a log while it waits for its cluster to form. A witness has no record either, but knows an epoch.
pub fn is_unused(report: &LogReport) -> bool {
    let (Some(control), [_]) = (&report.control, &report.segments[..]) else {
        return report.verdict == Verdict::New && report.awaited_primary.is_none();
    };
    let is_empty =
        report.verdict == Verdict::Clean && report.end_lsn == Lsn::ZERO && report.snapshot.is_none();
    is_empty && control.newest_epoch.number == 0
}

/// Makes the verdict of a locked directory NEW. Panics unless its `report` [is unused](is_unused).
pub fn remove_unused_log<S: Storage>(storage: &S, report: &LogReport) -> Result<(), OpenError> {
    assert!(is_unused(report), "the caller has checked the directory");
    if report.verdict == Verdict::New {
        return Ok(());
    }
    // A shutdown leaves a proof frame. Without a control file, only a blank segment counts as an interrupted creation.
    let name = segment_name(Lsn::ZERO);
    let failed = |error| OpenError::io("removing the unused log", error);
    let segment = storage.open_write(Dir::Wal, &name).map_err(failed)?;
    zero_fill(
        &segment,
        SEGMENT_HEADER_BYTES as u64,
        segment.len().map_err(failed)?,
    )
    .map_err(failed)?;
    sync_file(storage, &segment, Dir::Wal, &name)?;
    storage.remove(Dir::Root, CONTROL_NAME).map_err(failed)?;
    Ok(sync_directory(storage, Dir::Root)?)
}

/// Gives a locked directory whose verdict is NEW its first log, and closes that log.
pub fn create_initial_log<S: Storage>(storage: &S, mut params: OpenParams) -> Result<(), OpenError> {
    create_directories(storage)?;
    params.segment_bytes = params.segment_bytes.min(EMPTY_SEGMENT_BYTES);
    let (control, resume) = create_log(storage, &mut params, &mut Vec::new(), |_| ())?;
    let mut opened = resume_log(storage, control, resume, EpochReason::Restore, params, Vec::new())?;
    // Another server may run these operations until this log's first start, so that start must set the horizon again.
    opened
        .control
        .try_update(|control| control.horizon_due = Some(HorizonCause::NewDeployment))
        .map_err(OpenError::control)?;
    let closed = opened.writer.shut_down();
    closed.map_err(|error| OpenError::write("the end of the log", 0, error))
}

/// Stores the address of `primary` in a locked directory whose verdict is NEW. The verdict stays NEW, and the first copy replaces
/// this control file.
pub fn prepare_replica<S: Storage>(storage: &S, primary: &Address) -> Result<(), OpenError> {
    let control = Control {
        role: Role::Replica,
        primary_address: primary.to_string(),
        pending_change: PendingChange::FirstCopy,
        ..Control::default()
    };
    ControlFile::create(storage.clone(), control).map_err(OpenError::control)?;
    Ok(())
}
