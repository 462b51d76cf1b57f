//! `endurance`: the long run, for a scheduled job or a spare machine.

#![forbid(unsafe_code)]

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use idem_endurance::{Plan, run};
use idem_harness::process::IdemdOptions;
use idem_harness::testdir::TestDir;

const RETENTIONS: u32 = 36;

/// Runs three nodes and a backup through 36 retentions under random faults. Fails on a wrong reply, or on a leak.
#[derive(Parser)]
struct Flags {
    /// The length of the run. A longer run sees slower leaks, and a shorter one than the default would report false ones.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(60..=240))]
    minutes: u64,
    /// Selects the faults and the commands, but not the timing [default: the current time]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    let Flags { minutes, seed } = Flags::parse();
    let seed = seed.unwrap_or_else(|| jiff::Timestamp::now().as_second().unsigned_abs());
    let plan = Plan {
        idemd: IdemdOptions::default(),
        retention: Duration::from_secs(minutes * 60) / RETENTIONS,
        retentions: RETENTIONS,
        seed,
    };
    let repeat = format!("cargo run -p idem-endurance -- --minutes {minutes} --seed {seed}");
    let mut dir = TestDir::new("endurance", seed).repeated_by(&repeat);
    println!("{minutes} minutes with seed {seed} in {}", dir.path().display());
    let failures = match run(&plan, dir.path()) {
        Ok(report) => {
            println!("\n{report}");
            report.failures()
        }
        Err(error) => vec![error],
    };
    if failures.is_empty() {
        println!("The model explains every reply, the backup is intact, and no resource keeps growing.");
        return ExitCode::SUCCESS;
    }
    for failure in failures {
        eprintln!("{failure}");
    }
    eprintln!("the data and the logs remain in {}", dir.keep().display());
    eprintln!("repeat with: {repeat}");
    ExitCode::FAILURE
}
