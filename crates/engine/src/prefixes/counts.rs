//! The counts of one prefix. The keyspace maintains them.

/// The pending records of one prefix. An expired record counts until a tick removes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingCounts {
    /// The records that count against the limit.
    pub operations: u64,
    /// The forgotten operations, which count against the same limit on their own.
    pub forgotten: u64,
}

/// The entries of one prefix that are in memory: IDEM records in any state, and ordinary keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryCounts {
    /// All entries.
    pub records: u64,
    /// Their keys and values. The table and the wheel need about 13 more bytes per entry.
    pub bytes: u64,
    /// The released records among them.
    pub released: u64,
}
