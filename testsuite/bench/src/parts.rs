//! Runs the selected parts.

use crate::server::{System, Testbed};
use crate::{
    Failure, Options, Results, abandoned, capacity, cluster, gateway, latency, libraries, merge, million,
    pin, rates, replication, shards, shared,
};

/// Runs the benchmark. Calls `after_round` with the results so far, so that an interrupted run still has a report.
pub(crate) fn run(
    testbed: &Testbed,
    options: &Options,
    after_round: impl Fn(&Results) -> Result<(), Failure>,
) -> Result<Results, Failure> {
    let mut results = Results::default();
    if options.only.names("outages") {
        results.write_gaps = cluster::gaps::measure(testbed, options);
    }
    if options.only.names("slow") {
        results.slow_costs = cluster::slow::measure(testbed);
    }
    if options.only.names("clients") {
        results.caller_gaps = cluster::callers::measure(testbed, options);
    }
    let has_gateway = options.only.part("gateway") && gateway::has_nginx();
    if options.only.part("gateway") && !has_gateway {
        eprintln!("skipping the part gateway: nginx is missing; on Debian and Ubuntu: apt-get install nginx");
    }
    if let Some(cores) = testbed.cores {
        pin::pin_to(cores.generator)?;
    }
    if options.only.names("abandoned") {
        results.searches = abandoned::measure(testbed, options)?;
    }
    if options.only.names("libraries") {
        results.libraries = libraries::measure(testbed, options)?;
    }
    for round in 0..options.rounds {
        if options.only.part("rates") {
            rates::round(testbed, options, round, &mut results.runs)?;
        }
        if options.only.part("latency") {
            results.latencies.push(latency::round(testbed, options, round)?);
        }
        if options.only.part("insert") || options.only.part("snapshot") {
            for system in System::order_in_round(round) {
                let (insert, snapshot) = million::round(testbed, options, round, system)?;
                results.inserts.extend(insert);
                results.snapshots.extend(snapshot);
            }
        }
        if options.only.part("replication") {
            results
                .replications
                .push(replication::round(testbed, options, round)?);
        }
        if options.only.part("cluster") {
            results
                .cluster_rates
                .extend(cluster::rates::round(testbed, options, round)?);
        }
        if options.only.part("shards") {
            results
                .moves
                .extend(shards::moves::round(testbed, options, round)?);
        }
        if has_gateway {
            results.proxyings.push(gateway::round(testbed, options, round)?);
        }
        if options.only.names("capacity") {
            results.capacities.push(capacity::round(testbed, options, round)?);
        }
        if options.only.names("shared") {
            results.shared.push(shared::round(testbed, options, round)?);
        }
        if options.only.names("replicated") {
            results
                .costs
                .extend(cluster::replicated::round(testbed, options, round)?);
        }
        if options.only.names("arrivals") {
            results
                .arrivals
                .push(cluster::arrivals::round(testbed, options, round)?);
        }
        if options.only.names("merge") {
            results.merges.push(merge::round(testbed, options, round)?);
        }
        after_round(&results)?;
    }
    Ok(results)
}
