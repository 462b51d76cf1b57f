//! The write-ahead log: group commit, segment files, snapshots and crash recovery.
//!
//! # Vocabulary
//!
//! * **lsn**: a position in the stream of record bytes. Frame and segment headers do not count.
//! * **group**: the records of one group commit. On disk it is a **frame**, with one write and one sync.
//! * **segment**: a file of frames, `wal/<first lsn>.wal`. A **spare** is a zeroed, synced file that will become one.
//! * **written**: passed to the kernel. **synced**: durable on disk.
//! * **synced mark**: a field of each frame header. It is the written lsn at the time the last successful sync was
//!   called.
//! * **proof frame**: an empty frame at the end of an idle log. Its synced mark proves that the last group was durable.
//! * **clean mark**: the end lsn that a clean shutdown stores in the control file.
//! * **committed floor**: a lower bound for the end of the log, which a running server keeps in the control file.
//! * **result file**: `results/<id>.res`, which holds completed records with their keys. Snapshots list it.
//! * **verdict**: the classification of a data directory by the table in [`recovery`].
//!
//! # Components
//!
//! ```text
//!                    Batch (no I/O: collects records and plans their placement)
//!                      │ Group                        ▲ Spare
//!                      ▼                              │
//! thread::WalThread ─ LogWriter ─ segment      Housekeeping ─ spares, snapshot publication, retention
//!                      │                              │
//!                      └────────── ControlFile ───────┴─ FloorThread      all I/O goes through storage::Storage
//!
//! recovery::verify_log ─▶ LogReport ─▶ recovery::open ─▶ (LogWriter, Batch, ControlFile)
//! ```
//!
//! # Invariants
//!
//! * `synced ≤ written ≤ appended`, and none of them decreases.
//! * A record is appended only if zeroed, synced space exists for it and for one proof frame.
//! * A segment with a successor is complete and synced. The successor's header holds its end lsn and checksum.
//! * A segment without records has no successor. The control file records a segment before its first frame.
//! * A failed write can be retried. A failed sync ends the process ([`FatalError`]).
//! * A start changes nothing before the verdict, and nothing at all in a refused directory.
//! * A snapshot is published only after the log is synced to its end lsn. Only then are older files removed, oldest
//!   first.
//! * A result file is synced before a snapshot that lists it is published, and stays while that snapshot is retained.
//! * There is no global state, so one process can open several logs.
//!
//! # Deliberately absent
//!
//! The crate does not interpret records, and uses no sockets or wall clock. The caller supplies all randomness.
//! Recovery never skips damage; only tools do, through [`reader`].

#![forbid(unsafe_code)]

pub mod batch;
pub mod control;
pub mod error;
pub mod floor;
mod history;
pub mod housekeeping;
pub mod lock;
mod platform;
pub mod reader;
pub mod recovery;
pub mod results;
pub mod retention;
pub mod scrub;
pub mod segment;
pub mod snapshot;
pub mod storage;
pub mod thread;
mod unfinished_tasks;
pub mod volume;
pub mod writer;

#[cfg(test)]
mod testing;

pub use error::{FatalError, WriteError};
