//! Searches for frame headers after a damaged position.
//!
//! Candidates are at multiples of 8. A header must match the segment's salt, have its payload inside the file, and have
//! a plausible lsn. The salt rules out header-like bytes in client values or from an earlier use of the file.

use idem_protocol::Lsn;
use idem_protocol::wal::{FRAME_ALIGN, FRAME_HEADER_BYTES, FrameHeader, Salt, frame};

use crate::storage::durable::is_zero;

/// Frames start at multiples of this.
const ALIGN: usize = 8;
const _: () = assert!(FRAME_ALIGN == 8, "ALIGN must equal FRAME_ALIGN");

/// A streaming search. The caller feeds it the rest of the file in order.
pub(crate) struct Search {
    start: u64,
    lsn: Lsn,
    salt: Salt,
    file_bytes: u64,
    /// The file offset of the next chunk.
    offset: u64,
    /// The end of the previous chunk, for headers that span two chunks.
    carried: Vec<u8>,
}

impl Search {
    /// The recommended chunk size, a multiple of 8.
    pub(crate) const CHUNK_BYTES: usize = 1 << 20;

    /// Searches after file offset `start`, where a frame of `lsn` was expected. A header at `start` itself is ignored.
    pub(crate) fn new(start: u64, lsn: Lsn, salt: Salt, file_bytes: u64) -> Search {
        Search {
            start,
            lsn,
            salt,
            file_bytes,
            offset: start,
            carried: Vec::new(),
        }
    }

    /// Skips to `offset`.
    pub(crate) fn skip_to(&mut self, offset: u64) {
        self.carried.clear();
        self.offset = offset;
    }

    /// Searches the next chunk, and calls `found` with the file offset of each header.
    pub(crate) fn feed(&mut self, chunk: &[u8], found: &mut dyn FnMut(u64, FrameHeader)) {
        let base = self.offset - self.carried.len() as u64;
        self.offset += chunk.len() as u64;
        self.carried.extend_from_slice(chunk);
        for at in magics(&self.carried, base, self.start) {
            let index = usize::try_from(at - base).expect("an offset within a chunk");
            let Some(header) = FrameHeader::decode(&self.carried[index..], self.salt) else {
                continue;
            };
            let inside = at + FRAME_HEADER_BYTES as u64 + u64::from(header.payload_bytes) <= self.file_bytes;
            if at > self.start && inside && is_plausible(self.lsn, at - self.start, header.lsn) {
                found(at, header);
            }
        }
        // A header that starts in the last 31 bytes is incomplete, and is checked with the next chunk.
        let carried_bytes = self.carried.len().min(FRAME_HEADER_BYTES - ALIGN) / ALIGN * ALIGN;
        self.carried.drain(..self.carried.len() - carried_bytes);
    }
}

/// A frame `distance` bytes after lsn `end` must have an lsn in `end..=end + distance`.
fn is_plausible(end: Lsn, distance: u64, lsn: Lsn) -> bool {
    lsn >= end && end.checked_plus(distance).is_none_or(|most| lsn <= most)
}

/// The aligned file offsets that hold the frame magic and have room for a whole header.
fn magics(bytes: &[u8], base: u64, start: u64) -> impl Iterator<Item = u64> {
    let first = usize::try_from((start % FRAME_ALIGN + FRAME_ALIGN - base % FRAME_ALIGN) % FRAME_ALIGN)
        .expect("below the alignment");
    // Most of the space after the end of a log is preallocated and empty.
    let last = if is_zero(bytes) {
        0
    } else {
        (bytes.len() + 1).saturating_sub(FRAME_HEADER_BYTES)
    };
    (first..last)
        .step_by(ALIGN)
        .filter(|index| bytes[*index..index + 4] == frame::MAGIC)
        .map(move |index| base + index as u64)
}

#[cfg(test)]
mod tests {
    use super::is_plausible;
    use idem_protocol::Lsn;

    #[test]
    fn an_lsn_is_plausible_from_l_to_the_distance_in_bytes() {
        for (end, distance, lsn, expected) in [
            (100, 8, 99, false),
            (100, 8, 100, true),
            (100, 8, 108, true),
            (100, 8, 109, false),
            (u64::MAX - 4, 8, u64::MAX, true),
        ] {
            assert_eq!(
                is_plausible(Lsn::new(end), distance, Lsn::new(lsn)),
                expected,
                "{end} {distance} {lsn}"
            );
        }
    }
}
