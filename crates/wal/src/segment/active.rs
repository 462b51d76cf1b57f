//! Appends frames to the newest segment and tracks the checksum of its records.

use std::io;

use crc32fast::Hasher;
use idem_protocol::Lsn;
use idem_protocol::wal::{FRAME_HEADER_BYTES, FrameHeader, Predecessor, Salt, segment_name};

use crate::error::{FatalError, WriteError};
use crate::storage::durable::{sync_file, widen, write_all_at, zero_fill};
use crate::storage::{Dir, Storage};

const PROOF_BYTES: u64 = FRAME_HEADER_BYTES as u64;

/// The write position in a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    pub(crate) first: Lsn,
    pub(crate) salt: Salt,
    /// Length of the file.
    pub(crate) bytes: u64,
    /// File offset of the next frame.
    pub(crate) offset: u64,
}

/// The newest segment.
pub(crate) struct ActiveSegment<S: Storage> {
    storage: S,
    file: S::File,
    name: String,
    at: Cursor,
    /// The CRC of all record bytes in the segment, combined group by group.
    crc: Hasher,
    /// There were writes since the last sync.
    dirty: bool,
}

impl<S: Storage> ActiveSegment<S> {
    /// `crc` covers the `record_bytes` bytes of records that the segment already holds.
    pub(crate) fn new(storage: S, file: S::File, at: Cursor, crc: u32, record_bytes: u64) -> Self {
        assert!(
            at.offset <= at.bytes && at.offset.is_multiple_of(8),
            "the next frame lies in the file, at a multiple of 8"
        );
        let crc = Hasher::new_with_initial_len(crc, record_bytes);
        ActiveSegment {
            storage,
            file,
            name: segment_name(at.first),
            at,
            crc,
            dirty: false,
        }
    }

    pub(crate) fn first(&self) -> Lsn {
        self.at.first
    }

    /// Appends a group's frame. On error the position is unchanged, so the call can be retried.
    pub(crate) fn write_group(
        &mut self,
        header: &FrameHeader,
        frame: &mut [u8],
        crc: u32,
    ) -> Result<(), WriteError> {
        assert_eq!(
            widen(frame.len()),
            header.frame_bytes(),
            "a frame is header, records and padding"
        );
        let needed = self.at.offset + header.frame_bytes() + PROOF_BYTES;
        if needed > self.at.bytes {
            self.grow(needed, header.lsn)?;
        }
        frame[..FRAME_HEADER_BYTES].copy_from_slice(&header.encode(self.at.salt));
        self.write(frame).map_err(WriteError::Retry)?;
        self.crc.combine(&Hasher::new_with_initial_len(
            crc,
            u64::from(header.payload_bytes),
        ));
        Ok(())
    }

    /// Appends a proof frame. Returns false without writing if there is no room.
    pub(crate) fn write_proof(&mut self, header: &FrameHeader) -> io::Result<bool> {
        assert!(
            header.is_proof && header.payload_bytes == 0,
            "a proof frame is an empty frame"
        );
        if self.at.offset + PROOF_BYTES > self.at.bytes {
            return Ok(false);
        }
        self.write(&header.encode(self.at.salt))?;
        Ok(true)
    }

    fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        // A failed write may still have dirtied pages.
        self.dirty = true;
        write_all_at(&self.file, self.at.offset, frame)?;
        self.at.offset += widen(frame.len());
        assert!(
            self.at.offset <= self.at.bytes,
            "the plan keeps frames inside their file"
        );
        Ok(())
    }

    /// Extends a segment with synced zeros. A segment without records cannot be rotated.
    fn grow(&mut self, bytes: u64, lsn: Lsn) -> Result<(), WriteError> {
        assert_eq!(self.at.first, lsn, "only a segment without records is extended");
        zero_fill(&self.file, self.at.bytes, bytes).map_err(WriteError::Retry)?;
        sync_file(&self.storage, &self.file, Dir::Wal, &self.name)?;
        self.at.bytes = bytes;
        Ok(())
    }

    /// Whether there are unsynced writes.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Syncs the file. An error is fatal and must not be retried.
    pub(crate) fn sync(&mut self) -> Result<(), FatalError> {
        sync_file(&self.storage, &self.file, Dir::Wal, &self.name)?;
        self.check_still_linked()?;
        self.dirty = false;
        Ok(())
    }

    /// Fails if the file was removed, replaced or truncated. A restart would not find further writes, so they must not
    /// be acknowledged.
    pub(crate) fn check_still_linked(&self) -> Result<(), FatalError> {
        let what = || format!("checking {}", self.storage.describe(Dir::Wal, &self.name));
        let linked = self
            .storage
            .is_still_linked(Dir::Wal, &self.name, &self.file, self.at.bytes);
        if linked.map_err(|error| FatalError::new(what(), error))? {
            return Ok(());
        }
        let error =
            io::Error::other("the file was removed, replaced or truncated while the server was writing it");
        Err(FatalError::new(what(), error))
    }

    /// Describes this segment, which ends at lsn `end`, for the header of its successor.
    pub(crate) fn as_predecessor(&self, end: Lsn) -> Predecessor {
        assert!(
            !self.dirty,
            "a segment is synced to its end before its successor's header is written"
        );
        assert!(
            end > self.at.first,
            "a segment that holds no record has no successor"
        );
        Predecessor {
            first_lsn: self.at.first,
            end_lsn: end,
            crc: self.crc.clone().finalize(),
        }
    }
}
