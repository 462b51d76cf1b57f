//! `chaos`: runs the kill loop for hours instead of seconds.
//!
//! Each run prints its seed. The same seed repeats the same random choices, but not the timing of the machine.
//! `idem_testsuite::process::binaries` explains where `idemd` and `walctl` come from.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Parser;
use idem_testsuite::kill_loop::{Testbed, run};
use idem_testsuite::process::{IdemdOptions, Policy};
use idem_testsuite::testdir::TestDir;

/// Kills a server repeatedly and checks that it recovers every write that a client observed.
#[derive(Debug, Parser)]
#[command(version)]
struct Flags {
    /// Cycles for each policy.
    #[arg(long, default_value_t = 100)]
    cycles: u64,
    /// Seed for the random choices [default: the current time].
    #[arg(long)]
    seed: Option<u64>,
    /// Test only this policy: always or everysec [default: both in turn].
    #[arg(long, value_parser = policy)]
    appendfsync: Option<Policy>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let seed = flags.seed.unwrap_or_else(seed_from_clock);
    let policies = flags
        .appendfsync
        .map_or(Policy::ALL.to_vec(), |policy| vec![policy]);
    for policy in policies {
        let mut dir = TestDir::new(&format!("chaos-{}", policy.word()), seed);
        let options = IdemdOptions::default().policy(policy).small_files();
        println!(
            "{}: {} cycles with seed {seed} in {}",
            policy.word(),
            flags.cycles,
            dir.path().display()
        );
        match run(&Testbed::new(&dir.data(), options), seed, flags.cycles) {
            Ok(summary) => println!("{}: {summary}", policy.word()),
            Err(violation) => {
                eprintln!("{violation}");
                eprintln!("the data directory remains: {}", dir.keep().display());
                let (cycles, policy) = (flags.cycles, policy.word());
                eprintln!("repeat with: chaos --seed {seed} --cycles {cycles} --appendfsync {policy}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

fn policy(text: &str) -> Result<Policy, String> {
    let found = Policy::ALL.into_iter().find(|policy| policy.word() == text);
    found.ok_or_else(|| "expected always or everysec".to_owned())
}

fn seed_from_clock() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_secs()
}
