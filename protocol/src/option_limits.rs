//! The server refuses to start with lower values, but CONFIG SET accepts them. `idemctl status` then reports them.

/// Below this `maxmemory`, the server would reject almost every write.
pub const MAXMEMORY_MIN: u64 = 64 << 10;
/// A lower `idem-max-ttl-ms` is a number of days or hours.
pub const MAX_TTL_MS_MIN: u64 = 1000;
