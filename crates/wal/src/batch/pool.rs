//! The ready spares, and the rules for how many to keep.
//!
//! The *completion spare* is the smallest spare of at least [`COMPLETION_BYTES`]. The server keeps it for COMPLETE and
//! ABORT. It is one of the regular spares if those are large enough, and an additional file otherwise.

use super::plan::Spare;

/// The number of regular spares that should be ready.
pub const SPARES_READY: usize = 2;
/// The minimum file length of the completion spare. It holds a COMPLETE with the largest result, 4 MiB.
pub const COMPLETION_BYTES: u64 = 5 << 20;

/// [`COMPLETION_BYTES`] for every segment size that the server accepts. It shrinks with the tiny segments of the simulator.
pub(crate) fn completion_bytes(segment_bytes: u64) -> u64 {
    COMPLETION_BYTES.min(5 * segment_bytes)
}

#[derive(Debug)]
pub(super) struct Pool {
    /// The file length of future spares.
    pub(super) regular_bytes: u64,
    /// Sorted by length, then by number.
    ready: Vec<Spare>,
}

impl Pool {
    pub(super) fn new(regular_bytes: u64) -> Pool {
        Pool {
            regular_bytes,
            ready: Vec::new(),
        }
    }

    pub(super) fn insert(&mut self, spare: Spare) {
        assert!(
            self.ready.iter().all(|ready| ready.number != spare.number),
            "spare numbers are unique"
        );
        self.ready.push(spare);
        self.ready.sort_by_key(|spare| (spare.bytes, spare.number));
    }

    pub(super) fn remove(&mut self, spare: Spare) {
        self.ready.retain(|ready| *ready != spare);
    }

    /// The spares of at least `bytes`, smallest first.
    pub(super) fn at_least(&self, bytes: u64) -> impl Iterator<Item = Spare> {
        self.ready
            .iter()
            .copied()
            .filter(move |spare| spare.bytes >= bytes)
    }

    pub(super) fn completion_spare(&self) -> Option<Spare> {
        self.at_least(completion_bytes(self.regular_bytes)).next()
    }

    pub(super) fn len(&self) -> usize {
        self.ready.len()
    }

    /// The number of spares that count towards [`SPARES_READY`].
    pub(super) fn regular_count(&self) -> usize {
        let has_additional = self.regular_bytes < COMPLETION_BYTES && self.completion_spare().is_some();
        self.len() - usize::from(has_additional)
    }

    pub(super) fn next_number(&self) -> u32 {
        self.ready.iter().map(|spare| spare.number + 1).max().unwrap_or(0)
    }

    /// The completion spare neither supersedes nor is superseded. Otherwise a large write would request a spare forever.
    pub(super) fn take_superseded(&mut self) -> Option<Spare> {
        let completion_spare = self.completion_spare();
        let second_largest = *self
            .ready
            .iter()
            .rev()
            .filter(|spare| Some(**spare) != completion_spare)
            .nth(1)?;
        if self.regular_count() <= SPARES_READY || second_largest.bytes <= self.regular_bytes {
            return None;
        }
        self.remove(second_largest);
        Some(second_largest)
    }
}
