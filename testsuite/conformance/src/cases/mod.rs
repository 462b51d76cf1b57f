//! The cases. Each file lists its own.

mod calls;
mod campaign;
mod confirming;
mod connections;
mod encryption;
mod forgetting;
mod holds;
mod labels;
mod operations;
mod payments;
mod refusals;
mod renewal;
mod repeats;
mod retries;
mod superseded;
mod sweeps;

/// A function that panics if the library misbehaves.
pub type Case = crate::case::Case<crate::scene::Scene>;

/// All cases. The slow ones come first, so that a run ends early.
pub fn cases() -> impl Iterator<Item = Case> {
    let files = [
        renewal::CASES,
        campaign::CASES,
        connections::CASES,
        sweeps::CASES,
        refusals::CASES,
        forgetting::CASES,
        repeats::CASES,
        retries::CASES,
        payments::CASES,
        operations::CASES,
        confirming::CASES,
        holds::CASES,
        superseded::CASES,
        encryption::CASES,
        labels::CASES,
        calls::CASES,
    ];
    files.into_iter().flatten().copied()
}
