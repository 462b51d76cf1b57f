//! Segments as files: their names, how one comes to be, and the one that is being written.
//!
//! Invariants
//! * A segment gets its name only when its header is synced, so that a `.wal` file without a good header is damage or the
//!   last moment before a power loss, never an ordinary state.
//! * Bytes beyond the last frame are zero, and synced as zeros, before the segment gets its name.
//! * Frames start at multiples of 8, never overlap, never leave the file, and leave room for a seal.
//!
//! Deliberately absent: where a group goes (the batch plans that) and what is read back (the reader does that).

mod active;
mod file;
mod rotation;
mod spares;

pub(crate) use active::{ActiveSegment, Cursor};
pub(crate) use file::open_segment;
pub use file::{NEW_SEGMENT_TEMPORARY, create_segment};
pub(crate) use rotation::Rotation;
pub use spares::{SPARE_PREFIX, make_spare, spare_name};
