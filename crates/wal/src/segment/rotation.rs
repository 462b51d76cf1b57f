//! Turns a spare into the newest segment. The old segment is already synced, and a crash is safe at every step.
//!
//! 1. Rename `spare-<n>` to `new.tmp`.
//! 2. Write and sync the header page.
//! 3. Rename `new.tmp` to `<first lsn>.wal` and sync the directory.
//! 4. Record the segment in the control file, so that recovery detects its loss.
//!
//! The first frame follows step 4. After a retryable error, [`Rotation::advance`] resumes at the failed step.

use idem_protocol::wal::{SEGMENT_HEADER_BYTES, SegmentHeader, segment_name};

use super::active::{ActiveSegment, Cursor};
use super::file::NEW_SEGMENT_TEMPORARY;
use super::spares::spare_name;
use crate::batch::Spare;
use crate::control::ControlFile;
use crate::error::WriteError;
use crate::storage::durable::{sync_directory, sync_file, widen, write_all_at};
use crate::storage::{Dir, Storage, StorageFile};

pub(crate) struct Rotation<S: Storage> {
    spare: Spare,
    header: SegmentHeader,
    step: RotationStep,
    file: Option<S::File>,
}

/// The next step to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RotationStep {
    ClaimSpare,
    Open,
    WriteHeader,
    Rename,
    UpdateControl,
    Done,
}

impl<S: Storage> Rotation<S> {
    /// Plans a rotation without any I/O.
    pub(crate) fn new(spare: Spare, header: SegmentHeader) -> Self {
        assert!(header.predecessor.is_some(), "a rotation follows a segment");
        Rotation {
            spare,
            header,
            step: RotationStep::ClaimSpare,
            file: None,
        }
    }

    pub(crate) fn header(&self) -> &SegmentHeader {
        &self.header
    }

    /// Runs the remaining steps.
    pub(crate) fn advance(&mut self, storage: &S, control: &ControlFile<S>) -> Result<(), WriteError> {
        while self.step != RotationStep::Done {
            self.step = self.run_step(storage, control)?;
        }
        Ok(())
    }

    fn run_step(&mut self, storage: &S, control: &ControlFile<S>) -> Result<RotationStep, WriteError> {
        let first = self.header.first_lsn;
        match self.step {
            RotationStep::ClaimSpare => {
                let spare = spare_name(self.spare.number);
                storage
                    .rename(Dir::Wal, &spare, NEW_SEGMENT_TEMPORARY)
                    .map_err(WriteError::Retry)?;
                Ok(RotationStep::Open)
            }
            RotationStep::Open => {
                let file = storage
                    .open_write(Dir::Wal, NEW_SEGMENT_TEMPORARY)
                    .map_err(WriteError::Retry)?;
                let bytes = file.len().map_err(WriteError::Retry)?;
                assert_eq!(
                    bytes, self.spare.bytes,
                    "a spare has the length that was announced"
                );
                self.file = Some(file);
                Ok(RotationStep::WriteHeader)
            }
            RotationStep::WriteHeader => {
                let file = self.file.as_ref().expect("opened in the step before");
                write_all_at(file, 0, &self.header.encode_page()).map_err(WriteError::Retry)?;
                sync_file(storage, file, Dir::Wal, NEW_SEGMENT_TEMPORARY)?;
                Ok(RotationStep::Rename)
            }
            RotationStep::Rename => {
                let name = segment_name(first);
                storage
                    .rename(Dir::Wal, NEW_SEGMENT_TEMPORARY, &name)
                    .map_err(WriteError::Retry)?;
                sync_directory(storage, Dir::Wal)?;
                Ok(RotationStep::UpdateControl)
            }
            RotationStep::UpdateControl => {
                control.try_update(|control| control.newest_segment = Some(first))?;
                Ok(RotationStep::Done)
            }
            RotationStep::Done => Ok(RotationStep::Done),
        }
    }

    /// Returns the new, empty segment. All steps must be done.
    pub(crate) fn finish(self, storage: S) -> ActiveSegment<S> {
        assert_eq!(
            self.step,
            RotationStep::Done,
            "the control file must record a segment before it is used"
        );
        let at = Cursor {
            first: self.header.first_lsn,
            salt: self.header.salt,
            bytes: self.spare.bytes,
            offset: widen(SEGMENT_HEADER_BYTES),
        };
        let file = self.file.expect("opened in an earlier step");
        ActiveSegment::new(storage, file, at, 0, 0)
    }
}
