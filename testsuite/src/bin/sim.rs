//! `sim`: runs simulated clusters. `idem_testsuite::sim` describes the world and its limits.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use idem_testsuite::sim::{Coverage, Rule, Run};

/// Runs clusters under seeded faults in virtual time. Exits with 1 if an invariant fails.
#[derive(Debug, Parser)]
#[command(version)]
struct Flags {
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The number of consecutive seeds. The first violation ends the run.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Switch this rule off. Some seed must then fail.
    #[arg(long, value_name = "RULE")]
    without: Option<Rule>,
    /// Run two clusters as shards, and move slots between them.
    #[arg(long)]
    shards: bool,
    /// Print the faults, register changes, links and replies.
    #[arg(long)]
    trace: bool,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let mut coverage = Coverage::default();
    // A closed pipe must not change the verdict.
    let print = |line: &str| drop(writeln!(io::stdout(), "{line}"));
    for seed in (0..flags.seeds).map(|offset| flags.seed.wrapping_add(offset)) {
        let run = Run {
            seed,
            without: flags.without,
            has_shards: flags.shards || flags.without.is_some_and(Rule::needs_shards),
        };
        let mut trace = print;
        if let Err(violation) = run.simulate(&mut coverage, flags.trace.then_some(&mut trace)) {
            eprintln!("{violation}\nrepeat with: {run}");
            return ExitCode::FAILURE;
        }
    }
    print(&format!("no violation in {} seeds: {coverage:?}", flags.seeds));
    ExitCode::SUCCESS
}
