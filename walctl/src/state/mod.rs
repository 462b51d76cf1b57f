//! Rebuilds the keyspace offline, for `replay`, `restore`, `pending` and `verify --deep`.
//!
//! A *base* is an exact state from which replay can start: the empty state at lsn 0, or the state at the end of a
//! snapshot. Snapshots are fuzzy, so a snapshot is a base only together with the log from its start to its end.
//!
//! Keys expire by the log's time, not by the wall clock.

mod base;
mod builder;
mod data;
mod keys;
mod loss;
mod replaced;
mod target;

pub(crate) use base::{Unusable, has_base, load_snapshot};
pub(crate) use builder::{Built, build};
pub(crate) use data::{State, idem_record};
pub(crate) use keys::{Totals, string};
pub(crate) use loss::Loss;
pub(crate) use target::{Point, Target};
