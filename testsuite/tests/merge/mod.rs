//! `walctl merge` brings lost records back into running servers, and names each operation that may have run twice.

mod clocks;
mod faults;
mod lineage;
mod lost_writes;
mod refusals;
mod sources;
pub(crate) mod support;
mod undelete;
mod verdict;
