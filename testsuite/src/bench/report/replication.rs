//! The tables of the part `replication`.

use super::numbers::{digits, median};
use super::table::table;
use crate::bench::replication::{FullCopy, PrimaryCost, Replication};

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
    let cost = |label: &str, of: fn(&Replication) -> PrimaryCost| {
        [
            label.to_owned(),
            cell(0, &|round| of(round).rate),
            cell(0, &|round| of(round).p99_usec),
            cell(1, &|round| of(round).memory_bytes / 1e6),
            cell(1, &|round| of(round).logged_bytes / 1e6),
        ]
    };
    let costs = [
        cost("no replica", |round| round.alone),
        cost("a stopped replica", |round| round.stopped),
        cost("a throttled replica", |round| round.throttled),
    ];
    format!(
        "### Replication\n\n`always`, 50 connections, depth 1; medians. A full copy has {} pending records.\n\n{}{}{}",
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
