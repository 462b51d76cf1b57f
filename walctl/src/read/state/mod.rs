//! Rebuilds the keyspace offline, with the server's own `apply`. Keys expire by the log's time, not by the wall clock.
//!
//! A *base* is an exact state from which replay can start: the empty state at lsn 0, or the state at the end of a
//! snapshot. Snapshots are fuzzy, so a snapshot is a base only together with the log from its start to its end.
//!
//! # Results stay on disk
//!
//! The results can exceed the memory, and walctl cannot write result files into its source. A [`State`] therefore drops
//! older results from its table, and retains only the catalog, which knows the hidden positions. [`State::each_key`] reads
//! them again, from the files of the base and from the log after it, and [`State::shows`] tells which are still current. The
//! cost is a second read, and the source may have changed by then. A second read of the log must thus find as many items as
//! the first, or the command fails.
//!
//! # After damage
//!
//! A record after a gap may depend on a lost one, so damage before the target is normally an error. But a repair that stopped
//! at the gap would forget all later operations, and they could run again. An IdempotencyPut holds its key's whole state, so
//! it is correct without the lost records. [`Target::Repair`] therefore *salvages* these puts, drops all other changes after
//! the first gap, and counts both in a [`Loss`].
//!
//! The tombstones are among the dropped changes, so a salvaged key could have two visible items, and a compaction could log
//! the older one again. The state therefore notes the last put of each salvaged key, and shows no other item for it.
//! [`State::hide_replaced_items`] adds the missing tombstones for the files that a new directory reuses.

mod base;
mod builder;
mod data;
mod keys;
mod loss;
mod replaced;
mod target;

pub(crate) use base::{Unusable, has_base, load_snapshot};
pub(crate) use builder::{Built, build, replay};
pub(crate) use data::{State, idem_record};
pub(crate) use keys::{Totals, string};
pub(crate) use loss::Loss;
pub(crate) use target::{Point, Target};
