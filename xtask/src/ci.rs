//! `cargo xtask ci`: the tiers of checks. CONTRIBUTING.md says when each one runs.

use std::time::Duration;

use clap::Subcommand;

use crate::binaries::{run_script, workspace};
use crate::failure::Failure;
use crate::packaging::{self, Step};
use crate::{release, search};

#[derive(Clone, Copy, Debug, Default, Subcommand)]
pub(crate) enum Tier {
    /// For every push: the tests of all languages, the lints and the demo. This is the default.
    #[default]
    Quick,
    /// The tests again, with servers that keep no result in memory and take snapshots all the time.
    Tiny,
    /// For a release: every test at a larger size against the release build, with fixed seeds, and the counts of instructions. Needs valgrind, the previous release and an idle machine.
    Gate,
    /// Search for new bugs with random seeds, on all cores.
    Search {
        /// Start no further test after this time. The build does not count.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
        minutes: u32,
    },
    /// For a release: build the packages and the image, install them, and run their guides.
    Packaging {
        /// Begin at this step, with the packages of an earlier run.
        #[arg(long, value_enum, default_value_t, value_name = "STEP")]
        from: Step,
    },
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
                .arg("tests")
                .env("IDEM_TEST_CONFIG", workspace().join("testsuite/tiny-spans.toml"))
        }),
        Tier::Gate => {
            // The tests of the upgrade would otherwise fail only after an hour.
            if std::env::var_os("IDEM_PREVIOUS_IDEMD").is_none() {
                return Err(Failure::new(
                    "set IDEM_PREVIOUS_IDEMD to the server of the previous release; see Releasing in CONTRIBUTING.md",
                ));
            }
            let unset = GATE
                .iter()
                .copied()
                .filter(|(name, _)| std::env::var_os(name).is_none());
            let [costs] = release::build(&["--release"], &["idem-costs"], ["costs"])?;
            run_script(costs, |command| command)?;
            let [idemd, ..] = release::programs(&["--release"])?;
            run_script(".ci/run", |command| {
                command.arg("tests").env("IDEMD", idemd).envs(unset)
            })
        }
        Tier::Search { minutes } => search::run(Duration::from_mins(minutes.into())),
        Tier::Packaging { from } => packaging::run(from),
    }
}
