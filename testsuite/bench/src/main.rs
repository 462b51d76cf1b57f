//! The benchmark: runs one workload on idemd, Redis and PostgreSQL, while all of them sync before each reply.
//!
//! `cargo xtask bench` builds and runs it. The Markdown report goes to stdout, and progress to stderr.
//! Its parts are [`sustained`], [`latency`] and [`failover`].
//!
//! # Vocabulary
//!
//! * **operation**: a BEGIN and its COMPLETE ([`operation`]).
//! * **set-up**: a system with a number of synchronous replicas ([`systems`]).
//! * **deployment**: the running servers of a set-up.
//! * **generator**: the closed loop that sends requests and checks replies ([`load`]).
//!
//! # Invariants
//!
//! * All systems get the same generator, data and file system, and the whole machine.
//! * A wrong reply panics, as does any other failure. That ends one measurement, and the report names it.
//! * The servers are stopped and their directories removed, also after a failure.
//!
//! # Deliberately absent
//!
//! Targets. Timed runs are too noisy for them, so `idem-costs` guards against regressions.

mod disk;
mod failover;
mod latency;
mod load;
mod machine;
mod markdown;
mod memory;
mod operation;
mod plan;
mod plot;
mod report;
mod statistics;
mod sustained;
mod systems;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use idem_harness::testdir::{TestDir, expect_failure};

use crate::plan::Plan;
use crate::report::Report;

const EXAMPLES: &str = "\
Examples:
  cargo xtask bench --out report.md                 all parts, in about 45 minutes
  cargo xtask bench --only sustained --seconds 30   a first impression
  cargo xtask bench --only latency,failover";

/// Measures idemd beside Redis and PostgreSQL, and prints a report in Markdown.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench", after_help = EXAMPLES)]
struct Flags {
    /// Duration of the sustained load on each of the seven set-ups.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(10..))]
    seconds: u64,
    /// Run only these parts, separated by commas.
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    only: Vec<Part>,
    /// Run briefly and with small files, only to check that the benchmark works.
    #[arg(long, conflicts_with = "seconds")]
    quick: bool,
    /// Also write the report to this file after each measurement. The plot gets the same name with the extension svg.
    #[arg(long, value_name = "FILE")]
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
    /// The rate of 50 connections over time, with memory, disk and replays.
    Sustained,
    /// The latency of one caller, beside two bare syncs.
    Latency,
    /// The pause of writes when a cluster loses a node.
    Failover,
}

impl Flags {
    fn selects(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    /// The command without this machine's paths.
    fn command(&self) -> String {
        let mut command = "cargo xtask bench".to_owned();
        if self.quick {
            command += " --quick";
        } else if self.selects(Part::Sustained) {
            command += &format!(" --seconds {}", self.seconds);
        }
        if !self.only.is_empty() {
            let names = self.only.iter().map(|part| format!("{part:?}").to_lowercase());
            command += &format!(" --only {}", Vec::from_iter(names).join(","));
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
        Plan::full(&idemd, root.path(), Duration::from_secs(flags.seconds))
    };

    let has_rivals = flags.selects(Part::Sustained) || flags.selects(Part::Latency);
    let description = match machine::describe(&flags.command(), &idemd, root.path(), has_rivals) {
        Ok(description) => description,
        Err(reason) => {
            eprintln!("bench: {reason}");
            return ExitCode::FAILURE;
        }
    };
    let mut report = Report::new(flags.out.clone());
    report.set_section("The run", description);
    if flags.selects(Part::Sustained) {
        sustained::run(&plan, &mut report);
    }
    if flags.selects(Part::Latency) {
        latency::run(&plan, &mut report);
    }
    if flags.selects(Part::Failover) {
        failover::run(&plan, &mut report);
    }
    print!("{}", report.text());
    if report.has_failures() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}
