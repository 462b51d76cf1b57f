//! The part `failover`: the longest time without an acknowledged write when a cluster loses a node.

use idem_harness::cluster::outage::{DiskFault, Outage, Stage};

use crate::markdown::{spread, table};
use crate::plan::Plan;
use crate::report::{Notes, Report};
use crate::statistics::milliseconds;

const OUTAGES: [(Outage, &str); 11] = [
    (Outage::KilledPrimary, "the primary's process is killed (SIGKILL)"),
    (Outage::PausedPrimary, "the primary falls silent (SIGSTOP)"),
    (Outage::IsolatedPrimary, "the network cuts off the primary"),
    (Outage::Disk(DiskFault::Full), "the primary's disk is full"),
    (Outage::Disk(DiskFault::Frozen), "the primary's disk hangs"),
    (Outage::Disk(DiskFault::Failing), "the primary's disk fails (EIO)"),
    (Outage::StoppedPrimary, "the primary shuts down (SIGTERM)"),
    (Outage::Switchover, "a planned switchover (FAILOVER)"),
    (Outage::KilledReplica, "a replica's process is killed"),
    (Outage::PausedReplica, "a replica falls silent"),
    (Outage::StoppedReplica, "a replica shuts down"),
];

#[derive(Clone, Copy)]
struct Event {
    outage: Outage,
    label: &'static str,
}

impl std::fmt::Display for Event {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.label)
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let events = OUTAGES.map(|(outage, label)| Event { outage, label });
    report.alternate(
        plan.short_rounds,
        &events,
        |event, round, notes| measure(plan, event.outage, round, notes),
        render,
    );
}

/// The pause in milliseconds, or `None` if this machine cannot cause the outage.
fn measure(plan: &Plan, outage: Outage, round: usize, notes: &mut Notes) -> Option<f64> {
    let stage = Stage {
        options: match outage {
            // The faulty disk is smaller than a default segment.
            Outage::Disk(_) => plan.small_idemd.clone(),
            _ => plan.idemd.clone(),
        },
        dir: Some(plan.root.clone()),
        flood: 0,
        compares_directories: false,
    };
    let pause = stage.run(outage, round - 1);
    let pause_ms = milliseconds(pause.inspect_err(|reason| eprintln!("{reason}")).ok()?);
    notes.rows.push(vec![("pause_ms", format!("{pause_ms:.1}"))]);
    Some(pause_ms)
}

fn render(results: &[(Event, Vec<Option<f64>>)]) -> String {
    let rows = results.iter().map(|(event, trials)| {
        let pauses_ms = Vec::from_iter(trials.iter().flatten().copied());
        let pause = if trials.contains(&None) {
            "needs root".to_owned()
        } else {
            spread(&pauses_ms, |pause_ms| *pause_ms)
        };
        [event.to_string(), pause, pauses_ms.len().to_string()]
    });
    format!(
        "Each trial starts a new cluster of three with a light load, and checks every reply at the end. The pause is the \
         longest time without an acknowledged write. Each node has its own clients, so the pause does not include a \
         search for the new primary. The clients rest for 15 ms between operations and for 40 ms after an error, which \
         limits the resolution. The kernel closes the sockets of a killed process at once, whereas a lost machine falls \
         silent. The trials with a faulty disk use small files.\n\n{}",
        table(["event", "pause, ms", "trials"], rows)
    )
}
