//! `cargo xtask ci`: runs `.ci/run` locally. The long tier raises the iteration counts.

use std::process::Command;

use clap::ValueEnum;

use crate::binaries::workspace;
use crate::failure::Failure;

/// How thorough the run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tier {
    /// For every push.
    Quick,
    /// For nightly runs.
    Long,
}

/// The iteration counts of the long tier. A variable that is already set keeps its value.
const LONG: &[(&str, &str)] = &[
    // Starts of the real server after a SIGKILL.
    ("IDEM_KILL_CYCLES", "300"),
    // Histories of crashes, power losses and damage on the simulated disk.
    ("IDEM_HISTORIES", "20000"),
    ("PROPTEST_CASES", "4096"),
    // Repetitions of every attack. More than one also enables the tests of 60-second timeouts.
    ("IDEM_HOSTILE_ROUNDS", "5"),
    // Each round runs 10,000 mutated inputs per fuzz target.
    ("IDEM_FUZZ_ROUNDS", "100"),
    // More kills of replicas and primaries, and outages of a minute.
    ("IDEM_REPLICATION_LONG", "1"),
    // Ten failovers in a row, the complete model searches and 10,000 simulated clusters.
    ("IDEM_CLUSTER_LONG", "1"),
    // Ten restarts of the store in each of three ways, under every client library.
    ("IDEM_LONG", "1"),
];

/// Runs `.ci/run` and waits for it.
pub(crate) fn run(tier: Tier) -> Result<(), Failure> {
    let mut command = Command::new(workspace().join(".ci/run"));
    command.current_dir(workspace());
    if tier == Tier::Long {
        for (name, value) in LONG {
            if std::env::var_os(name).is_none() {
                command.env(name, value);
            }
        }
    }
    let status = command.status().map_err(Failure::io("starting .ci/run"))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!(".ci/run failed: {status}")))
    }
}
