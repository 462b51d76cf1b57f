//! The benchmark: runs the same loads on idemd, Redis and PostgreSQL, while all of them sync before each reply.
//!
//! `cargo xtask bench` builds and runs it. Each of its [`parts`] prints a report in Markdown, and progress goes to stderr.
//!
//! # Vocabulary
//!
//! * **operation**: a BEGIN and its COMPLETE ([`operation`]). In the part `commands`, it is a single command.
//! * **set-up**: a system with a number of synchronous replicas ([`systems`]).
//! * **deployment**: the running servers of a set-up.
//! * **generator**: the loop that sends requests and checks replies ([`load`]).
//! * **run**: one load on one deployment, divided into **windows** of time ([`run`]).
//! * **round**: one measurement of each set-up of a part, each on new servers ([`report`]).
//!
//! # Invariants
//!
//! * All systems get the same generator, data, file system and cores.
//! * A wrong reply panics, as does any other failure. That ends one measurement, and the report names it.
//! * The servers are stopped and their directories removed, also after a failure.
//!
//! # Deliberately absent
//!
//! Targets. Timed runs are too noisy for them, so `idem-costs` guards against regressions.

mod disk;
mod load;
mod machine;
mod markdown;
mod operation;
mod parts;
mod plan;
mod report;
mod run;
mod statistics;
mod systems;
mod usage;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use idem_harness::testdir::{TestDir, expect_failure};

use crate::parts::{commands, failover, latency, steady, store};
use crate::plan::{FULL_SECONDS, Plan};
use crate::report::Report;
use crate::systems::Setup;

const EXAMPLES: &str = "\
Examples:
  cargo xtask bench --out results                 all parts, in about three hours
  cargo xtask bench --only single --seconds 12    a first impression, in three minutes
  cargo xtask bench --only commands,failover";

/// Measures idemd beside Redis 8.4 or newer and PostgreSQL, and prints a report in Markdown.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench", after_help = EXAMPLES)]
struct Flags {
    /// Duration of each run of `single` and `replicated`. Retentions, windows, and the sizes of other parts scale with it.
    #[arg(long, default_value_t = FULL_SECONDS, value_parser = clap::value_parser!(u32).range(6..))]
    seconds: u32,
    /// Run only these parts, separated by commas.
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    only: Vec<Part>,
    /// Run briefly and with small files, only to check that the benchmark works.
    #[arg(long, conflicts_with = "seconds")]
    quick: bool,
    /// After each measurement, write the report to PART.md and the raw results to PART.csv in this directory.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Parent of the data directories, on the file system to measure [default: next to this program].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The idemd executable [default: next to this program].
    #[arg(long, value_name = "FILE")]
    idemd: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Each command by itself on one core, beside Redis (10 minutes).
    Commands,
    /// The highest steady rate of single nodes and of two shards (25 minutes).
    Single,
    /// The highest steady rate with one and with two replicas (40 minutes).
    Replicated,
    /// The latency of single nodes at 2,000 operations per second, also with slow syncs and with TLS (50 minutes).
    Latency,
    /// The latency at that rate with one and with two replicas (35 minutes).
    ReplicatedLatency,
    /// The memory and disk for a million results, and their replay from disk (10 minutes).
    Store,
    /// The pause of writes when a cluster loses a node (10 minutes).
    Failover,
}

impl Part {
    fn name(self) -> String {
        let value = self.to_possible_value().expect("no part is hidden");
        value.get_name().to_owned()
    }

    fn run(self, plan: &Plan, report: &mut Report) {
        match self {
            Part::Commands => commands::run(plan, report),
            Part::Single => steady::run(
                plan,
                report,
                &[Setup::SINGLE.as_slice(), &[Setup::TWO_SHARDS]].concat(),
            ),
            Part::Replicated => steady::run(plan, report, &Setup::REPLICATED),
            Part::Latency => latency::run(plan, report, &latency::single_nodes()),
            Part::ReplicatedLatency => latency::run(plan, report, &Setup::REPLICATED),
            Part::Store => store::run(plan, report),
            Part::Failover => failover::run(plan, report),
        }
    }
}

impl Flags {
    /// The command that repeats one part, without this machine's paths.
    fn command(&self, part: Part) -> String {
        let mut command = format!("cargo xtask bench --only {}", part.name());
        if self.quick {
            command += " --quick";
        } else if self.seconds != FULL_SECONDS {
            command += &format!(" --seconds {}", self.seconds);
        }
        command
    }
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    // The harness would keep the directories of a failed set-up, and their gigabytes would fail the next one.
    expect_failure();
    let program = std::env::current_exe().expect("this program has a path");
    let beside =
        |given: &Option<PathBuf>, name| given.clone().unwrap_or_else(|| program.with_file_name(name));
    let idemd = beside(&flags.idemd, "idemd");
    let root = TestDir::under(&beside(&flags.dir, ""), "bench", 1);
    let plan = if flags.quick {
        Plan::quick(&idemd, root.path())
    } else {
        Plan::full(&idemd, root.path(), flags.seconds)
    };

    let parts = if flags.only.is_empty() {
        Part::value_variants()
    } else {
        &flags.only
    };
    let has_rivals = parts.iter().any(|part| *part != Part::Failover);
    // The description is taken once, because the files of an earlier part would mark the commit as changed.
    let machine = match machine::describe(&idemd, root.path(), has_rivals) {
        Ok(machine) => machine,
        Err(reason) => {
            eprintln!("bench: {reason}");
            return ExitCode::FAILURE;
        }
    };
    if let Some(out) = &flags.out
        && let Err(error) = std::fs::create_dir_all(out)
    {
        eprintln!("bench: cannot create the directory {}: {error}", out.display());
        return ExitCode::FAILURE;
    }

    let mut exit_code = ExitCode::SUCCESS;
    for part in parts {
        let heading = format!(
            "# The part `{}`\n\nThe command was `{}`. Each figure is the median of the rounds, followed by the lowest and \
             the highest value.\n\n{machine}",
            part.name(),
            flags.command(*part)
        );
        let mut report = Report::new(flags.out.as_ref().map(|out| out.join(part.name())), heading);
        part.run(&plan, &mut report);
        println!("{}", report.text());
        if report.has_failures() {
            exit_code = ExitCode::FAILURE;
        }
    }
    exit_code
}
