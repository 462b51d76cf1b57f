//! A checksum of a keyspace. Equal states have equal digests, on any node and after any history.
//!
//! The digest is the sum of one xxh3-128 hash per live entry, so iteration order does not affect it. Integers are
//! little-endian.
//!
//! * An entry is hashed as `database u8 | type u8 | deadline u64 | key length u64 | key | value`.
//! * The value of a hash is its packed form.
//!
//! The digest detects bugs. It does not resist deliberate collisions.

use std::fmt;

use idem_protocol::{Deadline, UnixMs};
use xxhash_rust::xxh3::Xxh3Default;

use crate::keyspace::{Keyspace, ValueRef};

/// The digest of a state. Displays as 32 hexadecimal digits; all zeros is the empty state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Digest(pub [u8; 16]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl Digest {
    /// Adds one live key. `value` is `None` for a result that is lost.
    pub fn add(&mut self, db: u8, key: &[u8], deadline: Deadline, value: Option<ValueRef<'_>>) {
        self.0 = u128::from_be_bytes(self.0)
            .wrapping_add(digest_entry(db, key, deadline, value))
            .to_be_bytes();
    }
}

/// Digests the entries of the table that are live at `log_time`. Reads the whole table, so use it only in tests.
///
/// The caller adds the visible, live items that the table lacks.
pub fn digest(keyspace: &Keyspace, log_time: UnixMs) -> Digest {
    let mut digest = Digest::default();
    for (db, entry) in keyspace
        .iter()
        .filter(|(_, entry)| !entry.deadline().has_expired(log_time))
    {
        digest.add(db, entry.key(), entry.deadline(), Some(entry.value()));
    }
    digest
}

const TYPE_STRING: u8 = 0;
const TYPE_HASH: u8 = 1;
const TYPE_LOST: u8 = 2;

fn digest_entry(db: u8, key: &[u8], deadline: Deadline, value: Option<ValueRef<'_>>) -> u128 {
    let mut hasher = Xxh3Default::new();
    let kind = match value {
        Some(ValueRef::String(_)) => TYPE_STRING,
        Some(ValueRef::Hash(_)) => TYPE_HASH,
        None => TYPE_LOST,
    };
    hasher.update(&[db, kind]);
    hasher.update(&deadline.get().to_le_bytes());
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(key);
    match value {
        Some(ValueRef::String(value)) => hasher.update(value),
        Some(ValueRef::Hash(hash)) => hasher.update(hash.bytes()),
        None => {}
    }
    hasher.digest128()
}

#[cfg(test)]
mod tests {
    use idem_protocol::Lsn;
    use idem_protocol::wal::{PackedHash, Record};

    use super::*;

    fn state(seed: u64, records: &[(u8, Record<'_>)]) -> Keyspace {
        let mut keyspace = Keyspace::new(16, [seed; 4]);
        records
            .iter()
            .for_each(|(db, record)| keyspace.apply(Lsn::ZERO, UnixMs::new(5), *db, record));
        keyspace
    }

    const NOW: UnixMs = UnixMs::new(10);

    type Fields = &'static [(&'static [u8], &'static [u8])];

    fn string<'a>(key: &'a [u8], value: &'a [u8], deadline: u64) -> Record<'a> {
        Record::StringPut {
            key,
            deadline: Deadline::at(deadline),
            value,
        }
    }

    #[test]
    fn different_states_have_different_digests() {
        let hash = |databases: &[u8], pairs: Fields| {
            let packed = PackedHash::pack(pairs.iter().copied()).unwrap();
            let record = Record::HashPut {
                key: b"k",
                deadline: Deadline::NONE,
                fields: PackedHash::decode(&packed).unwrap(),
            };
            let records = Vec::from_iter(databases.iter().map(|db| (*db, record)));
            digest(&state(1, &records), NOW)
        };
        let digests = [
            digest(&state(1, &[]), NOW),
            digest(&state(1, &[(0, string(b"k", b"v", 0))]), NOW),
            digest(&state(1, &[(1, string(b"k", b"v", 0))]), NOW),
            digest(&state(1, &[(0, string(b"k", b"v", 11))]), NOW),
            digest(&state(1, &[(0, string(b"kv", b"", 0))]), NOW),
            digest(&state(1, &[(0, string(b"", b"kv", 0))]), NOW),
            digest(
                &state(1, &[(0, string(b"k", b"v", 0)), (0, string(b"l", b"v", 0))]),
                NOW,
            ),
            hash(&[0], &[(b"f", b"v")]),
            hash(&[0], &[(b"fv", b"")]),
            hash(&[0], &[(b"f", b"v"), (b"g", b"v")]),
            hash(&[0, 2], &[(b"f", b"v")]),
        ];
        for (n, one) in digests.iter().enumerate() {
            for other in &digests[..n] {
                assert_ne!(one, other);
            }
        }
    }

    #[test]
    fn ignores_order_seed_and_expired_entries() {
        let one = state(1, &[(0, string(b"a", b"1", 0)), (3, string(b"b", b"2", 99))]);
        let two = state(
            2,
            &[
                (3, string(b"b", b"2", 99)),
                (0, string(b"a", b"1", 0)),
                (0, string(b"c", b"", 10)),
            ],
        );
        assert_eq!(digest(&one, NOW), digest(&two, NOW));
        assert_ne!(digest(&one, UnixMs::new(9)), digest(&two, UnixMs::new(9)));
    }

    /// Operators compare the digests of `walctl replay` across versions, so the encoding must not change.
    #[test]
    fn known_values() {
        assert_eq!(
            digest(&state(1, &[]), NOW).to_string(),
            "00000000000000000000000000000000"
        );
        let one = state(1, &[(0, string(b"key", b"value", 1_700_000_000_000))]);
        assert_eq!(digest(&one, NOW).to_string(), KNOWN_STRING);
    }

    const KNOWN_STRING: &str = "2818e0f4b88e98406a1d6976f988a8ee";
}
