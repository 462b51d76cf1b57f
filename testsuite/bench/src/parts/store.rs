//! The part `store`: the memory and disk that many results need, and the replays of old results from a cold disk.

use std::time::Duration;

use idem_harness::rng::Rng;
use idem_harness::wait::wait_up_to;

use crate::load::{Generator, Load, Pace};
use crate::markdown::{spread, table, whole};
use crate::operation::{DAY, Step, WRITE};
use crate::plan::{Plan, Windows};
use crate::report::{Notes, Report};
use crate::run::{Run, Window};
use crate::systems::Setup;
use crate::{disk, usage};

const OPERATIONS: u32 = 1_000_000;
const CONNECTIONS: usize = 50;

struct Outcome {
    memory_bytes: u64,
    /// This window also has the size of the directory.
    replays: Window,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.alternate(
        plan.rounds,
        &Setup::SINGLE,
        |setup, _, notes| measure(plan, setup, notes),
        |results| render(plan, results),
    );
}

fn measure(plan: &Plan, setup: Setup, notes: &mut Notes) -> Outcome {
    let (deployment, count) = (setup.start(plan, DAY), plan.count(OPERATIONS));
    let fill = Load {
        steps: WRITE,
        result_bytes: 1024,
        connections: CONNECTIONS,
        // Pipelining only shortens the wait. No table shows the rate of this load.
        pace: Pace::Closed { depth: 8 },
        duration: DAY,
    };
    let mut generator = Generator::connect(&*deployment, fill);
    let writes = Run::measure(plan, &*deployment, &mut generator, 0..count, Windows::ONE).total;
    // An unfinished snapshot would add its memory and its temporary files, and would slow down the replays.
    wait_up_to(Duration::from_secs(300), "the last snapshot has ended", || {
        !deployment.status().is_snapshot_running
    });
    // PSS counts a page of PostgreSQL's shared buffers only while a process that has used it is alive.
    let memory_bytes = deployment.pids().into_iter().map(usage::proportional_bytes).sum();
    drop(generator);

    deployment.directories().iter().for_each(|dir| disk::evict(dir));
    let replay = Load {
        steps: &[Step::Replay],
        pace: Pace::Closed { depth: 1 },
        ..fill
    };
    let oldest = shuffled(count / 10).into_iter();
    let mut generator = Generator::connect(&*deployment, replay);
    let replays = Run::measure(plan, &*deployment, &mut generator, oldest, Windows::ONE).total;
    for mut row in [writes.row("operations"), replays.row("replays")] {
        row.push(("pss_bytes_before_replays", u64::to_string(&memory_bytes)));
        notes.rows.push(row);
    }
    Outcome {
        memory_bytes,
        replays,
    }
}

/// The numbers below `count`, each once, in a random order.
fn shuffled(count: u64) -> Vec<u64> {
    let (mut numbers, mut rng) = (Vec::from_iter(0..count), Rng::new(1));
    for last in 1..numbers.len() {
        numbers.swap(last, rng.index(last + 1));
    }
    numbers
}

fn render(plan: &Plan, results: &[(Setup, Vec<Outcome>)]) -> String {
    let rows = results.iter().map(|(setup, outcomes)| {
        [
            setup.to_string(),
            spread(outcomes, |outcome| outcome.memory_bytes as f64 / 1e6),
            spread(outcomes, |outcome| outcome.replays.disk_bytes as f64 / 1e6),
            spread(outcomes, |outcome| outcome.replays.rate()),
            spread(outcomes, |outcome| outcome.replays.p99_ms),
            spread(outcomes, |outcome| outcome.replays.cpu_us),
        ]
    });
    format!(
        "Each system stored {} results of 1 KiB with a retention of a day. Memory is the proportional set size (PSS) of its \
         processes afterwards, so a shared page counts once, and the page cache does not count. Disk is its whole directory, \
         with the log.\n\n\
         The benchmark then evicted that directory from the page cache. {CONNECTIONS} connections replayed the oldest tenth of \
         the results in random order, each once. The servers kept their own caches, and a replay can find a page that an \
         earlier one has read. PostgreSQL's replay is only a SELECT.\n\n{}",
        whole(plan.count(OPERATIONS) as f64),
        table(
            [
                "set-up",
                "memory, MB",
                "disk, MB",
                "replays per second",
                "p99, ms",
                "CPU per replay, µs"
            ],
            rows
        ),
    )
}
