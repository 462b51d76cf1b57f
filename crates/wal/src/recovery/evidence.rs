//! Searches the rest of the segment after L for junk and frame headers.
//!
//! A frame header proves that the log was durable up to its synced mark, even if the frame's own records are damaged.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::FrameHeader;

use super::tail::TailImage;
use crate::reader::{Search, SegmentReader};
use crate::storage::StorageFile;
use crate::storage::durable::is_zero;

/// A valid frame header after L.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LaterFrame {
    /// The file offset.
    pub(crate) offset: u64,
    pub(crate) header: FrameHeader,
}

/// A constant-size summary of the bytes after L.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AfterEnd {
    /// At least one byte is not zero.
    pub(crate) junk: bool,
    /// The first header. A header at L itself does not count.
    pub(crate) first: Option<LaterFrame>,
    /// The header with the highest synced mark.
    pub(crate) highest: Option<LaterFrame>,
    /// Whether any header has lsn(L).
    pub(crate) begins_at_end: bool,
}

impl AfterEnd {
    fn add(&mut self, frame: LaterFrame, end: Lsn) {
        self.first.get_or_insert(frame);
        self.begins_at_end |= frame.header.lsn == end;
        let known = self.highest.map(|highest| highest.header.synced);
        if known.is_none_or(|known| frame.header.synced > known) {
            self.highest = Some(frame);
        }
    }
}

/// Reads from L to the end of the file, and copies the bytes into `tail` if it is given.
pub(crate) fn search<F: StorageFile>(
    reader: &mut SegmentReader<F>,
    mut tail: Option<&mut TailImage>,
) -> io::Result<AfterEnd> {
    let mut search = reader.start_search();
    let (mut offset, lsn) = (reader.offset(), reader.lsn());
    let mut after = AfterEnd::default();
    loop {
        let chunk = reader.take_raw(Search::CHUNK_BYTES)?;
        if chunk.is_empty() {
            return Ok(after);
        }
        if let Some(tail) = tail.as_deref_mut() {
            tail.push_after(offset, chunk)?;
        }
        if !is_zero(chunk) {
            after.junk = true;
        }
        offset += chunk.len() as u64;
        search.feed(chunk, &mut |offset, header| {
            after.add(LaterFrame { offset, header }, lsn);
            if let Some(tail) = tail.as_deref_mut() {
                tail.note_frame(offset, &header);
            }
        });
    }
}
