//! Codecs for every wire and disk format of idemd, the command table, and the rules for IDEM, LIMIT and time.
//!
//! # Vocabulary
//!
//! * **lsn**: a position in the log, counted in record bytes. It is the same on every node ([`Lsn`]).
//! * **record**: one state change with its checksum ([`wal::Record`]).
//! * **frame**: one group commit on disk, a header followed by whole records ([`wal::FrameHeader`]).
//! * **segment**: one log file. Its header identifies the previous segment ([`wal::SegmentHeader`]).
//! * **IDEM record**: the packed string stored under an idempotency key ([`idem::IdemRecord`]).
//! * **horizon**: the time before which the log may be incomplete ([`horizon::Horizon`]).
//! * **epoch**: the term of one primary, `(number, nonce)` ([`Epoch`]).
//!
//! # Invariants
//!
//! * No input makes a decoder panic. Buffers grow with the bytes received, never with a declared length.
//! * Each format has one codec in the workspace. Golden bytes in `testdata/` pin it.
//! * Binary decoders are strict: they reject any bytes that the encoder would not write.
//!
//! # Deliberately absent
//!
//! Sockets, files, clock readings, threads and async. The engine executes commands, and the wal crate diagnoses damaged logs.

#![forbid(unsafe_code)]

mod address;
pub mod clock;
pub mod command;
pub mod control;
pub mod cursor;
pub mod escape;
pub mod horizon;
pub mod idem;
pub mod ids;
pub mod limit;
pub mod lsn;
pub mod names;
pub mod option_limits;
mod place;
pub mod repl;
pub mod resp;
pub mod results;
pub mod shard;
pub mod slot;
pub mod snapshot;
pub mod text;
pub mod time;
pub mod wal;

pub use address::{Address, NodeAddress, without_brackets};
pub use ids::{ANCESTORS_MAX, ClusterId, DeploymentId, Epoch, HistoryEntry, NodeId};
pub use lsn::Lsn;
pub use time::{Deadline, UnixMs};
