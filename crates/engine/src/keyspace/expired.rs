//! Collects the pending records that expire, so that the server can report them.

use idem_protocol::UnixMs;

use super::entry::EntryRef;

/// [`Expired`] keeps this many keys.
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

/// Pending records that have reached their deadline. Their operations can run again.
#[derive(Debug, Default)]
pub struct ExpiredPending {
    /// The records without KEEP, whose callers may still retry.
    pub without_keep: Expired,
    /// The sliding records, whose retries have ended long ago.
    pub sliding: Expired,
}

/// The expired records of one kind.
#[derive(Debug, Default)]
pub struct Expired {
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
    /// Notes the expiry of a pending record. That of a forgotten one lets nothing run again.
    #[cold]
    pub(super) fn note(&mut self, db: u8, entry: EntryRef<'_>) {
        let found = if entry.is_pending_without_keep() {
            &mut self.found.without_keep
        } else if entry.sliding_group().is_some_and(|group| !group.is_forgotten) {
            &mut self.found.sliding
        } else {
            return;
        };
        if self
            .after
            .is_some_and(|after| !entry.deadline().has_expired(after))
        {
            found.count += 1;
            if found.keys.len() < EXPIRED_KEYS_MAX {
                found.keys.push(KeyExcerpt::new(db, entry.key()));
            }
        }
    }
}
