//! The table and the targets of the part `abandoned`.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::abandoned::{Beside, CLIENTS, Search};

/// The median over the rounds, beside the clients `CLIENTS[index]`.
fn median_of(search: &Search, index: usize, value: impl Fn(&Beside) -> f64) -> f64 {
    median(search.rounds.iter().map(|round| value(&round[index]))).unwrap_or(f64::NAN)
}

fn seconds(beside: &Beside) -> f64 {
    beside.scan.as_secs_f64()
}

fn ratio(beside: &Beside) -> f64 {
    beside.p99[1].div_duration_f64(beside.p99[0])
}

pub(super) fn render(searches: &[Search]) -> String {
    if searches.is_empty() {
        return String::new();
    }
    let row = |search: &Search, index: usize| {
        let p99_ms = |at: usize| {
            digits(
                median_of(search, index, |beside| beside.p99[at].as_secs_f64() * 1e3),
                2,
            )
        };
        [
            search.operations.to_string(),
            CLIENTS[index].to_string(),
            digits(median_of(search, index, seconds), 2),
            p99_ms(0),
            p99_ms(1),
            digits(median_of(search, index, ratio), 2),
            digits(100.0 * search.idle_cpu, 1),
        ]
    };
    let rows: Vec<_> = searches
        .iter()
        .flat_map(|search| [0, 1].map(|index| row(search, index)))
        .collect();
    let header = [
        "records",
        "clients",
        "scan, s",
        "p99 alone, ms",
        "p99 beside scans, ms",
        "ratio",
        "idle CPU, %",
    ];
    "### Finding abandoned operations\n\n".to_owned() + &table(header, &rows)
}

pub(super) fn targets(largest: &Search) -> Vec<Target> {
    let reads = largest.result_reads;
    let mut targets = vec![line(
        "reads of result files",
        "0",
        Some((digits(reads, 0), reads == 0.0)),
    )];
    for (index, clients) in CLIENTS.into_iter().enumerate() {
        let (took, ratio) = (
            median_of(largest, index, seconds),
            median_of(largest, index, ratio),
        );
        targets.extend([
            line(
                format!("idemctl pending --abandoned, clients: {clients}"),
                "at most 5 s",
                Some((format!("{took:.2} s"), took <= 5.0)),
            ),
            line(
                format!("p99 beside scans ÷ alone, clients: {clients}"),
                "at most 2",
                Some((digits(ratio, 2), ratio <= 2.0)),
            ),
        ]);
    }
    targets
}
