//! Renders the results as Markdown.

mod abandoned;
mod arrivals;
mod capacity;
mod cluster;
mod gateway;
mod libraries;
mod merge;
mod numbers;
mod parts;
pub(crate) mod phases;
mod replicated;
mod replication;
mod shards;
mod shared;
mod table;
mod target;
pub(crate) mod targets;

use super::results::Results;

/// The full report: machine, measurements and targets.
pub(crate) fn render(machine: &[(&'static str, String)], results: &Results) -> String {
    let targets = targets::render(&targets::all(results));
    let report = measurements(machine, results) + "### Targets\n\n" + &targets;
    report.trim_end().to_owned() + "\n"
}

/// The report for `--quick`. It omits the targets, because the run is too short to compare with them.
pub(crate) fn render_quick(machine: &[(&'static str, String)], results: &Results) -> String {
    let report = QUICK_NOTICE.to_owned() + &measurements(machine, results);
    report.trim_end().to_owned() + "\n"
}

const QUICK_NOTICE: &str = "\
**Quick run: every part of the benchmark works.** The run was too short for meaningful numbers, so they are not
compared with the targets.

";

/// The machine description and all measurements.
fn measurements(machine: &[(&'static str, String)], results: &Results) -> String {
    let machine = machine.iter().map(|(what, text)| format!("* {what}: {text}\n"));
    [
        machine.collect::<String>() + "\n",
        phases::render(&results.runs),
        parts::latencies(&results.latencies),
        parts::inserts(&results.inserts),
        parts::snapshots(&results.snapshots),
        replication::render(&results.replications),
        cluster::render(&results.cluster_rates, &results.write_gaps),
        cluster::callers(&results.caller_gaps),
        libraries::render(&results.libraries),
        gateway::render(&results.proxyings),
        capacity::render(&results.capacities),
        replicated::render(&results.costs),
        arrivals::render(&results.arrivals),
        merge::render(&results.merges),
        abandoned::render(&results.searches),
        shared::render(&results.shared),
        shards::render(&results.moves),
    ]
    .concat()
}
