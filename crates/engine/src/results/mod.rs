//! Decides which results leave memory, which files hold them, and when a file can go. The caller does all I/O.
//!
//! ```text
//! resident ── Spiller::next_spill ─▶ write ─▶ Spiller::finish ─▶ spilled ── Loads ─▶ read ─▶ the command runs again
//! ```
//!
//! # Invariants
//!
//! * An entry gets a reference only after its item is written, and only if its value is unchanged.
//! * A closed file never gains a reference. A file without references can therefore wait for its removal safely.
//! * A snapshot's list contains every file that had a reference at any time during the snapshot. All of them are closed.
//! * Loaded bytes count only for the reference that they were read from.

mod files;
mod loads;
mod spiller;
mod stragglers;

pub use self::files::Files;
pub use self::loads::{Load, Loads, Location};
pub(crate) use self::loads::{NotLoaded, Stop};
pub use self::spiller::Spiller;
