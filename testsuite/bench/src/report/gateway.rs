//! The table and the targets of the part `gateway`.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::gateway::{CONNECTIONS, Proxying};

fn ratio(round: &Proxying) -> f64 {
    round.gateway.per_second / round.nginx.per_second
}

fn added_usec(round: &Proxying) -> f64 {
    round.covered_usec - round.nginx_usec - round.store_usec
}

pub(super) fn render(rounds: &[Proxying]) -> String {
    if rounds.is_empty() {
        return String::new();
    }
    let row = |label: &str, decimals, value: fn(&Proxying) -> f64| {
        let values = || rounds.iter().map(value);
        let cell = |value: Option<f64>| digits(value.unwrap_or(f64::NAN), decimals);
        [
            label.to_owned(),
            cell(median(values())),
            cell(values().min_by(f64::total_cmp)),
            cell(values().max_by(f64::total_cmp)),
        ]
    };
    let rows = [
        row("uncovered, nginx: per second", 0, |round| round.nginx.per_second),
        row("uncovered, gateway: per second", 0, |round| {
            round.gateway.per_second
        }),
        row("uncovered, gateway ÷ nginx", 2, ratio),
        row("uncovered, nginx: CPU µs per request", 1, |round| {
            round.nginx.cpu_usec
        }),
        row("uncovered, gateway: CPU µs per request", 1, |round| {
            round.gateway.cpu_usec
        }),
        row("POST through nginx, µs", 0, |round| round.nginx_usec),
        row("BEGIN and COMPLETE alone, µs", 0, |round| round.store_usec),
        row("covered POST through the gateway, µs", 0, |round| {
            round.covered_usec
        }),
        row("added beyond nginx and the store, µs", 0, added_usec),
    ];
    format!(
        "### Gateway\n\nThe rates have {CONNECTIONS} connections. The latencies are medians of one client.\n\n"
    ) + &table(["over the rounds", "median", "min", "max"], &rows)
}

pub(super) fn targets(rounds: &[Proxying]) -> [Target; 2] {
    let rate = median(rounds.iter().map(ratio)).map(|ratio| (format!("{ratio:.2}"), ratio >= 0.7));
    let added = median(rounds.iter().map(added_usec)).map(|usec| (format!("{usec:.0} µs"), usec <= 300.0));
    [
        line("gateway: uncovered rate ÷ nginx", "at least 0.7", rate),
        line(
            "gateway: covered latency beyond nginx and the store",
            "at most 300 µs",
            added,
        ),
    ]
}
