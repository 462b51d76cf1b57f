//! The tables of the part `rates`.

use std::time::Duration;

use super::numbers::{digits, median};
use super::table::table;
use crate::convert::to_f64;
use crate::load::Shape;
use crate::rates::Run;
use crate::server::System;
use crate::wire::Phase;

/// The runs of one phase in one shape, both servers, all rounds.
#[derive(Clone, Debug)]
pub(crate) struct Cell<'a> {
    /// Connections and pipeline depth.
    pub shape: Shape,
    /// The phase measured.
    pub phase: Phase,
    runs: Vec<&'a Run>,
}

impl Cell<'_> {
    /// Collects the runs into cells, in the order of measurement.
    pub(crate) fn all(runs: &[Run]) -> Vec<Cell<'_>> {
        let mut cells: Vec<Cell<'_>> = Vec::new();
        for run in runs {
            let (shape, phase) = (run.shape, run.phase);
            let same = |cell: &&mut Cell<'_>| (cell.shape, cell.phase) == (shape, phase);
            match cells.iter_mut().find(same) {
                Some(cell) => cell.runs.push(run),
                None => cells.push(Cell {
                    shape,
                    phase,
                    runs: vec![run],
                }),
            }
        }
        cells
    }

    /// The median of `of` over the runs of one server.
    pub(crate) fn median(&self, system: System, of: impl Fn(&Run) -> f64) -> f64 {
        median(self.of(system).map(of)).unwrap_or(f64::NAN)
    }

    /// The median over the rounds of idemd's rate divided by that of Redis.
    pub(crate) fn ratio(&self) -> f64 {
        let ratios = self.of(System::Idemd).filter_map(|idemd| {
            let redis = self.of(System::Redis).find(|redis| redis.round == idemd.round)?;
            Some(idemd.rate / redis.rate)
        });
        median(ratios).unwrap_or(f64::NAN)
    }

    /// User and system CPU time per operation, in microseconds. Sums all rounds, because the kernel counts in units of
    /// 10 ms.
    pub(crate) fn cpu_usec(&self, system: System) -> [f64; 2] {
        let operations: u64 = self.of(system).map(|run| run.operations).sum();
        let user: Duration = self.of(system).map(|run| run.cpu.user).sum();
        let kernel: Duration = self.of(system).map(|run| run.cpu.system).sum();
        [user, kernel].map(|time| time.as_secs_f64() * 1e6 / to_f64(operations))
    }

    fn of(&self, system: System) -> impl Iterator<Item = &Run> {
        self.runs.iter().copied().filter(move |run| run.system == system)
    }

    fn name(&self) -> String {
        format!(
            "{}×{} {}",
            self.shape.connections,
            self.shape.depth,
            self.phase.word()
        )
    }
}

pub(super) fn render(runs: &[Run]) -> String {
    let cells = Cell::all(runs);
    if cells.is_empty() {
        return String::new();
    }
    let background = || runs.iter().map(|run| 100.0 * run.background_share);
    let busiest = runs
        .iter()
        .map(|run| 100.0 * run.generator_share)
        .fold(0.0, f64::max);
    // A saturated generator limits the measured rate.
    let warning = if busiest > 90.0 {
        " **Where the generator was over 90 % busy, the rate is a lower bound.**"
    } else {
        ""
    };
    format!(
        "### Rates\n\nOperations per second. The ratio is the median of the per-round ratios. Other processes used \
         {:.0} % of the CPU (median; at most {:.0} %). The generator used at most {busiest:.0} % of its core.\
         {warning}\n\n{}\
         ### Latencies\n\nMicroseconds at full load, idemd / Redis. Percentiles are medians of the rounds; max covers \
         all rounds.\n\n{}\
         ### CPU and log\n\nServer CPU time in microseconds and log bytes, per operation, idemd / Redis. CPU time is \
         averaged over all rounds.\n\n{}",
        median(background()).unwrap_or(0.0),
        background().fold(0.0, f64::max),
        rates(&cells),
        latencies(&cells),
        costs(&cells)
    )
}

fn rates(cells: &[Cell<'_>]) -> String {
    let rows: Vec<_> = cells
        .iter()
        .map(|cell| {
            let rate = |system| format!("{:.0}", cell.median(system, |run| run.rate));
            let busy = |system| format!("{:.0} %", 100.0 * cell.median(system, |run| run.generator_share));
            [
                cell.name(),
                rate(System::Idemd),
                rate(System::Redis),
                digits(cell.ratio(), 2),
                busy(System::Idemd),
                busy(System::Redis),
            ]
        })
        .collect();
    table(
        [
            "connections×depth, phase",
            "idemd",
            "Redis",
            "ratio",
            "generator busy: idemd",
            "Redis",
        ],
        &rows,
    )
}

fn latencies(cells: &[Cell<'_>]) -> String {
    let rows: Vec<_> = cells
        .iter()
        .map(|cell| {
            let both = |index: usize| {
                let of = |system| cell.median(system, |run| to_f64(run.latency_ns[index]) / 1e3);
                format!("{:.0} / {:.0}", of(System::Idemd), of(System::Redis))
            };
            let longest = |system| cell.of(system).map(|run| run.latency_ns[3]).max().unwrap_or(0) / 1000;
            let max = format!("{} / {}", longest(System::Idemd), longest(System::Redis));
            [cell.name(), both(0), both(1), both(2), max]
        })
        .collect();
    table(["connections×depth, phase", "p50", "p99", "p99.9", "max"], &rows)
}

fn costs(cells: &[Cell<'_>]) -> String {
    let rows: Vec<_> = cells
        .iter()
        .map(|cell| {
            let [user, kernel] = cell.cpu_usec(System::Idemd);
            let [redis_user, redis_kernel] = cell.cpu_usec(System::Redis);
            let bytes = |system| cell.median(system, |run| run.logged_bytes / to_f64(run.operations));
            [
                cell.name(),
                format!("{user:.2} / {redis_user:.2}"),
                format!("{kernel:.2} / {redis_kernel:.2}"),
                digits(user / redis_user, 2),
                format!("{:.1} / {:.1}", bytes(System::Idemd), bytes(System::Redis)),
            ]
        })
        .collect();
    table(
        [
            "connections×depth, phase",
            "user",
            "system",
            "user ratio",
            "logged",
        ],
        &rows,
    )
}
