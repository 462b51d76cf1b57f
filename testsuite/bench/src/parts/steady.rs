//! The parts `single` and `replicated`: full load in a steady state, in which results expire as fast as they arrive.

use idem_harness::wait::wait_until;

use crate::load::{Generator, Load, Pace};
use crate::markdown::{spread, table, whole};
use crate::operation::{Operation, WRITE};
use crate::plan::{FULL_SECONDS, Plan};
use crate::report::{Notes, Report};
use crate::run::{Run, Window, worst_windows};
use crate::statistics::median;
use crate::systems::{Deployment, Setup, System};

const CONNECTIONS: usize = 50;
const RETENTION_SECONDS: u32 = 20;
/// idemd removes its first result file about two retentions after the start.
const WARM_UP_SECONDS: u32 = 2 * RETENTION_SECONDS;

/// A system keeps up with the expiry while it has at most this many records for each one that is due to live.
const RECORDS_EXCESS_MAX: f64 = 1.25;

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
        pace: Pace::Closed { depth: 1 },
        duration: plan.seconds(FULL_SECONDS),
    };
    let mut generator = Generator::connect(&*deployment, load);
    let run = Run::measure(
        plan,
        &*deployment,
        &mut generator,
        0..,
        plan.windows(FULL_SECONDS, WARM_UP_SECONDS),
    );
    notes.rows = run.rows();
    notes.remarks.extend(deployment.check_replicas());
    notes.remarks.extend(run.lack_of_snapshots());
    check_expiry(plan, &*deployment);
    // idemd counts an expired result until its whole file has expired, so its count does not show a backlog.
    if !matches!(setup.system, System::Idemd) {
        notes.remarks.extend(deletion_backlog(plan, &run));
    }
    run
}

/// Asserts that the first record has expired. In a quick run no record expires, which checks the lookup itself.
fn check_expiry(plan: &Plan, deployment: &dyn Deployment) {
    // The first connection belongs to the first shard, and begins the first operation.
    let mut operations = (0..).map(|number| Operation::new(number, 0));
    let first = operations.find(|operation| deployment.shard_of(operation) == 0);
    let first = first.expect("every shard has keys");
    if plan.is_quick {
        assert!(deployment.has(&first), "a record has expired before its deadline");
        return;
    }
    wait_until("the first record has expired", || !deployment.has(&first));
}

/// A system that postpones the deletion of its records looks faster than it is, so the report must say it.
fn deletion_backlog(plan: &Plan, run: &Run) -> Option<String> {
    let due = run.total.rate() * plan.retention(RETENTION_SECONDS).as_secs_f64();
    let records = typical(run, |window| window.records as f64);
    (records > due * RECORDS_EXCESS_MAX).then(|| {
        format!(
            "**The deletion did not keep up.** The primary had {} records, although only {} arrived per retention.",
            whole(records),
            whole(due)
        )
    })
}

/// The median of a figure over the windows after the warm-up.
fn typical(run: &Run, figure: impl Fn(&Window) -> f64) -> f64 {
    let counted = run.windows.iter().filter(|window| !window.is_warm_up);
    median(&Vec::from_iter(counted.map(figure)))
}

fn render(plan: &Plan, results: &[(Setup, Vec<Run>)]) -> String {
    let rates = results.iter().map(|(setup, runs)| {
        [
            setup.to_string(),
            spread(runs, |run| run.total.rate()),
            spread(runs, |run| run.total.p99_ms),
            spread(runs, |run| run.total.slowest_ms),
            spread(runs, |run| run.total.cpu_us),
        ]
    });
    let sizes = results.iter().map(|(setup, runs)| {
        [
            setup.to_string(),
            spread(runs, |run| typical(run, |window| window.records as f64)),
            spread(runs, |run| {
                typical(run, |window| window.resident_bytes as f64 / 1e6)
            }),
            spread(runs, |run| typical(run, |window| window.disk_bytes as f64 / 1e6)),
        ]
    });
    format!(
        "An operation is a BEGIN and its COMPLETE, with a random key and 1 KiB of random bytes as its result. \
         {CONNECTIONS} connections to each primary ran operations for {:?} in a closed loop. The retention was {:?}, and the \
         first two retentions do not count. All nodes and the generator shared the machine's cores and its disk. \
         CPU is the primary's time per operation. With shards, each figure covers all primaries.\n\n{}\n{}\n\
         Records, memory and disk are medians over the windows. idemd counts an expired record until its whole \
         result file has expired. \
         The worst window is the one with the lowest rate.\n\n{}",
        plan.seconds(FULL_SECONDS),
        plan.retention(RETENTION_SECONDS),
        table(
            ["set-up", "per second", "p99, ms", "slowest, ms", "CPU, µs"],
            rates
        ),
        table(["on the primary", "records", "memory, MB", "disk, MB"], sizes),
        worst_windows(results, |window| -window.rate()),
    )
}
