//! `cargo xtask ci`: runs `.ci/run` locally. The long tier raises the iteration counts and checks the packages and the Helm chart.

use std::process::Command;

use clap::ValueEnum;

use crate::binaries::{build, build_command, workspace};
use crate::failure::Failure;
use crate::package;

/// How thorough the run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tier {
    /// For every push.
    Quick,
    /// Like quick, but the servers keep no result in memory and take snapshots all the time.
    Tiny,
    /// For nightly runs. It includes tiny.
    Long,
}

/// The settings of the long tier. A variable that is already set keeps its value.
const LONG: &[(&str, &str)] = &[
    // Starts of the real server after a SIGKILL.
    ("IDEM_KILL_CYCLES", "300"),
    // Histories of crashes, power losses and damage on the simulated disk.
    ("IDEM_HISTORIES", "20000"),
    ("PROPTEST_CASES", "4096"),
    // Each round runs 10,000 mutated inputs per fuzz target.
    ("IDEM_FUZZ_ROUNDS", "100"),
    // More rounds, seeds and sizes in all other tests, the complete model searches, and the timeouts and outages of a minute.
    ("IDEM_LONG", "1"),
    // The default profile ends a test after six minutes.
    ("NEXTEST_PROFILE", "long"),
    // The checks of the chart and the packages fail instead of skipping themselves.
    ("IDEM_REQUIRE_ALL", "1"),
];

/// Runs the checks of `tier` and waits for them.
pub(crate) fn run(tier: Tier) -> Result<(), Failure> {
    if tier == Tier::Quick {
        return run_script(".ci/run", |command| command);
    }
    run_script(".ci/run", |command| {
        command
            .env("IDEM_TEST_CONFIG", workspace().join("testsuite/tiny-spans.toml"))
            .env("NEXTEST_PROFILE", "tiny")
    })?;
    if tier == Tier::Tiny {
        return Ok(());
    }
    let unset = || {
        LONG.iter()
            .copied()
            .filter(|(name, _)| std::env::var_os(name).is_none())
    };
    run_script(".ci/run", |command| command.envs(unset()))?;
    let [idemd, ..] = build(&[], &[], ["idemd", "idemctl", "idem-gateway"])?;
    let programs = idemd.parent().expect("a program is in a directory");
    run_script("packaging/helm/check", |command| {
        command.arg(programs).envs(unset())
    })?;
    let artifacts = package::run(&package::Options::default())?;
    run_script("packaging/check/clients", |command| {
        command.arg(package::OUT).arg(&idemd)
    })?;
    run_script("packaging/check/run", |command| {
        command.args(artifacts).envs(unset())
    })
}

fn run_script(script: &str, configure: impl FnOnce(&mut Command) -> &mut Command) -> Result<(), Failure> {
    let status = configure(build_command(workspace().join(script)).current_dir(workspace())).status();
    let status = status.map_err(Failure::io(format!("starting {script}")))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!("{script} failed: {status}")))
    }
}
