//! Crash recovery: verifies a data directory and opens its log for writing.
//!
//! [`verify_log`] reads a directory and classifies it as one row of the table below. It changes nothing. The
//! server, `walctl verify` and the tests all call it. If the verdict allows a start, [`open()`] truncates, rewrites and
//! syncs the log as the row requires.
//!
//! # Vocabulary
//!
//! * **L**: the end of the valid log. It is the first position that holds no valid frame and is not the end that the
//!   next segment's header records.
//! * **durability evidence**: intact data which proves that the log was once durable up to some lsn. The sources are
//!   later frame headers, snapshots, and in the control file the clean mark, the epoch history and the committed floor.
//! * **known durable lsn**: the highest lsn that the evidence proves. A log that ends below it has lost data.
//! * **base snapshot**: the newest valid snapshot. Recovery scans the segments from its start lsn on.
//!
//! # The table
//!
//! The first row that applies decides ([`cases`]).
//!
//! | [`Row`] | letter | found | verdict |
//! |---|---|---|---|
//! | `ReadFailed` | I | a read fails | `IO_ERROR`, refuse |
//! | `Foreign` | H | an unsupported format, another cluster or node, an unknown opcode | `FOREIGN`, refuse |
//! | `Incomplete` | G | a required file is missing, misnamed or too short | `HOLE`, refuse |
//! | `Contradictory` | J | valid checksums, contradictory contents | `BUG`, refuse |
//! | `DurableDataLost` | F | data that was durable is damaged | `ROT`, refuse |
//! | `FramesAfterEnd` | D | frames after L, but no evidence that the damaged data was durable | `TORN_TAIL`, truncate |
//! | `IntactAfterShutdown` | A | clean mark at L, only zeros after L | `CLEAN` |
//! | `JunkAfterShutdown` | C | clean mark at L, junk after L | `TORN_TAIL`, truncate |
//! | `IntactWithoutShutdown` | B | no clean mark, only zeros after L | `CLEAN` |
//! | `JunkWithoutShutdown` | E | no clean mark, junk after L | `TORN_TAIL`, truncate |
//!
//! A torn frame is dropped whole. `crates/engine/src/decide/idem.rs` explains what that leaves of a completion.
//!
//! # Deliberately absent
//!
//! The [`Sink`] interprets the records. Recovery never repairs a refused log; the operator uses `walctl repair`.

pub mod advice;
pub mod cases;
mod cut;
mod dead_files;
mod epoch;
mod error;
mod initial;
mod inventory;
mod leftovers;
mod open;
mod params;
mod prepare;
mod report;
pub mod restore;
pub mod rewind;
mod scan;
mod sink;
mod tail;
pub mod unfinished;
mod verify;

pub use cases::Row;
pub use cut::cut_file_time;
pub use dead_files::remove_dead_files;
pub use epoch::{Opened, epoch_start_bytes, epoch_start_bytes_max, may_have_client_records};
pub use error::OpenError;
pub use initial::{create_initial_log, is_unused, prepare_replica, remove_unused_log};
pub use open::{begin_copy, create_cluster_log, create_development_log, open};
pub use params::{OpenParams, VerifyOptions};
pub use report::{Finding, FindingKind, Location, LogEnd, LogReport, SegmentSummary, Verdict};
pub use sink::{NullSink, RecordLocation, Sink};
pub use verify::verify_log;
