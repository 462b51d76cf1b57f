//! The table and the targets of the part `replicated`.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::cluster::replicated::{CONNECTIONS, Cost, Setup};

const HEADING: &str = "### Replicated operations

An operation is BEGIN and COMPLETE. The primary has one core; the load and both replicas share another.
CPU times and context switches are per operation. Each ratio is the median of the rounds' ratios.

";

fn rounds(costs: &[Cost], setup: Setup, connections: usize) -> impl Iterator<Item = &Cost> {
    costs
        .iter()
        .filter(move |cost| (cost.setup, cost.connections) == (setup, connections))
}

/// A figure divided by that of one node of the same system.
fn ratio(costs: &[Cost], setup: Setup, connections: usize, of: fn(&Cost) -> f64) -> Option<f64> {
    let alone = Setup {
        is_replicated: false,
        ..setup
    };
    let pairs = rounds(costs, setup, connections).zip(rounds(costs, alone, connections));
    median(pairs.map(|(cost, alone)| of(cost) / of(alone)))
}

pub(super) fn render(costs: &[Cost]) -> String {
    if costs.is_empty() {
        return String::new();
    }
    let cell = |value: Option<f64>, decimals| digits(value.unwrap_or(f64::NAN), decimals);
    let mut rows = Vec::new();
    for connections in CONNECTIONS {
        for setup in Setup::all() {
            let runs = || rounds(costs, setup, connections);
            if runs().next().is_some() {
                rows.push([
                    setup.label().to_owned(),
                    connections.to_string(),
                    cell(median(runs().map(|cost| cost.per_second)), 0),
                    cell(ratio(costs, setup, connections, |cost| cost.per_second), 2),
                    cell(median(runs().map(|cost| cost.p99_usec)), 0),
                    cell(median(runs().map(|cost| cost.cpu_usec)), 1),
                    cell(ratio(costs, setup, connections, |cost| cost.cpu_usec), 2),
                    cell(median(runs().filter_map(|cost| cost.replica_cpu_usec)), 1),
                    cell(median(runs().filter_map(|cost| cost.switches)), 2),
                ]);
            }
        }
    }
    let header = [
        "set-up",
        "connections",
        "per second",
        "× one node",
        "p99, µs",
        "primary's CPU, µs",
        "× one node",
        "a replica's CPU, µs",
        "primary's switches",
    ];
    HEADING.to_owned() + &table(header, &rows)
}

pub(super) fn targets(costs: &[Cost]) -> [Target; 3] {
    let cluster = Setup {
        is_postgres: false,
        is_replicated: true,
    };
    let rate = |row, connections, bound: f64| {
        let measured = ratio(costs, cluster, connections, |cost| cost.per_second);
        line(
            row,
            format!("at least {bound}"),
            measured.map(|ratio| (digits(ratio, 2), ratio >= bound)),
        )
    };
    [
        line(
            "the primary's CPU time per operation, cluster ÷ one node, 50 connections",
            "at most 1.4",
            ratio(costs, cluster, 50, |cost| cost.cpu_usec).map(|ratio| (digits(ratio, 2), ratio <= 1.4)),
        ),
        rate(
            "operations per second, cluster ÷ one node, 50 connections",
            50,
            0.6,
        ),
        rate("the same with one connection", 1, 0.53),
    ]
}
