//! `cargo xtask ci search`: runs the randomized tests with new seeds, on all cores, until a time limit.
//!
//! A search that runs long enough finds a rare bug in any commit, so it cannot gate a release. Each finding becomes a
//! test with a fixed seed.

use std::hash::{BuildHasher, RandomState};
use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::binaries::{cargo, stdout_of};
use crate::failure::Failure;

/// The arguments of `cargo test --workspace` for each job. A job takes less than a minute, and needs no other tool.
const JOBS: &[&str] = &[
    "--test suite sim::no_seed_of_this_commit",
    "--test recovery histories::",
    "--test suite cluster::random::",
    "--test suite sim_store::the_full_disk",
    "--test suite sim_forgetting::no_seed",
    "--test suite kill_loop::a_kill_loses",
    "--test suite fuzz_corpus::",
    "--test protocol",
    "--test node",
    "--lib keyspace::",
    "--lib seeded_histories_match_a_naive_map",
    "--test cluster model::no_long_random_history",
    "--test shard search::no_random_order",
];

/// The simulator selects the kind of a run by the highest bits of its seed.
const SEED_LIMIT: u64 = 1 << 48;

/// Starts jobs for `duration`, not counting the build. A failed job does not end the search.
pub(crate) fn run(duration: Duration) -> Result<(), Failure> {
    stdout_of(cargo().args(["test", "--workspace", "--no-run"]))?;
    let begun = Instant::now();
    let started = AtomicUsize::new(0);
    let work = || {
        let mut failures = Vec::new();
        while begun.elapsed() < duration {
            let number = started.fetch_add(1, Ordering::Relaxed);
            let seed = RandomState::new().hash_one(number) % SEED_LIMIT;
            if let Err(failure) = run_job(JOBS[number % JOBS.len()], seed) {
                failures.push(failure);
            }
        }
        failures
    };
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let failures: Vec<Failure> = thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("a worker only starts programs"))
            .collect()
    });
    eprintln!("{} jobs ran on {cores} cores.", started.into_inner());
    for failure in &failures {
        eprintln!("{failure}");
    }
    match failures.len() {
        0 => Ok(()),
        count => Err(Failure::new(format!("{count} jobs failed"))),
    }
}

/// Prints the output only if the job fails. The error has the command that repeats the job.
fn run_job(job: &str, seed: u64) -> Result<(), Failure> {
    let arguments = format!("test --workspace {job} -- --include-ignored --test-threads 1");
    let line = format!("IDEM_SEED={seed} PROPTEST_RNG_SEED={seed} cargo {arguments}");
    eprintln!("{line}");
    let output = cargo()
        .args(arguments.split(' '))
        .env("IDEM_SEED", seed.to_string())
        .env("PROPTEST_RNG_SEED", seed.to_string())
        .output()
        .map_err(Failure::io("starting cargo test"))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        eprintln!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
        return Err(Failure::new(format!("failed: {line}")));
    }
    let has_run = stdout
        .lines()
        .any(|line| line.starts_with("running ") && line != "running 0 tests");
    if !has_run {
        return Err(Failure::new(format!("selects no test: {line}")));
    }
    Ok(())
}
