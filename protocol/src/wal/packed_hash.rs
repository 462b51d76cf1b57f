//! The value of a hash, in one form for records and for memory: a count `u32`, and then a field string and a value string for
//! each pair.
//!
//! A hash exists so that IDEM has another type to fail closed on. It is therefore small, and is always written as a whole.

use crate::cursor::{Cursor, put_string};
use crate::wal::body_error::{BodyError, nonzero_count};

/// The largest packed hash, in bytes. A pair takes 8 bytes beside its field and its value, and the count takes 4.
pub const HASH_BYTES_MAX: usize = 4096;

const COUNT_BYTES: usize = 4;

/// A field of a hash with its value.
pub type Pair<'a> = (&'a [u8], &'a [u8]);

/// A valid packed hash. It has at least one pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackedHash<'a>(&'a [u8]);

impl<'a> PackedHash<'a> {
    /// Packs the pairs in their order. Returns `None` as soon as they exceed [`HASH_BYTES_MAX`].
    pub fn pack<'p>(pairs: impl IntoIterator<Item = Pair<'p>>) -> Option<Vec<u8>> {
        let mut packed = vec![0; COUNT_BYTES];
        let mut count = 0_u32;
        for (field, value) in pairs {
            if packed.len() + 8 + field.len() + value.len() > HASH_BYTES_MAX {
                return None;
            }
            put_string(&mut packed, field);
            put_string(&mut packed, value);
            count += 1;
        }
        packed[..COUNT_BYTES].copy_from_slice(&count.to_le_bytes());
        Some(packed)
    }

    /// Checks that `bytes` hold exactly one packed hash.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, BodyError> {
        let mut cursor = Cursor::new(bytes);
        // The size of the input bounds the work, even for a huge count.
        for _ in 0..nonzero_count(&mut cursor)? {
            cursor.string()?;
            cursor.string()?;
        }
        if !cursor.is_at_end() {
            Err(BodyError::TrailingBytes)
        } else if bytes.len() > HASH_BYTES_MAX {
            Err(BodyError::LargeHash)
        } else {
            Ok(PackedHash(bytes))
        }
    }

    /// The packed bytes.
    pub const fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// The pairs, in the order in which their fields were first set.
    pub fn iter(self) -> impl Iterator<Item = Pair<'a>> {
        let mut cursor = Cursor::new(&self.0[COUNT_BYTES..]);
        std::iter::from_fn(move || cursor.string().ok().zip(cursor.string().ok()))
    }

    /// The value of a field.
    pub fn get(self, field: &[u8]) -> Option<&'a [u8]> {
        self.iter()
            .find(|(name, _)| *name == field)
            .map(|(_, value)| value)
    }
}
