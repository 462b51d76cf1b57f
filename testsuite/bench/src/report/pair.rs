//! The table and the targets for comparisons of two idemd servers.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::pair::Comparison;

/// One phase and shape over all rounds.
pub(super) struct Row {
    name: String,
    /// The lowest acceptable ratio.
    target: f64,
    comparisons: Vec<Comparison>,
}

impl Row {
    fn ratios(&self) -> impl Iterator<Item = f64> {
        self.comparisons.iter().map(|each| each.rates[0] / each.rates[1])
    }

    fn ratio(&self) -> f64 {
        median(self.ratios()).unwrap_or(f64::NAN)
    }

    pub(super) fn target(self) -> Target {
        let measured = (digits(self.ratio(), 2), self.ratio() >= self.target);
        line(self.name, format!("at least {}", self.target), Some(measured))
    }

    fn cells(&self) -> [String; 5] {
        let rate =
            |side: usize| median(self.comparisons.iter().map(|each| each.rates[side])).unwrap_or(f64::NAN);
        let lowest = self.ratios().fold(f64::NAN, f64::min);
        let highest = self.ratios().fold(f64::NAN, f64::max);
        [
            self.name.clone(),
            digits(rate(0), 0),
            digits(rate(1), 0),
            digits(self.ratio(), 2),
            format!("{lowest:.2} to {highest:.2}"),
        ]
    }
}

pub(super) fn rows_of<R>(
    rounds: &[R],
    label: &str,
    target: f64,
    select: fn(&R) -> &[Comparison],
) -> Vec<Row> {
    let row = |(index, Comparison { shape, phase, .. }): (usize, &Comparison)| Row {
        name: format!(
            "{}, {} × {}, {label}",
            phase.word(),
            shape.connections,
            shape.depth
        ),
        target,
        comparisons: rounds.iter().map(|round| select(round)[index]).collect(),
    };
    select(&rounds[0]).iter().enumerate().map(row).collect()
}

pub(super) fn table_of(rows: &[Row]) -> String {
    let cells: Vec<_> = rows.iter().map(Row::cells).collect();
    table(
        ["phase", "per second", "reference", "ratio", "range of the ratios"],
        &cells,
    )
}
