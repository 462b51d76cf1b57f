//! The position that a replica acknowledges.

use idem_protocol::Lsn;

/// A position in the two sequences that replies wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Progress {
    /// The log is on disk up to here.
    pub lsn: Lsn,
    /// The epoch was still current after the primary issued this read index.
    pub read_index: u64,
}

impl Progress {
    /// Whether both parts have reached `other`.
    pub fn covers(self, other: Progress) -> bool {
        self.lsn >= other.lsn && self.read_index >= other.read_index
    }

    /// The lower value of each part.
    #[must_use]
    pub fn lowest(self, other: Progress) -> Progress {
        Progress {
            lsn: self.lsn.min(other.lsn),
            read_index: self.read_index.min(other.read_index),
        }
    }

    /// The higher value of each part.
    #[must_use]
    pub fn highest(self, other: Progress) -> Progress {
        Progress {
            lsn: self.lsn.max(other.lsn),
            read_index: self.read_index.max(other.read_index),
        }
    }
}
