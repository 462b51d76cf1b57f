//! The tables and the targets of the part `shards`.

use std::collections::BTreeSet;

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::shards::moves::Move;

fn sizes(moves: &[Move]) -> BTreeSet<u64> {
    moves.iter().map(|one| one.records).collect()
}

fn values(moves: &[Move], records: u64, value: fn(&Move) -> f64) -> impl Iterator<Item = f64> {
    moves.iter().filter(move |one| one.records == records).map(value)
}

fn pause_ms(one: &Move) -> f64 {
    one.pause.as_secs_f64() * 1e3
}

fn ratio(one: &Move) -> f64 {
    one.rates[1] / one.rates[0]
}

pub(super) fn render(moves: &[Move]) -> String {
    if moves.is_empty() {
        return String::new();
    }
    let rows = Vec::from_iter(sizes(moves).into_iter().map(|records| {
        let cell = |value, places| digits(median(values(moves, records, value)).unwrap_or(f64::NAN), places);
        [
            records.to_string(),
            cell(|one| one.took.as_secs_f64(), 2),
            cell(pause_ms, 1),
            digits(values(moves, records, pause_ms).fold(0.0, f64::max), 1),
            cell(|one| one.rates[0], 0),
            cell(|one| one.rates[1], 0),
            cell(ratio, 2),
        ]
    }));
    let header = [
        "records",
        "move, s",
        "pause, ms",
        "worst pause",
        "other slots alone, per s",
        "during the move",
        "ratio",
    ];
    "### Shards\n\n".to_owned() + &table(header, &rows)
}

pub(super) fn targets(moves: &[Move]) -> Vec<Target> {
    let mut targets = Vec::new();
    for records in sizes(moves) {
        let [pause, ratio] = [pause_ms, ratio].map(|value| median(values(moves, records, value)));
        targets.extend([
            line(
                format!("pause of a move, {records} records"),
                "at most 100 ms",
                pause.map(|ms| (format!("{ms:.1} ms"), ms <= 100.0)),
            ),
            line(
                format!("rate of the other slots during a move ÷ alone, {records} records"),
                "at least 0.7",
                ratio.map(|ratio| (digits(ratio, 2), ratio >= 0.7)),
            ),
        ]);
    }
    targets
}
