//! The table and the target of the part `arrivals`.

use hdrhistogram::Histogram;

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::cluster::arrivals::Arrivals;
use crate::convert::to_f64;

fn millis(latency: &Histogram<u64>, quantile: f64) -> f64 {
    to_f64(latency.value_at_quantile(quantile)) / 1e6
}

fn row<'a>(label: &str, rounds: impl Iterator<Item = &'a Histogram<u64>> + Clone) -> Option<[String; 5]> {
    let cell =
        |quantile| median(rounds.clone().map(|latency| millis(latency, quantile))).map(|ms| digits(ms, 2));
    Some([
        label.to_owned(),
        cell(0.5)?,
        cell(0.99)?,
        cell(0.999)?,
        cell(1.0)?,
    ])
}

pub(super) fn render(rounds: &[Arrivals]) -> String {
    if rounds.is_empty() {
        return String::new();
    }
    let idemd = row("idemd", rounds.iter().map(|round| &round.idemd));
    let postgres = row("PostgreSQL", rounds.iter().flat_map(|round| &round.postgres));
    let rows = Vec::from_iter(idemd.into_iter().chain(postgres));
    let header = ["three nodes", "p50, ms", "p99", "p99.9", "maximum"];
    format!(
        "### Latency at 1,000 operations per second\n\n{}",
        table(header, &rows)
    )
}

pub(super) fn target(rounds: &[Arrivals]) -> Target {
    let ratio = |round: &Arrivals| Some(millis(&round.idemd, 0.99) / millis(round.postgres.as_ref()?, 0.99));
    let measured = median(rounds.iter().filter_map(ratio)).map(|ratio| (digits(ratio, 2), ratio <= 0.5));
    line(
        "p99 at 1,000 operations per second ÷ PostgreSQL's",
        "at most 0.5",
        measured,
    )
}
