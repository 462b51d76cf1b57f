//! The part `sustained`: full load on one set-up after another, and then replays of its oldest results.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use idem_harness::rng::Rng;

use crate::load::{Generator, Measurement, REPLAY, WRITE};
use crate::markdown::{megabytes, table, whole};
use crate::plan::Plan;
use crate::plot::{self, Line};
use crate::report::Report;
use crate::statistics::{median, percentile, window_rates, worst_rate};
use crate::systems::{Deployment, Setup};
use crate::{disk, memory};

const CONNECTIONS: usize = 50;

/// The load stops before a full disk fails it. A server's background work may need more room at any moment.
const FREE_DISK_BYTES_MIN: u64 = 2 << 30;

/// The results of one set-up.
struct Outcome {
    setup: Setup,
    two_syncs_ms: f64,
    /// Operations per second in each window.
    rates: Vec<f64>,
    worst_rate: f64,
    duration: Duration,
    /// The primary has waited for its replicas throughout.
    is_synchronous: bool,
    p99_ms: f64,
    slowest_ms: f64,
    stored: u64,
    memory_bytes: u64,
    disk_bytes: u64,
    replays: u64,
    replays_per_second: f64,
    /// Sentences for the report.
    remarks: Vec<String>,
}

/// The load on one set-up, and what the main thread saw meanwhile.
struct Fill {
    measurement: Measurement,
    memory_bytes: u64,
    reason_to_stop: Option<String>,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let mut outcomes = Vec::new();
    for setup in Setup::ALL {
        let name = format!("sustained, {}", setup.label);
        if let Some(outcome) = report.attempt(&name, || measure(plan, setup)) {
            outcomes.push(outcome);
            report.set_section("Sustained load", render(plan, &outcomes));
            report.save_plot(&draw(plan, &outcomes));
        }
    }
}

fn measure(plan: &Plan, setup: Setup) -> Outcome {
    disk::flush(&plan.root);
    let two_syncs_ms = median(&disk::time_two_syncs(&plan.root, plan.turn));
    eprintln!("{}: two bare syncs take {two_syncs_ms:.2} ms", setup.label);
    let deployment = setup.start(plan);
    let generator = Generator::connect(&*deployment, CONNECTIONS);
    disk::flush(&plan.root);

    let Fill {
        measurement,
        memory_bytes,
        reason_to_stop,
    } = fill(plan, &*deployment, &generator);
    let disk_bytes = disk::used_bytes(deployment.directory());
    let duration = measurement.elapsed().min(plan.sustained);
    let rates = window_rates(measurement.ends.iter().copied(), plan.window, duration);
    assert!(
        !rates.is_empty(),
        "the load stopped in its first window, because {}",
        reason_to_stop.unwrap_or_default()
    );

    let oldest = shuffled(measurement.count().div_ceil(10));
    disk::evict(deployment.directory());
    let replays = generator.run(REPLAY, oldest.into_iter(), plan.window);

    let early_stop = reason_to_stop.map(|reason| {
        format!(
            "**The load stopped after {} seconds,** because {reason}.",
            duration.as_secs()
        )
    });
    let lost_replica = deployment.check_replicas();
    let is_synchronous = lost_replica.is_none();
    let remarks = [early_stop, lost_replica, Some(deployment.describe())];
    Outcome {
        setup,
        two_syncs_ms,
        rates,
        worst_rate: worst_rate(&measurement.ends, plan.window, duration),
        duration,
        is_synchronous,
        p99_ms: percentile(&measurement.latencies_ms, 99),
        slowest_ms: percentile(&measurement.latencies_ms, 100),
        stored: measurement.count(),
        memory_bytes,
        disk_bytes,
        replays: replays.count(),
        replays_per_second: replays.count() as f64 / replays.elapsed().as_secs_f64(),
        remarks: remarks.into_iter().flatten().collect(),
    }
}

/// The generator gets its own thread, so that a slow look at the servers does not pause the load.
fn fill(plan: &Plan, deployment: &dyn Deployment, generator: &Generator<'_>) -> Fill {
    let (begun, is_stopped) = (AtomicU64::new(0), AtomicBool::new(false));
    let numbers = std::iter::from_fn(|| (!is_stopped.load(Relaxed)).then(|| begun.fetch_add(1, Relaxed)));
    let (running, finished) = channel::<()>();
    std::thread::scope(|scope| {
        let load = scope.spawn(move || {
            // The channel closes when this thread ends, also by a panic.
            let _running = running;
            generator.run(WRITE, numbers, plan.sustained)
        });
        let (start, mut next_sample) = (Instant::now(), plan.window);
        let (mut memory_bytes, mut reason_to_stop) = (0, None);
        let interval = plan.window.min(Duration::from_secs(1));
        while finished.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            let is_disk_full = disk::free_bytes(&plan.root) < FREE_DISK_BYTES_MIN;
            reason_to_stop = reason_to_stop
                .or(deployment.watch())
                .or(is_disk_full.then(|| "the disk was nearly full".to_owned()));
            is_stopped.store(reason_to_stop.is_some(), Relaxed);
            // The kernel walks all pages of a process for this number, so the samples are rare.
            if start.elapsed() >= next_sample {
                next_sample += plan.window;
                memory_bytes = memory_bytes.max(memory::of_server(deployment.pid()));
                eprintln!(
                    "  {} s: {} operations, {} MB of memory",
                    start.elapsed().as_secs(),
                    whole(begun.load(Relaxed) as f64),
                    megabytes(memory_bytes)
                );
            }
        }
        Fill {
            measurement: load.join().unwrap_or_else(|panic| resume_unwind(panic)),
            memory_bytes: memory_bytes.max(memory::of_server(deployment.pid())),
            reason_to_stop,
        }
    })
}

/// The numbers below `count`, each once, in a random order.
fn shuffled(count: u64) -> Vec<u64> {
    let (mut numbers, mut rng) = (Vec::from_iter(0..count), Rng::new(1));
    for last in 1..numbers.len() {
        numbers.swap(last, rng.index(last + 1));
    }
    numbers
}

fn render(plan: &Plan, outcomes: &[Outcome]) -> String {
    let (seconds, window) = (plan.sustained.as_secs_f64(), plan.window.as_secs_f64());
    let rates = table(
        [
            "set-up",
            "seconds",
            "median, per second",
            &format!("worst {window} seconds"),
            "p99, ms",
            "slowest, ms",
            "two bare syncs, ms",
        ],
        outcomes.iter().map(|outcome| {
            let caveat = if outcome.is_synchronous {
                ""
            } else {
                ", **at times without one replica**"
            };
            [
                format!("{}{caveat}", outcome.setup.label),
                whole(outcome.duration.as_secs_f64()),
                whole(median(&outcome.rates)),
                whole(outcome.worst_rate),
                format!("{:.1}", outcome.p99_ms),
                whole(outcome.slowest_ms),
                format!("{:.2}", outcome.two_syncs_ms),
            ]
        }),
    );
    let sizes = table(
        [
            "set-up",
            "operations stored",
            "memory, MB",
            "disk, MB",
            "oldest results replayed",
            "replays per second",
        ],
        outcomes.iter().map(|outcome| {
            [
                outcome.setup.label.to_owned(),
                whole(outcome.stored as f64),
                megabytes(outcome.memory_bytes),
                megabytes(outcome.disk_bytes),
                whole(outcome.replays as f64),
                whole(outcome.replays_per_second),
            ]
        }),
    );
    let remarks = outcomes
        .iter()
        .map(|outcome| format!("* {}: {}\n", outcome.setup.label, outcome.remarks.join(" ")));
    let remarks = String::from_iter(remarks);
    format!(
        "An operation is a BEGIN and its COMPLETE, with a random key and 1 KiB of random bytes as its result. \
         {CONNECTIONS} connections ran operations for {seconds} seconds on each set-up, and each waited for its replies. \
         All nodes and the load generator shared the machine's cores and its disk.\n\n\
         idemd gets `HOLD 60000 KEEP RETRYABLE`, as from our libraries. Redis's scripts and PostgreSQL's table do less: \
         they store no hold, and keep the deadline of the BEGIN. PostgreSQL's replay is only a SELECT. \
         A cluster of idemd waits for both replicas, and PostgreSQL for one of its two standbys.\n\n\
         {rates}\n\
         The median is that of consecutive windows of {window} seconds, and the worst window may begin at any time. \
         The latencies are those of whole operations, \
         over the whole run. The bare syncs were timed just before each set-up, and show how the machine's speed drifted.\n\n\
         {sizes}\n\
         Memory is the proportional set size (PSS) of the primary's processes, so a shared page counts once, and the page \
         cache does not count. It is the highest of one sample per window. Disk is the primary's directory at the end of the \
         load, with its log. The benchmark then evicted that directory from the page cache, and replayed the oldest tenth of the \
         results in random order, each at most once, for at most {window} seconds. It compared every byte. \
         The servers kept their own caches, and a replay can find a page that an earlier one has read.\n\n\
         {remarks}"
    )
}

fn draw(plan: &Plan, outcomes: &[Outcome]) -> String {
    let lines = outcomes.iter().map(|outcome| Line {
        setup: outcome.setup,
        rates: &outcome.rates,
    });
    plot::draw(&Vec::from_iter(lines), plan.window, plan.sustained)
}
