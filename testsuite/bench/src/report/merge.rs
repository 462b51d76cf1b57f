//! The table and the targets of the part `merge`.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::convert::to_f64;
use crate::merge::MergeRound;

fn median_of(rounds: &[MergeRound], of: impl Fn(&MergeRound) -> f64) -> f64 {
    median(rounds.iter().map(of)).unwrap_or(f64::NAN)
}

fn rate_ratio(rounds: &[MergeRound]) -> f64 {
    median_of(rounds, |round| {
        round.large.results_per_second / round.completions_per_second
    })
}

fn memory_ratio(rounds: &[MergeRound]) -> f64 {
    median_of(rounds, |round| {
        to_f64(round.large.peak_bytes) / to_f64(round.small.peak_bytes)
    })
}

/// A median would hide the errors of one round.
fn errors(rounds: &[MergeRound]) -> u64 {
    rounds.iter().map(|round| round.beside.errors).sum()
}

pub(super) fn render(rounds: &[MergeRound]) -> String {
    let Some(first) = rounds.first() else {
        return String::new();
    };
    let row = |name: &str, of: fn(&MergeRound) -> f64, decimals| {
        [name.to_owned(), digits(median_of(rounds, of), decimals)]
    };
    let memory = |results| format!("walctl's peak memory with {results} results, MB");
    let rows = [
        row(
            "merged results per second",
            |round| round.large.results_per_second,
            0,
        ),
        row(
            "completions of 50 clients per second",
            |round| round.completions_per_second,
            0,
        ),
        row(
            "p99 of 1,000 operations a second beside the merge, ms",
            |round| to_f64(round.beside.latency.value_at_quantile(0.99)) / 1e6,
            1,
        ),
        [
            "their errors in all rounds".to_owned(),
            errors(rounds).to_string(),
        ],
        row(
            &memory(first.small.results),
            |round| to_f64(round.small.peak_bytes) / 1e6,
            1,
        ),
        row(
            &memory(first.large.results),
            |round| to_f64(round.large.peak_bytes) / 1e6,
            1,
        ),
        row(
            "the same if all operations were pending at once, MB",
            |round| to_f64(round.all_pending.peak_bytes) / 1e6,
            1,
        ),
    ];
    format!("### Merge\n\n{}", table(["figure", "value"], &rows))
}

pub(super) fn targets(rounds: &[MergeRound]) -> Vec<Target> {
    let (rate, errors, memory) = (rate_ratio(rounds), errors(rounds), memory_ratio(rounds));
    vec![
        line(
            "merged results ÷ completions of 50 clients",
            "at least 1",
            Some((digits(rate, 2), rate >= 1.0)),
        ),
        line(
            "errors beside a merge",
            "none",
            Some((errors.to_string(), errors == 0)),
        ),
        line(
            "memory of a merge: four times the data ÷ once",
            "below 1.5",
            Some((digits(memory, 2), memory < 1.5)),
        ),
    ]
}
