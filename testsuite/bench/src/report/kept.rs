//! The table and the targets of the part `kept`.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::kept::{Comparison, KeptRound};

/// One phase and shape over all rounds.
struct Row {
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

fn rows_of(
    rounds: &[KeptRound],
    label: &str,
    target: f64,
    select: fn(&KeptRound) -> &[Comparison],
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

fn rows(rounds: &[KeptRound]) -> Vec<Row> {
    let label = format!("KEEP: {} kept records ÷ none", rounds[0].records);
    let mut rows = rows_of(rounds, &label, 0.9, |round| &round.beside_records);
    rows.extend(rows_of(
        rounds,
        "plain: this build ÷ the baseline",
        0.97,
        |round| &round.plain,
    ));
    rows
}

fn resolve_seconds(rounds: &[KeptRound]) -> f64 {
    median(rounds.iter().map(|round| round.resolve_time.as_secs_f64())).unwrap_or(f64::NAN)
}

pub(super) fn render(rounds: &[KeptRound]) -> String {
    if rounds.is_empty() {
        return String::new();
    }
    let cells: Vec<_> = rows(rounds).iter().map(Row::cells).collect();
    format!(
        "### Kept records\n\n{}`idemctl resolve` aborted all kept records in {:.1} s.\n\n",
        table(
            ["phase", "per second", "reference", "ratio", "range of the ratios"],
            &cells
        ),
        resolve_seconds(rounds)
    )
}

pub(super) fn targets(rounds: &[KeptRound]) -> Vec<Target> {
    let target = |row: Row| {
        let measured = (digits(row.ratio(), 2), row.ratio() >= row.target);
        line(row.name, format!("at least {}", row.target), Some(measured))
    };
    let mut targets: Vec<_> = rows(rounds).into_iter().map(target).collect();
    let seconds = resolve_seconds(rounds);
    let measured = (format!("{seconds:.1} s"), seconds <= 300.0);
    targets.push(line(
        "idemctl resolve of all kept records",
        "at most 300 s",
        Some(measured),
    ));
    targets
}
