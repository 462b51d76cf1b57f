//! `chaos`: runs the kill loop for hours instead of seconds.
//!
//! Each run prints its seed. The same seed repeats the same random choices, but not the timing of the machine.
//! `idem_testsuite::process::binaries` explains where `idemd` and `walctl` come from.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Parser;
use idem_testsuite::kill_loop::{Testbed, run};
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::testdir::TestDir;

/// Kills a server repeatedly and checks that it recovers every write that a client observed.
#[derive(Debug, Parser)]
#[command(version)]
struct Flags {
    /// The number of starts and kills.
    #[arg(long, default_value_t = 100)]
    cycles: u64,
    /// Seed for the random choices [default: the current time].
    #[arg(long)]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let seed = flags.seed.unwrap_or_else(seed_from_clock);
    let (cycles, mut dir) = (flags.cycles, TestDir::new("chaos", seed));
    let options = IdemdOptions::default().small_files();
    println!("{cycles} cycles with seed {seed} in {}", dir.path().display());
    match run(&Testbed::new(&dir.data(), options), seed, cycles) {
        Ok(summary) => {
            println!("{summary}");
            ExitCode::SUCCESS
        }
        Err(violation) => {
            eprintln!("{violation}");
            eprintln!("the data directory remains: {}", dir.keep().display());
            eprintln!("repeat with: chaos --seed {seed} --cycles {cycles}");
            ExitCode::FAILURE
        }
    }
}

fn seed_from_clock() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_secs()
}
