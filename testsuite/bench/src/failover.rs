//! The part `failover`: the longest time without an acknowledged write when a cluster loses a node.

use idem_harness::cluster::outage::{Outage, Stage};

use crate::markdown::{table, whole};
use crate::plan::Plan;
use crate::report::Report;
use crate::statistics::{median, milliseconds, percentile};

const OUTAGES: [(Outage, &str); 7] = [
    (Outage::KilledPrimary, "the primary crashes (SIGKILL)"),
    (Outage::PausedPrimary, "the primary falls silent (SIGSTOP)"),
    (Outage::StoppedPrimary, "the primary shuts down (SIGTERM)"),
    (Outage::Switchover, "a planned switchover (FAILOVER)"),
    (Outage::KilledReplica, "a replica crashes"),
    (Outage::PausedReplica, "a replica falls silent"),
    (Outage::StoppedReplica, "a replica shuts down"),
];

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let stage = Stage {
        options: plan.idemd.clone(),
        dir: Some(plan.root.clone()),
        flood: 0,
        compares_directories: false,
    };
    let mut rows = Vec::new();
    for (outage, label) in OUTAGES {
        let mut pauses_ms = Vec::new();
        for turn in 0..plan.rounds {
            let trial = || stage.run(outage, turn).expect("a signal needs no privilege");
            if let Some(pause) = report.attempt(&format!("failover, {label}"), trial) {
                eprintln!("{label}: no write for {pause:.2?}");
                pauses_ms.push(milliseconds(pause));
            }
        }
        if !pauses_ms.is_empty() {
            rows.push([
                label.to_owned(),
                whole(median(&pauses_ms)),
                whole(percentile(&pauses_ms, 100)),
                pauses_ms.len().to_string(),
            ]);
            report.set_section("Failover", render(&rows));
        }
    }
}

fn render(rows: &[[String; 4]]) -> String {
    format!(
        "Each trial starts a new cluster of three with a light load, and checks every reply at the end. The pause is the \
         longest time without an acknowledged write. Each node has its own clients, so the pause does not include a \
         search for the new primary. The clients rest for 15 ms between operations and for 40 ms after an error, which \
         limits the resolution.\n\n{}",
        table(
            ["event", "median pause, ms", "worst, ms", "trials"],
            rows.to_vec()
        )
    )
}
