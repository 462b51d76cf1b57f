//! The table and the targets of the part `kept`.

use super::numbers::median;
use super::pair::{Row, rows_of, table_of};
use super::target::{Target, line};
use crate::kept::KeptRound;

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
    format!(
        "### Kept records\n\n{}`idemctl resolve` aborted all kept records in {:.1} s.\n\n",
        table_of(&rows(rounds)),
        resolve_seconds(rounds)
    )
}

pub(super) fn targets(rounds: &[KeptRound]) -> Vec<Target> {
    let mut targets: Vec<_> = rows(rounds).into_iter().map(Row::target).collect();
    let seconds = resolve_seconds(rounds);
    let measured = (format!("{seconds:.1} s"), seconds <= 300.0);
    targets.push(line(
        "idemctl resolve of all kept records",
        "at most 300 s",
        Some(measured),
    ));
    targets
}
