//! Turns a source's state into a new log, for `restore` and for a `repair` that cannot mend the old one.
//!
//! The state may lack records that other nodes, backups and clients have seen. If it continued the old log, two different
//! records would have the same position. The new log therefore begins with one snapshot, a new node id, and an epoch above
//! all that the source mentions. It also gets a new cluster id, unless the operator passes `--same-deployment`.
//!
//! The operator must accept a loss before anything changes, so the work has two halves. [`prepare()`] only reads: it builds the
//! state, plans the files and counts the loss. The command then asks, and puts the reused files into the directory. [`fill`]
//! writes the rest, and fails if it finds other items in the damaged files than the preview did.
//!
//! A snapshot holds no results, and the new directory has no earlier log, so each live result must be in a sealed file.
//! Writing all files again would take time that grows with the results. The [`plan`] thus chooses one of three ways per file:
//!
//! | the file is | if | its name |
//! |---|---|---|
//! | *reused* | the server has sealed it, and the source has it without known damage | stays |
//! | *replayed* | the server has sealed it, and the intact log after the base gives the same bytes | stays |
//! | *rewritten* with its visible items | neither holds, as for the items after the last Seal or after a gap | is new |
//!
//! A file retains its name only together with its bytes, because other nodes reuse their own file of that name. Items retain
//! their positions in all three cases, so the state's tombstones and hidden ranges stay valid. An unreadable result is written
//! as an empty value: its key then gets IOERR, and its operation does not run again. Only a file whose keys are unreadable
//! too loses operations.

mod expired;
pub(crate) mod plan;
mod prepare;
mod rebuild;
pub(crate) mod report;
pub(crate) mod write;

pub(crate) use prepare::{Prepared, Request, count_keys, fill, prepare};
