//! The table and the targets of the part `prefixes`.

use super::pair::{Row, rows_of, table_of};
use super::target::Target;
use crate::pair::Comparison;

fn rows(rounds: &[Vec<Comparison>]) -> Vec<Row> {
    rows_of(rounds, "64 prefixes ÷ none", 0.97, Vec::as_slice)
}

pub(super) fn render(rounds: &[Vec<Comparison>]) -> String {
    if rounds.is_empty() {
        return String::new();
    }
    format!("### Key prefixes\n\n{}", table_of(&rows(rounds)))
}

pub(super) fn targets(rounds: &[Vec<Comparison>]) -> Vec<Target> {
    rows(rounds).into_iter().map(Row::target).collect()
}
