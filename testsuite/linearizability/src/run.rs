//! One run: rounds of faults under load, the counts, and the verdict.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use idem_harness::process::Strace;

use crate::checker::{Checker, Verdict};
use crate::deployment::{DATA_FOLDER, Deployment};
use crate::faults::{Faults, Kind, log};
use crate::history::Outcomes;
use crate::workload::Workload;

/// A cluster that refuses everything is linearizable too. So each round must be followed by this many answers.
const ANSWERS_PER_ROUND: u64 = 200;
/// A run must also see each of these outcomes [`OUTCOME_COUNT_MIN`] times.
const REQUIRED_OUTCOMES: [&str; 9] = [
    "BEGIN acquired",
    "BEGIN pending",
    "BEGIN completed",
    "BEGIN conflict",
    "BEGIN abandoned",
    "COMPLETE 1",
    "COMPLETE 0",
    "ABORT 1",
    "ABORT 0",
];
const OUTCOME_COUNT_MIN: u64 = 20;
/// A short run continues for at most this many rounds, until it has seen everything.
const EXTRA_ROUNDS_MAX: u64 = 20;

/// Injects faults for at least `duration`, and checks the history. All files go into the empty directory `out`.
///
/// # Errors
/// If the history is not proven linearizable, or if the run has seen too little.
///
/// # Panics
/// If a node exits by itself, or if the shards do not recover from a round.
pub fn run(duration: Duration, seed: u64, out: &Path) -> Result<(), String> {
    if !Strace::available() {
        return Err("slow disks need strace; install it, and permit it to trace".to_owned());
    }
    let checker = Checker::build(out);
    let missing = record(duration, seed, out)?;
    match checker.check() {
        Verdict::Illegal => Err("the history is not linearizable".to_owned()),
        Verdict::Undecided => Err("the checker has reached no verdict".to_owned()),
        Verdict::Linearizable if !missing.is_empty() => Err(format!(
            "the run has seen too few of these: {}",
            missing.join(", ")
        )),
        Verdict::Linearizable => fs::remove_dir_all(out.join(DATA_FOLDER))
            .map_err(|error| format!("cannot remove the data directories: {error}")),
    }
}

/// Writes the history, and prints the counts. Returns the names of the events that were too rare, or a violation of the model.
fn record(duration: Duration, seed: u64, out: &Path) -> Result<Vec<&'static str>, String> {
    let mut deployment = Deployment::start(out);
    let first_epochs = deployment.epochs();
    let mut faults = Faults::new(seed);
    log("the history begins");
    let mut workload = Workload::start(deployment.addresses(), seed, out);
    workload.wait_for_answers(ANSWERS_PER_ROUND);
    let start = Instant::now();
    let mut extra_rounds = 0;
    let missing = loop {
        faults.run_round(&mut deployment);
        workload.read_new_keys();
        workload.wait_for_answers(ANSWERS_PER_ROUND);
        deployment.assert_all_nodes_run();
        if start.elapsed() < duration {
            continue;
        }
        let missing = missing_events(&faults, deployment.epochs() - first_epochs, &workload.outcomes());
        if missing.is_empty() || extra_rounds == EXTRA_ROUNDS_MAX {
            break missing;
        }
        extra_rounds += 1;
    };
    log("reading every key");
    let violations = workload.finish();
    deployment.assert_all_nodes_run();
    print_counts(&faults, deployment.epochs() - first_epochs, &workload.outcomes());
    violations.into_iter().next().map_or(Ok(missing), Err)
}

fn missing_events(faults: &Faults, failovers: u64, outcomes: &Outcomes) -> Vec<&'static str> {
    let mut missing = Vec::from(REQUIRED_OUTCOMES);
    missing.retain(|name| outcomes.get(*name).is_none_or(|count| *count < OUTCOME_COUNT_MIN));
    missing.extend(
        Kind::ALL
            .into_iter()
            .filter(|kind| faults.count(*kind) == 0)
            .map(Kind::name),
    );
    if failovers == 0 {
        missing.push("failover");
    }
    missing
}

fn print_counts(faults: &Faults, failovers: u64, outcomes: &Outcomes) {
    println!("\nThese faults took effect, and caused {failovers} failovers:");
    for kind in Kind::ALL {
        println!("{:>9}  {}", faults.count(kind), kind.name());
    }
    println!("The clients sent {} commands:", outcomes.values().sum::<u64>());
    for (outcome, count) in outcomes {
        println!("{count:>9}  {outcome}");
    }
}
