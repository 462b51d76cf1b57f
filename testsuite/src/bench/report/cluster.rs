//! The tables of the part `cluster`.

use super::numbers::{digits, median};
use super::table::table;
use crate::bench::cluster::gaps::{Fault, Gap};
use crate::bench::cluster::rates::{Rate, SHAPES, Setup};
use crate::bench::wire::Phase;

pub(super) fn render(rates: &[Rate], gaps: &[Gap]) -> String {
    if gaps.is_empty() {
        return String::new();
    }
    let gaps = Fault::ALL.map(|fault| {
        let ms = || fault.gaps_ms(gaps);
        [
            fault.label().to_owned(),
            ms().count().to_string(),
            cell(median(ms()), 0),
            cell(ms().max_by(f64::total_cmp), 0),
        ]
    });
    format!(
        "### Cluster\n\n`always`; medians. All nodes share one machine and one disk.\n\n{}{}{}",
        rate_table(rates, Phase::Begin),
        rate_table(rates, Phase::Replay),
        table(
            [
                "longest gap in writes after",
                "repetitions",
                "median, ms",
                "max, ms"
            ],
            &gaps
        )
    )
}

fn rate_table(rates: &[Rate], phase: Phase) -> String {
    let mut rows = Vec::new();
    for shape in SHAPES {
        let rounds = |setup| {
            rates
                .iter()
                .filter(move |rate| (rate.phase, rate.shape, rate.setup) == (phase, shape, setup))
        };
        for setup in Setup::ALL
            .into_iter()
            .filter(|setup| rounds(*setup).next().is_some())
        {
            let ratios = rounds(setup)
                .zip(rounds(Setup::OneNode))
                .map(|(rate, alone)| rate.per_second / alone.per_second);
            rows.push([
                setup.label().to_owned(),
                format!("{} × {}", shape.connections, shape.depth),
                cell(median(rounds(setup).map(|rate| rate.per_second)), 0),
                cell(median(ratios), 2),
                cell(median(rounds(setup).map(|rate| rate.p50_usec)), 0),
                cell(median(rounds(setup).map(|rate| rate.p99_usec)), 0),
            ]);
        }
    }
    table(
        [
            phase.word(),
            "clients × depth",
            "per second",
            "× one node",
            "p50, µs",
            "p99, µs",
        ],
        &rows,
    )
}

fn cell(value: Option<f64>, decimals: usize) -> String {
    digits(value.unwrap_or(f64::NAN), decimals)
}
