//! Collects the pending records that expire, so that the server can report them.

use idem_protocol::UnixMs;

use super::entry::EntryRef;

/// [`ExpiredPending`] keeps this many keys.
const EXPIRED_KEYS_MAX: usize = 100;

/// The bytes of a key that a [`KeyExcerpt`] keeps.
const EXCERPT_BYTES: usize = 256;

/// The start of a key, for a log line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyExcerpt {
    /// The key's database.
    pub db: u8,
    /// At most 256 bytes.
    pub bytes: Vec<u8>,
    /// The key is longer than `bytes`.
    pub is_truncated: bool,
}

impl KeyExcerpt {
    pub(crate) fn new(db: u8, key: &[u8]) -> KeyExcerpt {
        KeyExcerpt {
            db,
            bytes: key[..key.len().min(EXCERPT_BYTES)].to_vec(),
            is_truncated: key.len() > EXCERPT_BYTES,
        }
    }
}

/// Pending records without KEEP that have reached their deadline. Their operations can run again.
#[derive(Debug, Default)]
pub struct ExpiredPending {
    /// The number of records.
    pub count: u64,
    /// The keys of the first 100 records.
    pub keys: Vec<KeyExcerpt>,
}

/// Collects the expired pending records that leave the keyspace.
#[derive(Debug, Default)]
pub(super) struct ExpiryWatch {
    /// Only later deadlines count. `None` during a replay, which repeats expiries that an earlier run has reported.
    pub(super) after: Option<UnixMs>,
    pub(super) found: ExpiredPending,
}

impl ExpiryWatch {
    #[cold]
    pub(super) fn note(&mut self, db: u8, entry: EntryRef<'_>) {
        if self
            .after
            .is_some_and(|after| !entry.deadline().has_expired(after))
        {
            self.found.count += 1;
            if self.found.keys.len() < EXPIRED_KEYS_MAX {
                self.found.keys.push(KeyExcerpt::new(db, entry.key()));
            }
        }
    }
}
