//! The tables of the part `replication`.

use super::numbers::{digits, median};
use super::table::table;
use crate::replication::{FullCopy, PrimaryCost, Replication};

/// Selects one run of a round. `None` if the run was skipped.
pub(super) type Case = fn(&Replication) -> Option<PrimaryCost>;

/// The runs with a replica that cannot keep up, and their labels.
pub(super) const SLOW_REPLICAS: [(&str, Case); 4] = [
    ("a stopped replica", |round| Some(round.stopped)),
    ("a throttled replica", |round| Some(round.throttled)),
    ("a half-open link", |round| Some(round.half_open)),
    ("a full replica disk", |round| round.full_disk),
];

pub(super) fn render(rounds: &[Replication]) -> String {
    let Some(first) = rounds.first() else {
        return String::new();
    };
    let cell = |decimals, of: &dyn Fn(&Replication) -> f64| {
        digits(median(rounds.iter().map(of)).unwrap_or(f64::NAN), decimals)
    };
    let copy = |label: &str, of: fn(&Replication) -> FullCopy| {
        [
            label.to_owned(),
            cell(2, &|round| of(round).readable),
            cell(2, &|round| of(round).durable),
        ]
    };
    let copies = [
        copy("idemd, from the log", |round| round.from_log),
        copy("idemd, from a snapshot", |round| round.from_snapshot),
        copy("Redis", |round| round.redis),
    ];
    let lag = [
        (
            "BEGINs per second, full load without a replica",
            cell(0, &|round| round.lag.full_rate),
        ),
        (
            "BEGINs per second, while sampling",
            cell(0, &|round| round.lag.rate),
        ),
        ("p50, ms", cell(1, &|round| round.lag.lag_ms[0])),
        ("p99, ms", cell(1, &|round| round.lag.lag_ms[1])),
        ("max, ms", cell(1, &|round| round.lag.lag_ms[2])),
    ]
    .map(|(label, value)| [label.to_owned(), value]);
    let mut costs = vec![cost_row("no replica", rounds, |round| Some(round.alone))];
    costs.extend(SLOW_REPLICAS.map(|(label, case)| cost_row(label, rounds, case)));
    format!(
        "### Replication\n\n50 connections, depth 1; medians. A full copy has {} pending records.\n\n{}{}{}",
        first.records,
        table(["full copy, seconds", "readable", "durable"], &copies),
        table(["lag of the replica", "idemd"], &lag),
        table(
            [
                "primary with",
                "BEGINs per second",
                "p99, µs",
                "memory growth, MB",
                "log, MB"
            ],
            &costs
        )
    )
}

fn cost_row(label: &str, rounds: &[Replication], case: Case) -> [String; 5] {
    let cell = |decimals, of: fn(PrimaryCost) -> f64| {
        let value = median(rounds.iter().filter_map(case).map(of));
        value.map_or("skipped".to_owned(), |value| digits(value, decimals))
    };
    [
        label.to_owned(),
        cell(0, |cost| cost.rate),
        cell(0, |cost| cost.p99_usec),
        cell(1, |cost| cost.memory_bytes / 1e6),
        cell(1, |cost| cost.logged_bytes / 1e6),
    ]
}
