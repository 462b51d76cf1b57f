//! The marker of ONCE and the 29-byte record of LIMIT.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 3 | magic `LMT` |
//! | 3 | 1 | format version 1 |
//! | 4 | 1 | mode: 0 fixed, 1 sliding, 2 tokens |
//! | 5 | 4 | max: of the call that wrote the record; 1–2147483647, a bucket's 1–1000000 |
//! | 9 | 4 | window, ms; 1–4294967295 |
//! | 13 | 8 | window start, Unix ms, below 2^48; a bucket's last withdrawal |
//! | 21 | 8 | fixed and sliding: count u32, previous u32; tokens: level u64 in 1/2^20 token |
//!
//! Only a call that fits writes a record. The count is therefore 1 to max, and a bucket is at least one token below
//! full. `previous` is 0 in a fixed window. The decoder rejects all other values.

use crate::UnixMs;
use crate::cursor::{u32_at, u64_at};

/// The value that ONCE stores.
pub const ONCE_MARKER: &[u8] = b"1";
/// The first three bytes of every counter record.
pub const MAGIC: [u8; 3] = *b"LMT";
/// The version that this code writes and reads.
pub const FORMAT_VERSION: u8 = 1;
/// The size of a counter record.
pub const RECORD_BYTES: usize = 29;
/// The largest `max` of a fixed or sliding window.
pub const CALLS_MAX: u32 = 2_147_483_647;
/// The largest `max` of a token bucket.
pub const BUCKET_MAX: u32 = 1_000_000;
/// A bucket's level counts this many units per token.
pub const TOKEN_PARTS: u64 = 1 << 20;

/// How calls are counted. The numbers are the bytes on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A window that the first call opens.
    Fixed = 0,
    /// A sliding window: the previous window is weighted by its overlap.
    Sliding = 1,
    /// A bucket that refills.
    Tokens = 2,
}

/// The mode-specific counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// A window that the first call opens.
    Fixed {
        /// Calls in this window.
        count: u32,
        /// Present in both layouts; 0 in a fixed window.
        previous: u32,
    },
    /// A sliding window: the previous window is weighted by its overlap.
    Sliding {
        /// Calls in this window.
        count: u32,
        /// Calls in the window before.
        previous: u32,
    },
    /// A bucket that refills.
    Tokens {
        /// The level at `start_ms`, in 1/2^20 token.
        level: u64,
    },
}

/// A counter record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitRecord {
    /// The `max` of the call that wrote the record: calls per window, or the bucket size.
    pub max: u32,
    /// The window, in milliseconds.
    pub window_ms: u32,
    /// When the window (or the last refill) began, in Unix milliseconds.
    pub start_ms: u64,
    /// The counters.
    pub usage: Usage,
}

impl LimitRecord {
    /// The record's mode.
    pub const fn mode(&self) -> Mode {
        match self.usage {
            Usage::Fixed { .. } => Mode::Fixed,
            Usage::Sliding { .. } => Mode::Sliding,
            Usage::Tokens { .. } => Mode::Tokens,
        }
    }

    /// Encodes the record.
    ///
    /// # Panics
    /// If a field is out of bounds. Callers validate arguments first.
    pub fn encode(&self) -> [u8; RECORD_BYTES] {
        assert!(self.within_bounds(), "LIMIT record out of bounds: {self:?}");
        let mut out = [0; RECORD_BYTES];
        let tail = match self.usage {
            Usage::Fixed { count, previous } | Usage::Sliding { count, previous } => {
                u64::from(count) | u64::from(previous) << 32
            }
            Usage::Tokens { level } => level,
        };
        out[..3].copy_from_slice(&MAGIC);
        out[3] = FORMAT_VERSION;
        out[4] = self.mode() as u8;
        out[5..9].copy_from_slice(&self.max.to_le_bytes());
        out[9..13].copy_from_slice(&self.window_ms.to_le_bytes());
        out[13..21].copy_from_slice(&self.start_ms.to_le_bytes());
        out[21..29].copy_from_slice(&tail.to_le_bytes());
        out
    }

    /// Reads a record; `None` for anything that [`LimitRecord::encode`] would not write.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() != RECORD_BYTES || bytes[..3] != MAGIC || bytes[3] != FORMAT_VERSION {
            return None;
        }
        let (count, previous) = (u32_at(bytes, 21), u32_at(bytes, 25));
        let usage = match bytes[4] {
            0 => Usage::Fixed { count, previous },
            1 => Usage::Sliding { count, previous },
            2 => Usage::Tokens {
                level: u64_at(bytes, 21),
            },
            _ => return None,
        };
        let record = LimitRecord {
            max: u32_at(bytes, 5),
            window_ms: u32_at(bytes, 9),
            start_ms: u64_at(bytes, 13),
            usage,
        };
        record.within_bounds().then_some(record)
    }

    /// Whether a valid LIMIT call could have written this record.
    fn within_bounds(&self) -> bool {
        let counted = |count: u32| (1..=self.max).contains(&count);
        let usage = match self.usage {
            Usage::Fixed { count, previous } => self.max <= CALLS_MAX && counted(count) && previous == 0,
            Usage::Sliding { count, previous } => {
                self.max <= CALLS_MAX && counted(count) && previous <= CALLS_MAX
            }
            Usage::Tokens { level } => {
                (1..=BUCKET_MAX).contains(&self.max) && level <= u64::from(self.max - 1) * TOKEN_PARTS
            }
        };
        usage && self.window_ms != 0 && self.start_ms <= UnixMs::MAX.get()
    }
}
