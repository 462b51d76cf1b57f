//! The parts of the benchmark. Each has a list of set-ups, one measurement, and its tables.

pub(crate) mod commands;
pub(crate) mod failover;
pub(crate) mod latency;
pub(crate) mod steady;
pub(crate) mod store;
