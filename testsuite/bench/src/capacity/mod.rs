//! The part `capacity`: the costs of more results than fit into memory, beside a PostgreSQL table.
//!
//! ```text
//! fill: BEGIN and COMPLETE ─▶ SIGKILL and start ─▶ empty the caches ─▶ replay a sample ─▶ copy to a new replica
//! ```
//!
//! The fill stops four times, to show how each cost grows. idemd runs with its default options.

mod disk;
mod figures;
mod idemd;
mod postgres;

pub(crate) use self::figures::{Fill, IdemdRound, PostgresRound, Stop};
use super::failure::Failure;
use super::options::Options;
use super::server::Testbed;
use super::wire::KEY_AND_RECORD_BYTES;

/// One round of both systems.
#[derive(Clone, Debug)]
pub(crate) struct Capacity {
    /// The size of each result.
    pub result_bytes: usize,
    /// idemd.
    pub idemd: IdemdRound,
    /// `None` if PostgreSQL cannot run on this machine.
    pub postgres: Option<PostgresRound>,
}

impl Capacity {
    /// The size of one key and its completed record.
    pub(crate) fn record_bytes(&self) -> u64 {
        KEY_AND_RECORD_BYTES + self.result_bytes as u64
    }
}

/// Measures one round. The order of the systems alternates.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Capacity, Failure> {
    let first = (round % 2 == 1).then(|| postgres::measure(testbed, options));
    let idemd = idemd::measure(testbed, options)?;
    let postgres = first.unwrap_or_else(|| postgres::measure(testbed, options))?;
    Ok(Capacity {
        result_bytes: options.result_bytes,
        idemd,
        postgres,
    })
}
