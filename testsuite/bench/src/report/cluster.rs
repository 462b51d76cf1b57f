//! The tables of the parts `cluster`, `outages` and `clients`.

use idem_harness::cluster::Failover;
use idem_harness::cluster::outage::Outage;

use super::numbers::{digits, median};
use super::table::table;
use crate::cluster::callers::{CallerGap, PROGRAMS};
use crate::cluster::gaps::{Gap, milliseconds};
use crate::cluster::rates::{Rate, SHAPES, Setup, ratios};
use crate::wire::Phase;

pub(super) fn render(rates: &[Rate], gaps: &[Gap]) -> String {
    let mut text = String::new();
    if !rates.is_empty() {
        text += "### Cluster\n\nMedians. All nodes share one machine and one disk.\n\n";
        text += &(rate_table(rates, Phase::Begin) + &rate_table(rates, Phase::Replay));
    }
    if !gaps.is_empty() {
        let rows = Outage::ALL.map(|(outage, label, _)| {
            let ms = || milliseconds(gaps, outage);
            [
                label.to_owned(),
                ms().count().to_string(),
                cell(median(ms()), 0),
                cell(ms().max_by(f64::total_cmp), 0),
            ]
        });
        text += "### Outages\n\nEach repetition uses a new cluster with writers on every node, and checks every reply.\n\n";
        text += &table(
            [
                "longest gap in writes after",
                "repetitions",
                "median, ms",
                "max, ms",
            ],
            &rows,
        );
    }
    text
}

pub(super) fn callers(gaps: &[CallerGap]) -> String {
    if gaps.is_empty() {
        return String::new();
    }
    let rows = PROGRAMS.map(|(label, program)| {
        let [kill, pause, command] = Failover::ALL.map(|failover| {
            let seconds = || {
                gaps.iter()
                    .filter(|gap| (gap.program, gap.failover) == (program, failover))
                    .map(|gap| gap.seconds)
            };
            format!(
                "{} ({})",
                cell(median(seconds()), 2),
                cell(seconds().max_by(f64::total_cmp), 2)
            )
        });
        [label.to_owned(), kill, pause, command]
    });
    "### Clients\n\nThe longest time without a result, in seconds: the median, and the maximum in brackets.\n\n".to_owned()
        + &table(["client", "`kill -9`", "paused", "`FAILOVER`"], &rows)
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
            rows.push([
                setup.label().to_owned(),
                format!("{} × {}", shape.connections, shape.depth),
                cell(median(rounds(setup).map(|rate| rate.per_second)), 0),
                cell(median(ratios(rates, phase, shape, setup)), 2),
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
