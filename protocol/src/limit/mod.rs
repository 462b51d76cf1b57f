//! The stored values of ONCE and LIMIT, and LIMIT's rate-limiting rules.
//!
//! # Vocabulary
//!
//! * **call**: the arguments of one LIMIT command ([`Call`]). A call *fits* when the limit allows it.
//! * **mode**: fixed window, sliding window or token bucket ([`Mode`]).
//! * **window**: the period that allows `max` calls. A record keeps its window until it expires, but each call uses its
//!   own `max`.
//!
//! # Invariants
//!
//! * A refused call writes nothing.
//! * A call that fits now also fits later, unless other calls intervene. A refusal reports the shortest sufficient
//!   wait.
//! * All arithmetic uses integers, with 128-bit products. Only the `floor` in the formulas rounds.
//!
//! The caller looks up the record and passes the time.

mod record;
mod rule;

pub use record::{
    BUCKET_MAX, CALLS_MAX, FORMAT_VERSION, LimitRecord, MAGIC, Mode, ONCE_MARKER, RECORD_BYTES, TOKEN_PARTS,
    Usage,
};
pub use rule::{Call, Verdict, call};
