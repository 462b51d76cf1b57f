//! Readers for segments and snapshots, shared by recovery and `walctl`.
//!
//! * [`segment`] reads one segment frame by frame. A frame is valid only as a whole.
//! * [`snapshot`] reads and validates a snapshot.
//! * [`log`] reads all segments in order, for tools. It supports live directories and can skip damage.
//! * [`LogTail`] follows a log inside the process that writes it.
//! * [`mod@salvage`] extracts the valid records of a damaged frame.
//!
//! An oversized frame is verified in chunks before it is buffered, so a corrupt length cannot exhaust memory. A failed
//! read or allocation is an error, never the end of the log.

pub mod log;
pub mod salvage;
mod search;
pub mod segment;
pub mod snapshot;
mod tail;
mod window;

pub use log::{LogReader, LogRecord, LogStep, Refresh, Resync, Unreadable, frame_records};
pub use salvage::{DamagedRange, Salvaged, salvage};
pub(crate) use search::Search;
pub use segment::{Frame, FrameError, FrameStep, HeaderPage, SegmentReader};
pub use snapshot::{Snapshot, SnapshotProblem};
pub use tail::LogTail;
pub(crate) use window::out_of_memory;
