//! Test fixtures.

mod log;
mod results;
mod script;
mod world;

pub(crate) use log::Mode;
pub(crate) use results::ResultFiles;
pub(crate) use script::{check, check_in};
pub(crate) use world::{Executed, World, parse};

use proptest::test_runner::{Config, RngSeed};

/// A deterministic proptest configuration.
pub(crate) fn seeded(cases: u32) -> Config {
    Config {
        cases,
        rng_seed: RngSeed::Fixed(0x1DE3),
        failure_persistence: None,
        ..Config::default()
    }
}
