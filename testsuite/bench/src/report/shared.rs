//! The table and the target of the part `shared`.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::shared::SharedRound;

fn ratio(round: &SharedRound) -> f64 {
    round.shared / round.separate
}

pub(super) fn render(rounds: &[SharedRound]) -> String {
    if rounds.is_empty() {
        return String::new();
    }
    let median_of = |value: fn(&SharedRound) -> f64| median(rounds.iter().map(value)).unwrap_or(f64::NAN);
    let lowest = rounds.iter().map(ratio).fold(f64::NAN, f64::min);
    let highest = rounds.iter().map(ratio).fold(f64::NAN, f64::max);
    let header = [
        "one connection, per second",
        "50 connections",
        "ratio",
        "range of the ratios",
    ];
    let cells = [
        digits(median_of(|round| round.shared), 0),
        digits(median_of(|round| round.separate), 0),
        digits(median_of(ratio), 2),
        format!("{lowest:.2} to {highest:.2}"),
    ];
    format!(
        "### Old results over a shared connection\n\n{}",
        table(header, &[cells])
    )
}

pub(super) fn target(rounds: &[SharedRound]) -> Target {
    let measured = median(rounds.iter().map(ratio)).map(|ratio| (digits(ratio, 2), ratio >= 0.7));
    line(
        "old results with reads of 1 ms, one connection ÷ 50",
        "at least 0.7",
        measured,
    )
}
