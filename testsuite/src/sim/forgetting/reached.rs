//! The coverage of the runs. A count near zero means that they prove little about that path.

/// The events that runs have reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// BEGINs that were in doubt.
    pub doubts: u64,
    /// Grants of an operation that had been in doubt.
    pub lifted_doubts: u64,
    /// Grants of a young operation after a move.
    pub grants_after_move: u64,
    /// Injected losses.
    pub losses: u64,
    /// Results that a merge has stored.
    pub merged_results: u64,
    /// Pending records that a merge has stored.
    pub merged_pending: u64,
    /// Stored records whose copy had another clock.
    pub merges_across_clocks: u64,
    /// Pending records that the result of another owner has replaced.
    pub superseded: u64,
    /// Abandoned records that a REPEAT has replaced.
    pub takeovers: u64,
    /// Takeovers for which only the record knew the age.
    pub takeovers_without_age: u64,
    /// Takeovers of an operation that had been in doubt.
    pub takeovers_after_doubt: u64,
    /// REPEATs that came too late, and went to the resolver.
    pub refused_repeats: u64,
    /// Second runs that the provider has recognized by their key.
    pub deduplicated: u64,
}
