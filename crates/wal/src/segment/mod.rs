//! Segment files: creation, rotation and appending.
//!
//! # Invariants
//!
//! * A segment is renamed to its `.wal` name only after its header and its zero fill are synced.
//! * Frames start at multiples of 8, never overlap, and stay inside the file. Every group leaves room for a proof frame.
//!
//! [`crate::batch`] plans the placement of frames, and [`crate::reader`] reads them.

mod active;
mod file;
mod rotation;
mod spares;

pub(crate) use active::{ActiveSegment, Cursor};
pub use file::{NEW_SEGMENT_TEMPORARY, create_segment};
pub(crate) use rotation::Rotation;
pub use spares::{SPARE_PREFIX, make_spare, spare_name};
