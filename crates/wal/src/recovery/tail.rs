//! An in-memory copy of the end of the newest segment, exactly as the scan saw it. `open.rs` explains why a start needs it.

use std::collections::VecDeque;
use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::FrameHeader;

use crate::reader::out_of_memory;
use crate::storage::durable::is_zero;

/// Bytes after L are stored in blocks of this size. All-zero blocks are omitted.
const BLOCK_BYTES: usize = 1 << 16;

/// A valid frame.
#[derive(Clone, Debug)]
struct RetainedFrame {
    lsn: Lsn,
    offset: u64,
    bytes: Vec<u8>,
}

/// Copies `bytes`, and returns an error instead of aborting if the allocation fails.
fn try_copy(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut copy = Vec::new();
    copy.try_reserve_exact(bytes.len()).map_err(|_| out_of_memory())?;
    copy.extend_from_slice(bytes);
    Ok(copy)
}

/// The valid frames from the known durable lsn on, and the bytes after L.
#[derive(Clone, Debug, Default)]
pub(crate) struct TailImage {
    frames: VecDeque<RetainedFrame>,
    /// Blocks after L that are not all zero, by offset.
    after: Vec<(u64, Vec<u8>)>,
    /// End of the file.
    file_bytes: u64,
    /// The highest end offset that a frame header at or after L declares.
    frames_end: u64,
}

impl TailImage {
    /// Adds a valid frame, and drops the frames that are now known to be durable.
    pub(crate) fn push_frame(
        &mut self,
        lsn: Lsn,
        offset: u64,
        bytes: &[u8],
        known_durable_lsn: Lsn,
    ) -> io::Result<()> {
        self.drop_below(known_durable_lsn);
        self.frames.push_back(RetainedFrame {
            lsn,
            offset,
            bytes: try_copy(bytes)?,
        });
        Ok(())
    }

    /// Drops the frames that start below `known_durable_lsn`.
    pub(crate) fn drop_below(&mut self, known_durable_lsn: Lsn) {
        while self
            .frames
            .front()
            .is_some_and(|frame| frame.lsn < known_durable_lsn)
        {
            self.frames.pop_front();
        }
    }

    /// Adds bytes that follow L.
    pub(crate) fn push_after(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        for (index, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
            if !is_zero(block) {
                self.after
                    .push((offset + (index * BLOCK_BYTES) as u64, try_copy(block)?));
            }
        }
        self.file_bytes = self.file_bytes.max(offset + bytes.len() as u64);
        Ok(())
    }

    /// The file offset at which rewriting starts. `end` is the offset of L.
    pub(crate) fn rewrite_from(&self, end: u64) -> u64 {
        self.frames.front().map_or(end, |frame| frame.offset)
    }

    /// The frames to rewrite, with their offsets, in order.
    pub(crate) fn frames(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.frames
            .iter()
            .map(|frame| (frame.offset, frame.bytes.as_slice()))
    }

    /// The non-zero blocks after L, with their offsets.
    pub(crate) fn junk(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.after
            .iter()
            .map(|(offset, bytes)| (*offset, bytes.as_slice()))
    }

    /// The total size of those blocks.
    pub(crate) fn junk_bytes(&self) -> u64 {
        self.after.iter().map(|(_, bytes)| bytes.len() as u64).sum()
    }

    /// Records a frame header at or after L. Its frame may end in zeros, which the cut file must include.
    pub(crate) fn note_frame(&mut self, offset: u64, header: &FrameHeader) {
        self.frames_end = self.frames_end.max(offset + header.frame_bytes());
    }

    /// The offset after the last non-zero byte or the last frame, whichever is later. At least `end`, the offset of L.
    pub(crate) fn junk_end(&self, end: u64) -> u64 {
        let data_end = self.after.last().map_or(end, |(offset, bytes)| {
            let last = bytes
                .iter()
                .rposition(|byte| *byte != 0)
                .expect("blocks of zeros are not retained");
            offset + last as u64 + 1
        });
        data_end.max(self.frames_end.min(self.file_bytes))
    }

    /// The file length at the time of the scan.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }
}
