//! The parts `latency` and `replicated-latency`: operations arrive at a fixed rate, so that a stall counts for every operation that it delays.

use std::time::Duration;

use crate::load::{Generator, Load, Pace};
use crate::markdown::{spread, table};
use crate::operation::WRITE;
use crate::plan::Plan;
use crate::report::{Notes, Report};
use crate::run::{Run, worst_windows};
use crate::statistics::milliseconds;
use crate::systems::{SYNC_DELAY, Setup, Variant};

const INTERVAL: Duration = Duration::from_micros(500);
const CONNECTIONS: usize = 50;
/// A run must contain the work that can stall a server. idemd takes its first snapshot after 256 MiB of log.
const RUN_SECONDS: u32 = 110;
const RETENTION_SECONDS: u32 = 10;

/// The single nodes: as they are, with slow syncs, and with TLS.
pub(crate) fn single_nodes() -> Vec<Setup> {
    let variants = [Variant::Plain, Variant::SlowSyncs, Variant::Tls];
    let setups = variants.map(|variant| Setup::SINGLE.map(|setup| setup.with(variant)));
    setups.concat()
}

pub(crate) fn run(plan: &Plan, report: &mut Report, setups: &[Setup]) {
    report.alternate(
        plan.rounds,
        setups,
        |setup, _, notes| measure(plan, setup, notes),
        |results| render(plan, results),
    );
}

fn measure(plan: &Plan, setup: Setup, notes: &mut Notes) -> Run {
    let deployment = setup.start(plan, plan.retention(RETENTION_SECONDS));
    let load = Load {
        steps: WRITE,
        result_bytes: 1024,
        connections: CONNECTIONS,
        pace: Pace::Open { interval: INTERVAL },
        duration: plan.seconds(RUN_SECONDS),
    };
    let mut generator = Generator::connect(&*deployment, load);
    let run = Run::measure(
        plan,
        &*deployment,
        &mut generator,
        0..,
        plan.windows(RUN_SECONDS, RETENTION_SECONDS),
    );
    notes.rows = run.rows();
    notes.remarks.extend(deployment.check_replicas());
    notes.remarks.extend(run.lack_of_snapshots());
    if setup.variant == Variant::SlowSyncs {
        let fastest_ms = run.total.fastest_ms;
        assert!(
            fastest_ms >= 2.0 * milliseconds(SYNC_DELAY),
            "an operation took only {fastest_ms} ms, so its two syncs were not delayed"
        );
    }
    run
}

fn render(plan: &Plan, results: &[(Setup, Vec<Run>)]) -> String {
    let rows = results.iter().map(|(setup, runs)| {
        [
            setup.to_string(),
            spread(runs, |run| run.total.median_ms),
            spread(runs, |run| run.total.p99_ms),
            spread(runs, |run| run.total.p999_ms),
            spread(runs, |run| run.total.slowest_ms),
            spread(runs, |run| run.total.cpu_us),
        ]
    });
    format!(
        "One operation arrived every {INTERVAL:?} for {:?}, and took a free connection from a pool of {CONNECTIONS}. Its latency \
         counts from its scheduled arrival to the reply to its COMPLETE. The results had 1 KiB. The retention was {:?}, and the \
         first retention does not count. CPU is the primary's time per operation.\n\n\
         With slow syncs, a preloaded library made each `fsync` and `fdatasync` of the server sleep for another {SYNC_DELAY:?}. \
         The probe's syncs were not delayed. With TLS, the connections had logged in before the run.\n\n{}\n\
         The worst window is the one with the slowest operation.\n\n{}",
        plan.seconds(RUN_SECONDS),
        plan.retention(RETENTION_SECONDS),
        table(
            [
                "set-up",
                "median, ms",
                "p99, ms",
                "p99.9, ms",
                "slowest, ms",
                "CPU, µs"
            ],
            rows
        ),
        worst_windows(results, |window| window.slowest_ms),
    )
}
