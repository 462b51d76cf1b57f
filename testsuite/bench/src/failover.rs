//! The part `failover`: the longest time without an acknowledged write when a cluster loses a node.

use idem_harness::cluster::outage::{DiskFault, Outage, Stage};

use crate::markdown::{table, whole};
use crate::plan::Plan;
use crate::report::Report;
use crate::statistics::{median, milliseconds, percentile};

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

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let mut rows = Vec::new();
    for (outage, label) in OUTAGES {
        if let Some(row) = report.attempt(&format!("failover, {label}"), || measure(plan, outage, label)) {
            rows.push(row);
            report.set_section("Failover", render(&rows));
        }
    }
}

fn measure(plan: &Plan, outage: Outage, label: &str) -> [String; 4] {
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
    let mut pauses_ms = Vec::new();
    for turn in 0..plan.rounds {
        match stage.run(outage, turn) {
            Ok(pause) => {
                eprintln!("{label}: no write for {pause:.2?}");
                pauses_ms.push(milliseconds(pause));
            }
            Err(reason) => {
                eprintln!("{label}: {reason}");
                return [label, "needs root", "", "0"].map(str::to_owned);
            }
        }
    }
    [
        label.to_owned(),
        whole(median(&pauses_ms)),
        whole(percentile(&pauses_ms, 100)),
        pauses_ms.len().to_string(),
    ]
}

fn render(rows: &[[String; 4]]) -> String {
    format!(
        "Each trial starts a new cluster of three with a light load, and checks every reply at the end. The pause is the \
         longest time without an acknowledged write. Each node has its own clients, so the pause does not include a \
         search for the new primary. The clients rest for 15 ms between operations and for 40 ms after an error, which \
         limits the resolution. The kernel closes the sockets of a killed process at once, whereas a lost machine falls \
         silent. The trials with a faulty disk use small files.\n\n{}",
        table(
            ["event", "median pause, ms", "worst, ms", "trials"],
            rows.to_vec()
        )
    )
}
