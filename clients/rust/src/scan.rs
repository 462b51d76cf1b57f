//! The arguments and the reply of a search for abandoned records.

use std::fmt;

use crate::outcome::Inspection;

/// A position in [`Store::scan_abandoned`](crate::Store::scan_abandoned). The default is the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanCursor {
    /// With shards: the lowest slot of the shard that is being scanned. Unlike an address, it stays valid after a failover.
    pub slot: u16,
    /// The cursor of `IDEMSCAN`.
    pub position: u64,
}

/// One step of [`Store::scan_abandoned`](crate::Store::scan_abandoned). The default is an empty last page.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanPage {
    /// Each record with its full key. A page before the last can be empty too.
    pub records: Vec<(Vec<u8>, Inspection)>,
    /// The cursor for the next step, or `None` after the last one.
    pub next: Option<ScanCursor>,
}

/// Omits the keys.
impl fmt::Debug for ScanPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScanPage")
            .field("records", &self.records.len())
            .field("next", &self.next)
            .finish()
    }
}
