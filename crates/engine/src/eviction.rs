//! The memory limit and the eviction policies. `node/evict.rs` performs the evictions and logs each as a Delete record.
//!
//! # What counts against `maxmemory`
//!
//! Only the keyspace counts. The node checks the limit before a command, so memory can exceed it by one command's data.
//! These do not count:
//!
//! * The lazy-free queue, which is already being released.
//! * The barrier's list of recent changes. Each eviction adds to it, so counting it would trigger further evictions.
//!   Redis excludes its replication and AOF buffers for the same reason.
//! * Client buffers, which have their own limits.
//!
//! # IDEM records are protected
//!
//! Evicting an IDEM record lets its operation run twice. The node never evicts a completed one, because a Seal frees its memory.
//! Only `idem-evictable` allows evicting a pending one. When only
//! IDEM records remain, the node rejects writes as with `noeviction`. ONCE markers and LIMIT counters are ordinary
//! strings and can be evicted.

use crate::keyspace::EntryRef;

/// The limit on sliding records without `maxmemory`.
const SLIDING_BYTES_DEFAULT: u64 = 512 << 20;

/// `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EvictionPolicy {
    /// Rejects writes instead of evicting.
    #[default]
    NoEviction,
    /// Evicts the key with the earliest deadline. A key without a deadline stays.
    VolatileTtl,
}

impl EvictionPolicy {
    /// Every policy by its name.
    pub const ALL: [(&'static str, EvictionPolicy); 2] = [
        ("noeviction", EvictionPolicy::NoEviction),
        ("volatile-ttl", EvictionPolicy::VolatileTtl),
    ];

    /// The name in the configuration.
    pub fn name(self) -> &'static str {
        let named = Self::ALL.iter().find(|(_, policy)| *policy == self);
        named.map_or("noeviction", |(name, _)| name)
    }
}

/// The memory limit of a node and its eviction settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryLimit {
    /// `maxmemory` in bytes; 0 = no limit.
    pub bytes: u64,
    /// `maxmemory-policy`.
    pub policy: EvictionPolicy,
    /// `idem-evictable`: allows evicting pending IDEM records.
    pub idem_evictable: bool,
}

impl MemoryLimit {
    /// Whether `used` bytes are more than allowed.
    pub(crate) const fn is_exceeded_by(&self, used: u64) -> bool {
        self.bytes != 0 && used > self.bytes
    }

    /// The limit on the keys and values of sliding records.
    pub const fn sliding_bytes_max(&self) -> u64 {
        match self.bytes {
            0 => SLIDING_BYTES_DEFAULT,
            bytes => bytes / 2,
        }
    }

    /// Whether `volatile-ttl` may evict this entry. Expired entries get no special treatment.
    pub(crate) fn is_evictable(&self, entry: &EntryRef<'_>) -> bool {
        let is_unprotected = !entry.is_idem() || (self.idem_evictable && entry.is_pending_without_keep());
        entry.deadline().is_some() && is_unprotected
    }
}

#[cfg(test)]
mod tests {
    use super::{EvictionPolicy, MemoryLimit};

    #[test]
    fn each_policy_has_its_name() {
        for (name, policy) in EvictionPolicy::ALL {
            assert_eq!(policy.name(), name);
        }
    }

    #[test]
    fn zero_means_unlimited() {
        let limit = |bytes| MemoryLimit {
            bytes,
            ..MemoryLimit::default()
        };
        assert!(!limit(0).is_exceeded_by(u64::MAX));
        assert!(!limit(10).is_exceeded_by(10));
        assert!(limit(10).is_exceeded_by(11));
    }
}
