//! The benchmark: runs the same workload on idemd and on `redis-server`, alternating within one run. The parts
//! [`capacity`] and [`cluster::replicated`] compare idemd with PostgreSQL instead.
//!
//! `cargo xtask bench` builds and runs it. The Markdown report goes to stdout, and progress to stderr.
//!
//! # Vocabulary
//!
//! * **phase**: begin, probe, complete or replay ([`wire`]). Redis runs them with two equivalent Lua scripts
//!   ([`scripts`]), which [`selfcheck`] verifies first.
//! * **shape**: the number of connections × the pipeline depth ([`rates`]).
//! * **round**: every measurement once, on both servers. The report shows medians over the rounds.
//! * **ratio**: idemd's result divided by that of Redis in the same round.
//! * **generator**: the closed loop that sends requests and checks replies, on its own core ([`load`]).
//!
//! # Invariants
//!
//! * Both servers get the same core, file system and workload, and sync before each reply.
//! * A wrong reply fails the run.
//! * The servers are killed and their directories removed, also after a failure.
//! * No test asserts a speed.
//!
//! # Deliberately absent
//!
//! Tuning of either server beyond making them comparable.

mod abandoned;
mod capacity;
mod cluster;
mod convert;
mod disk;
mod failure;
mod gateway;
mod latency;
mod libraries;
mod load;
mod machine;
mod merge;
mod million;
mod only;
mod open_loop;
mod options;
mod parts;
mod pin;
mod postgres;
mod rates;
mod replication;
mod report;
mod results;
mod scripts;
mod selfcheck;
mod server;
mod shards;
mod shared;
mod throttle;
mod wire;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use idem_harness::require::is_installed;

pub(crate) use failure::Failure;
use only::Filter;
pub(crate) use options::Options;
use parts::run;
use pin::Cores;
use report::targets;
pub(crate) use results::Results;
use server::Testbed;

const EXAMPLES: &str = "\
Examples:
  cargo xtask bench                                        the parts that need no special set-up
  cargo xtask bench --only capacity                        results on disk, beside PostgreSQL
  cargo xtask bench --only replicated                      one node and three, beside PostgreSQL
  cargo xtask bench --only abandoned --operations 10000000 idemctl among ten million records
  cargo xtask bench --only rates,c50 --rounds 7            the phases with 50 connections";

/// Runs the same workload on idemd and redis-server and compares the results.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench", after_help = EXAMPLES)]
struct Flags {
    /// Number of rounds; the report shows medians.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Number of pending records for the parts insert, snapshot, replication and shards, and of results for merge.
    #[arg(long, default_value_t = 1_000_000)]
    records: u64,
    /// Number of completed operations for the parts capacity and abandoned.
    #[arg(long, value_name = "N", default_value_t = 3_000_000, value_parser = clap::value_parser!(u64).range(100..=1 << 32))]
    operations: u64,
    /// Size of their results in bytes.
    #[arg(long, value_name = "N", default_value_t = 1024, value_parser = clap::value_parser!(u16).range(16..))]
    result_bytes: u16,
    /// Run a few hundred operations, only to check that the benchmark works.
    #[arg(long, conflicts_with = "strict")]
    quick: bool,
    /// Comma-separated filter: rates, latency, insert, snapshot, replication, cluster, shards, gateway, clients, libraries, capacity, replicated, abandoned, shared, arrivals, merge, outages, slow;
    /// c1, c50; d1, d16; begin, probe, complete, replay. Words of one kind combine with OR, kinds with AND.
    #[arg(long, value_name = "WORDS", value_parser = Filter::parse, default_value = "", hide_default_value = true)]
    only: Filter,
    /// Duration of each phase in seconds.
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Also write the report to this file after each round.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Exit with 1 when a performance target is missed.
    #[arg(long)]
    strict: bool,
    /// Parent of the data directories, on the file system to measure [default: next to this program].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The idemd executable [default: next to this program].
    #[arg(long, value_name = "FILE")]
    idemd: Option<PathBuf>,
    /// The walctl executable [default: next to this program].
    #[arg(long, value_name = "FILE")]
    walctl: Option<PathBuf>,
    /// The idem-gateway executable [default: next to idemd].
    #[arg(long, value_name = "FILE")]
    gateway: Option<PathBuf>,
    /// The Redis executable.
    #[arg(long, value_name = "FILE", default_value = "redis-server")]
    redis: PathBuf,
}

fn main() -> ExitCode {
    match compare(&Flags::parse()) {
        Ok(code) => code,
        Err(failure) => {
            eprintln!("bench: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn compare(flags: &Flags) -> Result<ExitCode, Failure> {
    if ![
        "capacity",
        "replicated",
        "abandoned",
        "shared",
        "arrivals",
        "merge",
        "libraries",
    ]
    .iter()
    .any(|part| flags.only.names(part))
    {
        require_redis(&flags.redis)?;
    }
    let here = std::env::current_exe().map_err(Failure::io("looking for this program"))?;
    let beside = |given: &Option<PathBuf>, name| given.clone().unwrap_or_else(|| here.with_file_name(name));
    let parent = beside(&flags.dir, "");
    let root = tempfile::Builder::new()
        .prefix("bench-")
        .tempdir_in(&parent)
        .map_err(Failure::io(format_args!(
            "making a directory in {}",
            parent.display()
        )))?;
    let testbed = Testbed {
        idemd: beside(&flags.idemd, "idemd"),
        walctl: beside(&flags.walctl, "walctl"),
        gateway: flags
            .gateway
            .clone()
            .unwrap_or_else(|| beside(&flags.idemd, "idemd").with_file_name("idem-gateway")),
        redis: flags.redis.clone(),
        root: root.path().to_owned(),
        cores: Cores::choose()?,
    };
    let options = Options {
        rounds: if flags.quick { 1 } else { flags.rounds.max(1) },
        records: if flags.quick { 300 } else { flags.records.max(1) },
        operations: if flags.quick { 300 } else { flags.operations },
        result_bytes: flags.result_bytes.into(),
        phase_time: if flags.quick {
            QUICK_PHASE_TIME
        } else {
            phase_time(flags)?
        },
        snapshot_time: if flags.quick {
            Duration::from_millis(200)
        } else {
            2 * phase_time(flags)?
        },
        phase_operations: if flags.quick { 300 } else { u64::MAX },
        wait_for_idle: !flags.quick,
        fault_repetitions: if flags.quick { 1 } else { 9 },
        outages: if flags.quick { 2 } else { usize::MAX },
        only: flags.only.clone(),
    };
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let machine = machine::describe(&testbed, &without_paths(&arguments).join(" "));
    let render = |results: &Results| {
        if flags.quick {
            report::render_quick(&machine, results)
        } else {
            report::render(&machine, results)
        }
    };
    let results = run(&testbed, &options, |so_far| match &flags.out {
        Some(path) => std::fs::write(path, render(so_far)).map_err(Failure::io(path.display())),
        None => Ok(()),
    })?;
    let report = render(&results);
    println!("{report}");
    let missed = targets::all(&results).iter().any(targets::Target::is_missed);
    Ok(if flags.strict && missed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Long enough for a few hundred operations on any disk.
const QUICK_PHASE_TIME: Duration = Duration::from_secs(5);

fn phase_time(flags: &Flags) -> Result<Duration, Failure> {
    Duration::try_from_secs_f64(flags.seconds)
        .map_err(|_| Failure::new("--seconds must be a finite number that is not negative"))
}

fn require_redis(redis: &Path) -> Result<(), Failure> {
    if is_installed(redis) {
        Ok(())
    } else {
        Err(Failure::new(format!(
            "cannot run {}; on Debian and Ubuntu: apt-get install redis-server",
            redis.display()
        )))
    }
}

/// Removes machine-specific paths, so that the command in the report works on any machine.
fn without_paths(arguments: &[String]) -> Vec<&str> {
    let mut portable = Vec::new();
    let mut words = arguments.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word.split_once('=').map_or(word, |(name, _)| name) {
            "--idemd" | "--walctl" | "--gateway" | "--out" | "--dir" | "--redis" => {
                if !word.contains('=') {
                    words.next();
                }
            }
            _ => portable.push(word),
        }
    }
    portable
}
