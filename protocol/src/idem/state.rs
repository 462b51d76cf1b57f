//! The states of an IDEM record, and the fields that some of them store in place of a result.
//!
//! | byte | state | fields, as u64 in milliseconds |
//! |---|---|---|
//! | 0 | pending | |
//! | 1 | completed | |
//! | 2 | aborted (inside opcode 53 only) | |
//! | 3 | pending with a hold | end of the hold |
//! | 4 | kept | end of the hold, TTL, time of BEGIN, creation time; then one byte of flags |
//! | 5 | released | time of BEGIN, creation time |

use crate::UnixMs;
use crate::cursor::u64_at;

const HELD_BYTES: usize = 8;
const KEPT_BYTES: usize = 33;
const RELEASED_BYTES: usize = 16;

const FLAG_REPLACES_RELEASED: u8 = 1;
const FLAG_FORGOTTEN: u8 = 2;
const FLAG_SLIDING: u8 = 4;

/// The state of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IdemState {
    /// A client has acquired the operation and has not completed it.
    Pending,
    /// The owner has stored the result.
    Completed,
    /// The owner has given the operation up. This state appears only in the log; applying it removes the key.
    Aborted,
    /// Pending, and acquired with HOLD.
    Held {
        /// The end of the hold, in Unix ms. Nothing expires at that time.
        until_ms: u64,
    },
    /// Pending, and begun with KEEP.
    Kept(Kept),
    /// The remains of a kept record after ABORT. IDEM replies as if the key had no record.
    Released(Origin),
}

/// The times that outlast an attempt, in Unix ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The time of the BEGIN that wrote the kept record.
    pub begun_ms: u64,
    /// The time at which the caller created the operation.
    pub created_ms: u64,
}

/// The fields of a record that was begun with KEEP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Kept {
    /// The end of the hold, in Unix ms.
    pub hold_until_ms: u64,
    /// The lifetime of the completed or released record that will replace this one.
    pub ttl_ms: u64,
    /// The times of BEGIN and of the operation's creation.
    pub origin: Origin,
    /// The record has replaced a released or forgotten one, or with REPEAT an abandoned one. ABORT must then leave a released record.
    pub replaces_released: bool,
    /// No client has acquired this record. It stands for an attempt that the server may have forgotten.
    pub is_forgotten: bool,
    /// BEGIN had SLIDING, so the record expires once its retries have ended.
    pub is_sliding: bool,
}

impl IdemState {
    /// The byte on disk.
    pub const fn to_byte(self) -> u8 {
        match self {
            IdemState::Pending => 0,
            IdemState::Completed => 1,
            IdemState::Aborted => 2,
            IdemState::Held { .. } => 3,
            IdemState::Kept(_) => 4,
            IdemState::Released(_) => 5,
        }
    }

    /// The state that BEGIN writes without KEEP.
    pub const fn pending(hold_until_ms: Option<u64>) -> Self {
        match hold_until_ms {
            Some(until_ms) => IdemState::Held { until_ms },
            None => IdemState::Pending,
        }
    }

    /// Whether the operation is pending, with or without a hold.
    pub const fn is_pending(self) -> bool {
        matches!(
            self,
            IdemState::Pending | IdemState::Held { .. } | IdemState::Kept(_)
        )
    }

    /// Whether ABORT has left this record.
    pub const fn is_released(self) -> bool {
        matches!(self, IdemState::Released(_))
    }

    /// Whether a BEGIN in doubt has written this record.
    pub const fn is_forgotten(self) -> bool {
        matches!(
            self,
            IdemState::Kept(Kept {
                is_forgotten: true,
                ..
            })
        )
    }

    /// Whether the operation can run again once this record has expired, because it was granted with SLIDING.
    pub const fn slides(self) -> bool {
        matches!(
            self,
            IdemState::Kept(Kept {
                is_sliding: true,
                is_forgotten: false,
                ..
            })
        )
    }

    /// The fields of a kept record.
    pub const fn kept(self) -> Option<Kept> {
        match self {
            IdemState::Kept(kept) => Some(kept),
            _ => None,
        }
    }

    /// The times of a kept or released record.
    pub const fn origin(self) -> Option<Origin> {
        match self {
            IdemState::Kept(Kept { origin, .. }) | IdemState::Released(origin) => Some(origin),
            _ => None,
        }
    }

    /// The end of the hold, in Unix ms.
    pub const fn hold_until_ms(self) -> Option<u64> {
        match self {
            IdemState::Held { until_ms } => Some(until_ms),
            IdemState::Kept(kept) => Some(kept.hold_until_ms),
            _ => None,
        }
    }

    /// The state with another end of its hold. A state without a hold stays as it is.
    #[must_use]
    pub const fn with_hold_until(self, until_ms: u64) -> Self {
        match self {
            IdemState::Held { .. } => IdemState::Held { until_ms },
            IdemState::Kept(kept) => IdemState::Kept(Kept {
                hold_until_ms: until_ms,
                ..kept
            }),
            other => other,
        }
    }

    /// The word that tools print.
    pub const fn word(self) -> &'static str {
        match self {
            IdemState::Pending | IdemState::Held { .. } | IdemState::Kept(_) => "pending",
            IdemState::Completed => "completed",
            IdemState::Aborted => "aborted",
            IdemState::Released(_) => "released",
        }
    }

    /// The size of the fields of the state `byte`, or `None` for an unknown state.
    pub(super) const fn field_bytes(byte: u8) -> Option<usize> {
        match byte {
            0..=2 => Some(0),
            3 => Some(HELD_BYTES),
            4 => Some(KEPT_BYTES),
            5 => Some(RELEASED_BYTES),
            _ => None,
        }
    }

    /// Whether the state `byte` with these valid `fields` is kept and sliding.
    #[inline]
    pub(super) fn has_sliding_flag(byte: u8, fields: &[u8]) -> bool {
        byte == 4 && fields[KEPT_BYTES - 1] & FLAG_SLIDING != 0
    }

    /// Passes the encoded fields to `put`, in order.
    #[inline]
    pub(super) fn put_fields(self, mut put: impl FnMut(&[u8])) {
        match self {
            IdemState::Pending | IdemState::Completed | IdemState::Aborted => {}
            IdemState::Held { until_ms } => put(&until_ms.to_le_bytes()),
            IdemState::Kept(kept) => {
                let Origin { begun_ms, created_ms } = kept.origin;
                for ms in [kept.hold_until_ms, kept.ttl_ms, begun_ms, created_ms] {
                    put(&ms.to_le_bytes());
                }
                put(&[kept.flags()]);
            }
            IdemState::Released(origin) => {
                put(&origin.begun_ms.to_le_bytes());
                put(&origin.created_ms.to_le_bytes());
            }
        }
    }

    /// Decodes the state `byte`, whose `fields` have the size [`IdemState::field_bytes`]. Returns `None` if they are invalid.
    #[inline]
    pub(super) fn decode(byte: u8, fields: &[u8]) -> Option<Self> {
        Some(match byte {
            0 => IdemState::Pending,
            1 => IdemState::Completed,
            2 => IdemState::Aborted,
            3 => IdemState::Held {
                until_ms: u64_at(fields, 0),
            },
            4 => IdemState::Kept(Kept::decode(fields)?),
            5 => IdemState::Released(Origin::decode(fields)?),
            _ => return None,
        })
    }
}

impl Origin {
    fn decode(fields: &[u8]) -> Option<Origin> {
        Some(Origin {
            begun_ms: bounded_ms(fields, 0)?,
            created_ms: bounded_ms(fields, 8)?,
        })
    }
}

impl Kept {
    fn flags(self) -> u8 {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        flag(self.replaces_released, FLAG_REPLACES_RELEASED)
            | flag(self.is_forgotten, FLAG_FORGOTTEN)
            | flag(self.is_sliding, FLAG_SLIDING)
    }

    fn decode(fields: &[u8]) -> Option<Kept> {
        let flags = fields[KEPT_BYTES - 1];
        let kept = Kept {
            hold_until_ms: u64_at(fields, 0),
            ttl_ms: bounded_ms(fields, 8).filter(|ttl_ms| *ttl_ms > 0)?,
            origin: Origin::decode(&fields[16..])?,
            replaces_released: flags & FLAG_REPLACES_RELEASED != 0,
            is_forgotten: flags & FLAG_FORGOTTEN != 0,
            is_sliding: flags & FLAG_SLIDING != 0,
        };
        (kept.flags() == flags).then_some(kept)
    }
}

/// SET can store any bytes, and the server computes with these fields. Their bound rules out an overflow.
fn bounded_ms(fields: &[u8], at: usize) -> Option<u64> {
    Some(u64_at(fields, at)).filter(|ms| *ms <= UnixMs::MAX.get())
}
