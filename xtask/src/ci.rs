//! `cargo xtask ci`: the tiers of checks. CONTRIBUTING.md says when each one runs.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clap::Subcommand;

use crate::binaries::{build, build_command, workspace};
use crate::failure::Failure;
use crate::{conformance, package, search};

#[derive(Clone, Copy, Debug, Default, Subcommand)]
pub(crate) enum Tier {
    /// For every push: the tests of all languages, the lints and the demo. This is the default.
    #[default]
    Quick,
    /// Like quick, but the servers keep no result in memory and take snapshots all the time.
    Tiny,
    /// For a release: every test at a larger size, with fixed seeds, and the counts of instructions. Needs valgrind and an idle machine.
    #[command(alias = "long")]
    Gate,
    /// Search for new bugs with random seeds, on all cores.
    Search {
        /// Start no further test after this time. The build does not count.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
        minutes: u32,
    },
    /// For a release: build and install the packages, and test the oldest and newest versions of their frameworks.
    Packaging,
}

/// The settings of the release gate. A variable that is already set keeps its value.
const GATE: &[(&str, &str)] = &[
    // Starts of the real server after a SIGKILL.
    ("IDEM_KILL_CYCLES", "100"),
    // Histories of crashes, power losses and damage on the simulated disk.
    ("IDEM_HISTORIES", "3000"),
    // The seed of all properties. The other tests have fixed seeds by default.
    ("PROPTEST_RNG_SEED", "1"),
    // Each round runs 10,000 mutated inputs per fuzz target.
    ("IDEM_FUZZ_ROUNDS", "5"),
    // More rounds, seeds and sizes in all other tests, and the timeouts and outages of a minute.
    ("IDEM_LONG", "1"),
    ("NEXTEST_PROFILE", "gate"),
];

/// Runs the checks of `tier` and waits for them.
pub(crate) fn run(tier: Tier) -> Result<(), Failure> {
    match tier {
        Tier::Quick => run_script(".ci/run", |command| command),
        Tier::Tiny => run_script(".ci/run", |command| {
            command
                .env("IDEM_TEST_CONFIG", workspace().join("testsuite/tiny-spans.toml"))
                .env("NEXTEST_PROFILE", "tiny")
        }),
        Tier::Gate => {
            let unset = GATE
                .iter()
                .copied()
                .filter(|(name, _)| std::env::var_os(name).is_none());
            let [costs] = build(&["--release"], &["idem-costs"], ["costs"])?;
            run_script(costs, |command| command)?;
            run_script(".ci/run", |command| command.envs(unset))
        }
        Tier::Search { minutes } => search::run(Duration::from_mins(minutes.into())),
        Tier::Packaging => packaging(),
    }
}

/// These checks download the newest versions of other projects, so they can fail without a change of ours.
fn packaging() -> Result<(), Failure> {
    // An example selects the features of CI's tests, so both share one build. They include object storage.
    let [idemd, ..] = build(
        &["--example", "xtask", "--features", "ci"],
        &[],
        ["idemd", "idemctl", "walctl", "idem-gateway"],
    )?;
    let programs = idemd.parent().expect("a program is in a directory");
    run_script("packaging/check/kubelet.sh", |command| {
        command.arg("check").arg(programs)
    })?;
    run_script("packaging/check/compose", |command| command.arg(programs))?;
    run_script("packaging/check/targets", |command| command)?;
    let artifacts = package::run(&package::Options::default())?;
    run_script("packaging/check/wheel", |command| command.arg(package::OUT))?;
    run_script("packaging/check/clients", |command| {
        command.arg(package::OUT).arg(&idemd)
    })?;
    run_script("packaging/check/run", |command| command.args(artifacts))?;
    for language in ["python", "node", "go", "java"] {
        for versions in ["oldest", "newest"] {
            run_script(format!("clients/{language}/check"), |command| {
                command.arg(versions)
            })?;
        }
    }
    run_script("testsuite/conformance/apps/build", |command| {
        command.env("IDEM_TELEMETRY", "1")
    })?;
    conformance::run(&["http".into(), "--telemetry".into()])
}

fn run_script(
    script: impl AsRef<Path>,
    configure: impl FnOnce(&mut Command) -> &mut Command,
) -> Result<(), Failure> {
    let status = configure(build_command(workspace().join(&script)).current_dir(workspace())).status();
    let script = script.as_ref().display();
    let status = status.map_err(Failure::io(format!("starting {script}")))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!("{script} failed: {status}")))
    }
}
