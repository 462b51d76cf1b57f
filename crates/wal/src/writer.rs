//! Writes and syncs the frames that the [`Batch`](crate::batch::Batch) planned. All calls block.
//!
//! # Invariants
//!
//! * A frame's synced mark is the written lsn at the time the last successful sync was *called*. It never covers
//!   unsynced data.
//! * A proof frame is synced before the next frame is written. Recovery therefore treats a missing proof frame before a frame as
//!   damage.
//! * The clean mark is durably cleared before the next frame is written.
//! * An EpochStart is synced at once. Only then does its epoch enter the control file.
//! * A failed write does not advance the position, so the same group can be written again.
//! * After a failed sync, every call returns a [`FatalError`] without touching the disk.
//!
//! [`crate::thread`] decides when to sync.

use std::io;

use idem_protocol::wal::{FORMAT_VERSION, FrameHeader, Salt, SegmentHeader, segment_name};
use idem_protocol::{Epoch, HistoryEntry, Lsn};

use crate::batch::{Group, Placement, Position, Spare};
use crate::control::ControlFile;
use crate::error::EarlierSyncFailed;
pub use crate::error::{FatalError, WriteError};
use crate::history;
use crate::segment::{ActiveSegment, Cursor, Rotation};
use crate::storage::{Dir, Storage, StorageFile};

/// The state from which a writer resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriterPosition {
    /// The end of the log and of its newest segment.
    pub position: Position,
    /// The newest segment's salt.
    pub salt: Salt,
    /// CRC-32 of all record bytes in the newest segment.
    pub segment_crc: u32,
    /// The epoch of the last EpochStart.
    pub epoch: Epoch,
}

/// Returns a random salt for each new segment.
pub type SaltSource = Box<dyn FnMut() -> Salt + Send>;

/// Writes and syncs one log. Blocking; owned by one thread.
pub struct LogWriter<S: Storage> {
    storage: S,
    control: ControlFile<S>,
    salts: SaltSource,
    segment: ActiveSegment<S>,
    rotation: Option<Rotation<S>>,
    written: Lsn,
    synced: Lsn,
    epoch: Epoch,
    ends_with_proof: bool,
    clean_mark: bool,
    /// A fatal error occurred. All further calls fail.
    poisoned: bool,
}

impl<S: Storage> LogWriter<S> {
    /// Resumes at the end of a recovered log, all of which is durable. Changes nothing on disk.
    pub fn resume(
        storage: S,
        control: ControlFile<S>,
        position: WriterPosition,
        salts: SaltSource,
    ) -> Result<Self, FatalError> {
        let WriterPosition {
            position: end,
            salt,
            segment_crc,
            epoch,
        } = position;
        let opened = storage
            .open_write(Dir::Wal, &segment_name(end.segment_first))
            .and_then(|file| Ok((file.len()?, file)));
        let (bytes, file) = opened.map_err(|error| FatalError::new("opening the newest segment", error))?;
        if bytes < end.segment_bytes {
            let short = io::Error::from(io::ErrorKind::UnexpectedEof);
            return Err(FatalError::new(
                "the newest segment shrank during recovery",
                short,
            ));
        }
        let at = Cursor {
            first: end.segment_first,
            salt,
            bytes: end.segment_bytes,
            offset: end.offset,
        };
        let record_bytes = end.lsn.bytes_since(end.segment_first);
        let segment = ActiveSegment::new(storage.clone(), file, at, segment_crc, record_bytes);
        let clean_mark = control.read().clean_end.is_some();
        Ok(LogWriter {
            storage,
            control,
            salts,
            segment,
            rotation: None,
            written: end.lsn,
            synced: end.lsn,
            epoch,
            ends_with_proof: end.ends_with_proof,
            clean_mark,
            poisoned: false,
        })
    }

    /// Writes one group, and first rotates the segment if planned. After `Retry`, the next call must pass the same
    /// group.
    pub fn write(&mut self, group: &mut Group) -> Result<(), WriteError> {
        // A retry skips the frame if only the update of the history failed.
        let is_written = group.end == self.written && !group.epochs.is_empty();
        let result = if is_written {
            Ok(())
        } else {
            self.write_frame(group)
        };
        let result = result.and_then(|()| self.record_epochs(&group.epochs));
        self.poison_if_fatal(result)
    }

    fn record_epochs(&mut self, epochs: &[HistoryEntry]) -> Result<(), WriteError> {
        let Some(last) = epochs.last() else {
            return Ok(());
        };
        self.epoch = last.epoch;
        // Recovery treats a history entry as evidence that the log was durable up to it.
        self.sync()?;
        self.control.try_update(|control| {
            control.newest_epoch = control.newest_epoch.max(last.epoch);
            history::extend(&mut control.history, epochs);
            // Either this EpochStart carries the horizon, or the log now continues that of another primary.
            control.horizon_due = None;
        })
    }

    fn write_frame(&mut self, group: &mut Group) -> Result<(), WriteError> {
        assert_eq!(group.first, self.written, "groups are written in order");
        self.before_frame()?;
        if let Placement::Spare(spare) = group.placement
            // On a retry, the rotation may already be complete.
            && self.segment.first() != group.first
        {
            self.rotate(spare, group.first)?;
        }
        let payload = group.end.bytes_since(group.first);
        let header = FrameHeader {
            payload_bytes: u32::try_from(payload).expect("the batch keeps groups below 4 GiB"),
            lsn: group.first,
            synced: self.synced,
            count: group.count,
            is_proof: false,
        };
        self.segment.write_group(&header, &mut group.bytes, group.crc)?;
        self.written = group.end;
        self.ends_with_proof = false;
        Ok(())
    }

    /// Syncs a pending proof frame and clears the clean mark.
    fn before_frame(&mut self) -> Result<(), WriteError> {
        self.check_not_poisoned()?;
        if self.ends_with_proof && self.segment.is_dirty() {
            self.sync_segment()?;
        }
        if self.clean_mark {
            self.control.try_update(|control| control.clean_end = None)?;
            self.clean_mark = false;
        }
        Ok(())
    }

    fn rotate(&mut self, spare: Spare, first: Lsn) -> Result<(), WriteError> {
        if self.rotation.is_none() {
            self.sync_segment()?;
            // The last check may be old, and a segment is never checked again once it has a successor.
            self.segment.check_still_linked()?;
            let control = self.control.read();
            let header = SegmentHeader {
                format: FORMAT_VERSION,
                node: control.node,
                cluster: control.cluster,
                first_lsn: first,
                salt: (self.salts)(),
                epoch: self.epoch,
                predecessor: Some(self.segment.as_predecessor(first)),
            };
            self.rotation = Some(Rotation::new(spare, header));
        }
        let rotation = self.rotation.as_mut().expect("set above");
        assert_eq!(
            rotation.header().first_lsn,
            first,
            "a rotation is finished by the group that began it"
        );
        rotation.advance(&self.storage, &self.control)?;
        if let Some(done) = self.rotation.take() {
            self.segment = done.finish(self.storage.clone());
        }
        Ok(())
    }

    /// Syncs all written frames and returns the synced lsn.
    pub fn sync(&mut self) -> Result<Lsn, FatalError> {
        let result = self.check_not_poisoned().and_then(|()| self.sync_segment());
        self.poisoned |= result.is_err();
        result.map(|()| self.synced)
    }

    fn sync_segment(&mut self) -> Result<(), FatalError> {
        // A sync covers only data that was written before the call.
        let called_at = self.written;
        if self.segment.is_dirty() {
            self.segment.sync()?;
        }
        assert!(self.synced <= called_at, "the synced position never goes back");
        self.synced = called_at;
        Ok(())
    }

    /// Writes a proof frame at the end, unless the last frame is one or there is no room for it. Not synced by this call.
    pub fn write_proof(&mut self) -> Result<(), WriteError> {
        let result = self.try_write_proof();
        self.poison_if_fatal(result)
    }

    fn try_write_proof(&mut self) -> Result<(), WriteError> {
        if self.ends_with_proof {
            return self.check_not_poisoned().map_err(WriteError::Fatal);
        }
        self.before_frame()?;
        let header = FrameHeader {
            payload_bytes: 0,
            lsn: self.written,
            synced: self.synced,
            count: 0,
            is_proof: true,
        };
        self.ends_with_proof = self.segment.write_proof(&header).map_err(WriteError::Retry)?;
        Ok(())
    }

    /// Shuts down cleanly: sync, proof frame, sync, clean mark.
    pub fn shut_down(&mut self) -> Result<(), WriteError> {
        let result = self.try_shut_down();
        self.poison_if_fatal(result)
    }

    fn try_shut_down(&mut self) -> Result<(), WriteError> {
        self.check_not_poisoned()?;
        self.sync_segment()?;
        self.try_write_proof()?;
        self.sync_segment()?;
        let end = self.written;
        // Set first: a failed update may have written the mark to one copy.
        self.clean_mark = true;
        self.control.try_update(|control| control.clean_end = Some(end))
    }

    fn check_not_poisoned(&self) -> Result<(), FatalError> {
        if self.poisoned {
            let error = io::Error::other("an earlier sync failed");
            return Err(FatalError::new("writing the log", error));
        }
        Ok(())
    }

    fn poison_if_fatal(&mut self, result: Result<(), WriteError>) -> Result<(), WriteError> {
        let result = result.map_err(|error| match error {
            // The thread whose sync has failed is about to end the process. A retry would let the server reply MISCONF meanwhile.
            WriteError::Retry(error) if EarlierSyncFailed::is_in(&error) => {
                FatalError::new("writing the log", error).into()
            }
            error => error,
        });
        self.poisoned |= matches!(result, Err(WriteError::Fatal(_)));
        result
    }

    /// The end lsn of the data passed to the kernel.
    pub fn written(&self) -> Lsn {
        self.written
    }

    /// The end lsn of the durable data.
    pub fn synced(&self) -> Lsn {
        self.synced
    }

    /// Whether any frame, including a proof frame, is unsynced.
    pub fn is_dirty(&self) -> bool {
        self.segment.is_dirty()
    }

    /// The epoch that new segment headers will record.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }
}

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;
