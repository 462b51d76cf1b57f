//! The packed record: an 11-byte header, then fingerprint, owner and result.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 3 | magic `IDM` |
//! | 3 | 1 | format version 1 |
//! | 4 | 1 | state, 0–5 ([`IdemState`]) |
//! | 5 | 1 | fingerprint length 1–128 |
//! | 6 | 1 | owner length 1–128 |
//! | 7 | 4 | length of the result, 0–4194304, or of the state's fields and the label |
//! | 11 | … | fingerprint, owner, and then the result, or the state's fields and a pending record's [`Label`] |
//!
//! The keyspace stores the record as an ordinary string.

use super::label::{LABEL_BYTES_MAX, Label};
use super::state::IdemState;
use crate::cursor::u32_at;

/// The first three bytes of every record.
pub const MAGIC: [u8; 3] = *b"IDM";
/// The version that this code writes and reads.
pub const FORMAT_VERSION: u8 = 1;
/// Bytes before the fingerprint.
pub const HEADER_BYTES: usize = 11;
/// Longest fingerprint and longest owner, in bytes; the shortest is one byte.
pub const TOKEN_BYTES_MAX: usize = 128;
/// The longest key for which BEGIN writes a new record. The limit of a prefix counts records, so it bounds their memory only
/// if a record is small. SET can put a record under a longer key, so no reader may rely on this bound.
pub const NEW_KEY_BYTES_MAX: usize = 4096;
/// Longest result, in bytes; the shortest is empty.
pub const RESULT_BYTES_MAX: usize = 4_194_304;
/// Longest time to live, in milliseconds: seven days; the shortest is 1.
pub const TTL_MS_MAX: u64 = 604_800_000;
/// The highest value of `idem-max-ttl-ms`, which replaces [`TTL_MS_MAX`] for BEGIN: 90 days.
pub const TTL_MS_CEILING: u64 = 7_776_000_000;

/// A malformed IDEM record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdemError {
    /// Shorter than a header, or without the magic.
    #[error("not an IDEM record")]
    NotARecord,
    /// A version that this code does not know.
    #[error("IDEM record of unknown version {0}")]
    Version(u8),
    /// An unknown state, a state with invalid fields, or an aborted record in a stored value.
    #[error("IDEM record with impossible state {0}")]
    State(u8),
    /// A length outside its bounds.
    #[error("IDEM record whose {field} has {length} bytes")]
    Length {
        /// `fingerprint`, `owner` or `result`.
        field: &'static str,
        /// The length in the header.
        length: u32,
    },
    /// The lengths do not add up to the size of the string.
    #[error("IDEM record of {found} bytes whose lengths add up to {expected}")]
    Size {
        /// Header plus lengths.
        expected: usize,
        /// The actual size.
        found: usize,
    },
}

/// An IDEM record that borrows from encoded bytes or from command arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdemRecord<'a> {
    /// The state of the operation.
    pub state: IdemState,
    /// Identifies the request: 1–128 opaque bytes.
    pub fingerprint: &'a [u8],
    /// Identifies the attempt: 1–128 opaque bytes.
    pub owner: &'a [u8],
    /// The result, 0–4194304 bytes; empty unless completed.
    pub result: &'a [u8],
    /// The name and the note; empty unless pending.
    pub label: Label<'a>,
}

impl<'a> IdemRecord<'a> {
    /// The size of the packed record in bytes.
    pub const fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.fingerprint.len() + self.owner.len() + self.tail_len()
    }

    /// The size of the field after the owner.
    const fn tail_len(&self) -> usize {
        let field_bytes = IdemState::field_bytes(self.state.to_byte()).expect("each state has a size");
        self.result.len() + field_bytes + self.label.encoded_len()
    }

    #[inline(always)]
    fn header(&self) -> [u8; HEADER_BYTES] {
        let token = |bytes: &[u8]| {
            assert!(
                (1..=TOKEN_BYTES_MAX).contains(&bytes.len()),
                "fingerprint and owner must have 1 to 128 bytes"
            );
            u8::try_from(bytes.len()).expect("a token has at most 128 bytes")
        };
        assert!(
            self.result.len() <= RESULT_BYTES_MAX,
            "result exceeds the size limit"
        );
        assert!(
            self.result.is_empty() || self.state == IdemState::Completed,
            "only a completed record has a result"
        );
        assert!(
            self.label.text_bytes()
                <= if self.state.is_pending() {
                    LABEL_BYTES_MAX
                } else {
                    0
                },
            "only a pending record has a label, of at most 256 bytes"
        );
        let result = u32::try_from(self.tail_len())
            .expect("a result has at most 4 MiB")
            .to_le_bytes();
        let [m0, m1, m2] = MAGIC;
        let (fingerprint, owner) = (token(self.fingerprint), token(self.owner));
        let state = self.state.to_byte();
        [
            m0,
            m1,
            m2,
            FORMAT_VERSION,
            state,
            fingerprint,
            owner,
            result[0],
            result[1],
            result[2],
            result[3],
        ]
    }

    /// Appends the packed record.
    ///
    /// # Panics
    /// If a field is out of bounds. Callers validate arguments first.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.encoded_len());
        out.extend_from_slice(&self.header());
        out.extend_from_slice(self.fingerprint);
        out.extend_from_slice(self.owner);
        out.extend_from_slice(self.result);
        self.state.put_fields(|field| out.extend_from_slice(field));
        self.label.put_parts(|part| out.extend_from_slice(part));
    }

    /// Writes the packed record over `out`, which has exactly [`IdemRecord::encoded_len`] bytes.
    ///
    /// # Panics
    /// When `out` has another length, or a field is outside its bounds.
    pub fn encode_into(&self, out: &mut [u8]) {
        assert_eq!(out.len(), self.encoded_len(), "wrong buffer size");
        let (header, rest) = out.split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&self.header());
        let (fingerprint, rest) = rest.split_at_mut(self.fingerprint.len());
        fingerprint.copy_from_slice(self.fingerprint);
        let (owner, tail) = rest.split_at_mut(self.owner.len());
        owner.copy_from_slice(self.owner);
        let (result, fields) = tail.split_at_mut(self.result.len());
        result.copy_from_slice(self.result);
        let mut at = 0;
        let mut put = |field: &[u8]| {
            fields[at..at + field.len()].copy_from_slice(field);
            at += field.len();
        };
        self.state.put_fields(&mut put);
        self.label.put_parts(put);
    }

    /// Decodes a record in any state.
    #[inline(always)]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, IdemError> {
        match Self::decode_prefix(bytes)? {
            (record, []) => Ok(record),
            (record, _) => Err(IdemError::Size {
                expected: record.encoded_len(),
                found: bytes.len(),
            }),
        }
    }

    /// Decodes the record with which `bytes` begin, and returns the bytes after it.
    #[inline(always)]
    pub(crate) fn decode_prefix(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), IdemError> {
        if bytes.len() < HEADER_BYTES || bytes[..3] != MAGIC {
            return Err(IdemError::NotARecord);
        }
        if bytes[3] != FORMAT_VERSION {
            return Err(IdemError::Version(bytes[3]));
        }
        let bad_state = IdemError::State(bytes[4]);
        let field_bytes = IdemState::field_bytes(bytes[4]).ok_or(bad_state)?;
        let is_completed = bytes[4] == IdemState::Completed.to_byte();
        let result_lens = field_bytes..=if is_completed {
            RESULT_BYTES_MAX
        } else {
            field_bytes + Label::ENCODED_BYTES_MAX
        };
        let token = |field, length: u8| {
            if (1..=TOKEN_BYTES_MAX).contains(&usize::from(length)) {
                Ok(usize::from(length))
            } else {
                Err(IdemError::Length {
                    field,
                    length: u32::from(length),
                })
            }
        };
        let fingerprint_len = token("fingerprint", bytes[5])?;
        let owner_len = token("owner", bytes[6])?;
        let length = u32_at(bytes, 7);
        let bad_length = IdemError::Length {
            field: "result",
            length,
        };
        let result_len = usize::try_from(length).map_err(|_| bad_length)?;
        if !result_lens.contains(&result_len) {
            return Err(bad_length);
        }
        let expected = HEADER_BYTES + fingerprint_len + owner_len + result_len;
        let Some((bytes, after)) = bytes.split_at_checked(expected) else {
            return Err(IdemError::Size {
                expected,
                found: bytes.len(),
            });
        };
        let (fingerprint, rest) = bytes[HEADER_BYTES..].split_at(fingerprint_len);
        let (owner, tail) = rest.split_at(owner_len);
        let (fields, rest) = tail.split_at(field_bytes);
        let state = IdemState::decode(bytes[4], fields).ok_or(bad_state)?;
        let (result, label) = if state.is_pending() {
            (&rest[..0], Label::decode(rest).ok_or(bad_length)?)
        } else if is_completed || rest.is_empty() {
            (rest, Label::NONE)
        } else {
            return Err(bad_length);
        };
        let record = IdemRecord {
            state,
            fingerprint,
            owner,
            result,
            label,
        };
        Ok((record, after))
    }

    /// Whether the valid record with which `bytes` begin was begun with SLIDING. Each BEGIN asks this, so it decodes nothing else.
    #[inline]
    pub fn is_packed_sliding(bytes: &[u8]) -> bool {
        let fields_at = HEADER_BYTES + usize::from(bytes[5]) + usize::from(bytes[6]);
        IdemState::has_sliding_flag(bytes[4], &bytes[fields_at..])
    }

    /// Decodes a key's value. Rejects the aborted state.
    #[inline]
    pub fn decode_stored(bytes: &'a [u8]) -> Result<Self, IdemError> {
        let record = Self::decode(bytes)?;
        match record.state {
            IdemState::Aborted => Err(IdemError::State(record.state.to_byte())),
            _ => Ok(record),
        }
    }
}
