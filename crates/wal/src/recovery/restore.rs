//! Creates a log that starts at an arbitrary lsn, for `walctl restore`: one snapshot, followed by a new epoch.
//!
//! ```text
//! begin:  directories ─▶ first segment ─▶ snapshot under a temporary name
//! finish: rename the snapshot ─▶ EpochStart ─▶ control file
//! ```
//!
//! Each step is synced before the next. Until the segment exists, recovery would treat the directory as new. The caller
//! must therefore mark the directory as [unfinished](super::unfinished).
//!
//! The new log has its own node id and a higher epoch, so its records cannot be confused with those of the source.

use idem_protocol::control::{Control, Role};
use idem_protocol::horizon::HorizonCause;
use idem_protocol::wal::{EpochReason, SEGMENT_HEADER_BYTES, snapshot_name};
use idem_protocol::{ClusterId, Epoch, HistoryEntry, Lsn, NodeId, UnixMs};

use super::epoch::{Opened, Resume, epoch_start_bytes, resume_log};
use super::error::OpenError;
use super::open::{create_directories, create_first_segment};
use super::params::OpenParams;
use crate::control::ControlFile;
use crate::history::HISTORY_MAX;
use crate::snapshot::{FinishedSnapshot, SnapshotWriter};
use crate::storage::durable::sync_directory;
use crate::storage::{Dir, Storage};

/// The identity and starting position of a restored log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The new node id.
    pub node: NodeId,
    /// A new cluster id, or the source's id if that cluster is gone.
    pub cluster: ClusterId,
    /// The end of the last record in the state.
    pub lsn: Lsn,
    /// The log's time at `lsn`. EpochStart reuses it, so the restore itself expires no key.
    pub log_time: UnixMs,
    /// The CRC of the record that ends at `lsn`, or 0 at lsn 0.
    pub last_record_crc: u32,
    /// The epochs that started before `lsn`, oldest first.
    pub history: Vec<HistoryEntry>,
    /// The highest epoch in the source. The restored log starts the next one.
    pub highest_epoch: u64,
    /// See [`Control::ancestors`].
    pub ancestors: Vec<ClusterId>,
}

impl Origin {
    /// The epoch that the last record belongs to.
    pub fn epoch(&self) -> Epoch {
        self.history.last().map_or(Epoch::default(), |entry| entry.epoch)
    }
}

/// A restore in progress.
pub struct Restoration<S: Storage> {
    storage: S,
    control: Control,
    resume: Resume,
    params: OpenParams,
}

impl<S: Storage> Restoration<S> {
    /// Creates the first segment in an empty directory and starts the snapshot at `origin.lsn`. Ignores `params.now`.
    pub fn begin(
        storage: &S,
        origin: Origin,
        mut params: OpenParams,
    ) -> Result<(Restoration<S>, SnapshotWriter<S>), OpenError> {
        create_directories(storage)?;
        sync_directory(storage, Dir::Root)?;

        let surplus = origin.history.len().saturating_sub(HISTORY_MAX - 1);
        let mut control = Control {
            node: origin.node,
            cluster: origin.cluster,
            ancestors: origin.ancestors.clone(),
            role: Role::Primary,
            history: origin.history[surplus..].to_vec(),
            newest_snapshot: Some(origin.lsn),
            ..Control::default()
        };
        let min_bytes = SEGMENT_HEADER_BYTES as u64 + 2 * epoch_start_bytes();
        params.segment_bytes = params.segment_bytes.max(min_bytes);
        params.now = origin.log_time;
        let mut writer = create_first_segment(storage, &mut control, origin.lsn, &mut params)?;
        writer.position.last_record_crc = origin.last_record_crc;
        writer.position.log_time = origin.log_time;
        let resume = Resume {
            writer,
            spares: Vec::new(),
            epoch_number: Some(origin.highest_epoch.saturating_add(1)),
            omits_horizon: false,
        };

        let snapshot = SnapshotWriter::begin(storage.clone(), origin.cluster, origin.lsn)
            .map_err(|error| OpenError::space("the snapshot", 0, error))?;
        let restoration = Restoration {
            storage: storage.clone(),
            control,
            resume,
            params,
        };
        Ok((restoration, snapshot))
    }

    /// Publishes the snapshot from [`Restoration::begin`], starts the epoch, and writes the control file last.
    pub fn finish(self, snapshot: &FinishedSnapshot) -> Result<Opened<S>, OpenError> {
        let storage = &self.storage;
        let lsn = self.resume.writer.position.lsn;
        assert_eq!(
            (snapshot.start, snapshot.end),
            (lsn, lsn),
            "the snapshot starts and ends at the restored lsn"
        );
        let name = snapshot_name(lsn);
        storage
            .rename(Dir::Snap, &snapshot.temporary, &name)
            .map_err(|error| OpenError::space(format!("renaming snap/{name}"), 0, error))?;
        sync_directory(storage, Dir::Snap)?;

        let control = ControlFile::unpublished(storage.clone(), self.control);
        let opened = resume_log(
            storage,
            control,
            self.resume,
            EpochReason::Restore,
            self.params,
            Vec::new(),
        )?;
        // The old primary may serve until the restored one starts, so only that start can set the horizon.
        opened
            .control
            .publish(|control| control.horizon_due = Some(HorizonCause::Restore))
            .map_err(OpenError::control)?;
        Ok(opened)
    }
}

#[cfg(test)]
mod tests;
