//! The tables and the targets of the part `capacity`.

use std::time::Duration;

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::capacity::{Capacity, Fill, Stop};
use crate::convert::to_f64;

/// The targets for memory, the start and the decline of the rate apply from this many operations on.
const LARGE: u64 = 100_000_000;

/// The median over the rounds. It is NaN if no round has a value.
fn over(rounds: &[Capacity], of: impl Fn(&Capacity) -> Option<f64>) -> f64 {
    median(rounds.iter().filter_map(of)).unwrap_or(f64::NAN)
}

fn per_operation(bytes: u64, fill: &Fill) -> f64 {
    to_f64(bytes) / to_f64(fill.operations)
}

fn last(round: &Capacity) -> &Stop {
    round.idemd.stops.last().expect("a fill has stops")
}

/// The `bytes` of a fill per byte of the log that idemd needs for the same operations.
fn per_log(round: &Capacity, bytes: u64, fill: &Fill) -> f64 {
    per_operation(bytes, fill) / per_operation(last(round).log_bytes, &last(round).fill)
}

/// The highest ratio from a tenth of the fill on. Before that, the first spares are most of the bytes.
fn worst_per_log(round: &Capacity, bytes: fn(&Fill) -> Option<u64>) -> Option<f64> {
    let fills = round.idemd.stops.iter().skip(1).map(|stop| &stop.fill);
    fills
        .filter_map(|fill| Some(per_log(round, bytes(fill)?, fill)))
        .max_by(f64::total_cmp)
}

fn disk(round: &Capacity, fill: &Fill) -> f64 {
    per_operation(fill.disk_bytes, fill) / to_f64(round.record_bytes())
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

pub(super) fn render(rounds: &[Capacity]) -> String {
    let Some(first) = rounds.first() else {
        return String::new();
    };
    let row =
        |name: &str, fill: &dyn Fn(&Capacity) -> Option<Fill>, stop: &dyn Fn(&Capacity) -> Option<Stop>| {
            let cell = |decimals, of: &dyn Fn(&Capacity) -> Option<f64>| digits(over(rounds, of), decimals);
            [
                name.to_owned(),
                cell(0, &|round| Some(to_f64(fill(round)?.operations))),
                cell(0, &|round| Some(fill(round)?.rate)),
                cell(0, &|round| Some(ms(stop(round)?.pause))),
                cell(0, &|round| Some(ms(stop(round)?.slowest_sync))),
                cell(2, &|round| {
                    Some(per_operation(stop(round)?.index_bytes, &fill(round)?))
                }),
                cell(1, &|round| {
                    Some(per_operation(stop(round)?.memory_bytes, &fill(round)?))
                }),
                cell(2, &|round| {
                    fill(round).map(|fill| per_log(round, fill.written_bytes, &fill))
                }),
                cell(2, &|round| {
                    fill(round).and_then(|fill| Some(per_log(round, fill.device_bytes?, &fill)))
                }),
                cell(2, &|round| Some(disk(round, &fill(round)?))),
                cell(1, &|round| Some(to_f64(fill(round)?.disk_bytes) / 1e9)),
            ]
        };
    let mut fills = Vec::new();
    for index in 0..first.idemd.stops.len() {
        let stop = |round: &Capacity| round.idemd.stops.get(index).copied();
        fills.push(row("idemd", &|round| Some(stop(round)?.fill), &stop));
    }
    fills.push(row(
        "PostgreSQL",
        &|round| Some(round.postgres.as_ref()?.fill),
        &|_| None,
    ));
    let header = [
        "",
        "operations",
        "per second",
        "longest pause, ms",
        "slowest sync, ms",
        "filter each, B",
        "memory each, B",
        "written / log",
        "device / log",
        "disk / live",
        "disk, GB",
    ];
    format!(
        "### Capacity\n\nResults of {} bytes, 50 connections, beside {}. Medians; rounds: {}.\n\n{}{}",
        first.result_bytes,
        first
            .postgres
            .as_ref()
            .map_or("no PostgreSQL", |postgres| &postgres.version),
        rounds.len(),
        table(header, &fills),
        after_the_fill(rounds)
    )
}

fn after_the_fill(rounds: &[Capacity]) -> String {
    let row = |label: &str, decimals, of: &dyn Fn(&Capacity) -> Option<f64>| {
        [label.to_owned(), digits(over(rounds, of), decimals)]
    };
    let p99 = |index: usize| move |round: &Capacity| Some(ms(round.idemd.bystander_p99[index]));
    let rows = [
        row("peak resident memory during the fill, MB", 0, &|round| {
            Some(to_f64(round.idemd.peak_bytes) / 1e6)
        }),
        row("rate ÷ that with a hundredth of the records", 2, &|round| {
            Some(round.idemd.decline)
        }),
        row("start after SIGKILL, seconds", 1, &|round| {
            Some(round.idemd.start.as_secs_f64())
        }),
        row("resident memory after that start, MB", 0, &|round| {
            Some(to_f64(round.idemd.resident_bytes) / 1e6)
        }),
        row("replays from disk per second, idemd", 0, &|round| {
            Some(round.idemd.replay_rate)
        }),
        row("replays from disk per second, PostgreSQL", 0, &|round| {
            Some(round.postgres.as_ref()?.replay_rate)
        }),
        row("p99 of another client's BEGIN, alone, ms", 2, &p99(0)),
        row("the same, beside replays from memory", 2, &p99(1)),
        row("the same, beside replays from disk", 2, &p99(2)),
        row("a new replica copies and starts, seconds", 1, &|round| {
            Some(round.idemd.copy.as_secs_f64())
        }),
    ];
    table(["after the fill", ""], &rows)
}

/// Most targets are for results of 1 KiB. The one for the disk is for 10 million operations.
pub(super) fn targets(rounds: &[Capacity]) -> Vec<Target> {
    let judge = |row: &str, is_minimum: bool, bound: f64, of: &dyn Fn(&Capacity) -> Option<f64>| {
        let value = over(rounds, of);
        let (word, is_met) = if is_minimum {
            ("at least", value >= bound)
        } else {
            ("at most", value <= bound)
        };
        line(
            row,
            format!("{word} {bound}"),
            value.is_finite().then(|| (digits(value, 2), is_met)),
        )
    };
    let target = |row, is_minimum, bound, of: &dyn Fn(&Capacity) -> Option<f64>| {
        judge(row, is_minimum, bound, &|round| {
            of(round).filter(|_| round.result_bytes == 1024)
        })
    };
    let large = |row, is_minimum, bound, of: &dyn Fn(&Capacity) -> f64| {
        judge(row, is_minimum, bound, &|round| {
            (last(round).fill.operations >= LARGE).then(|| of(round))
        })
    };
    vec![
        large(
            "memory per operation beyond the limit at 100 million, bytes",
            false,
            4.0,
            &|round| per_operation(last(round).memory_bytes, &last(round).fill),
        ),
        large(
            "its growth per operation from 10 million on, bytes",
            false,
            4.0,
            &|round| {
                let (from, to) = (&round.idemd.stops[1], last(round));
                (to_f64(to.memory_bytes) - to_f64(from.memory_bytes))
                    / to_f64(to.fill.operations - from.fill.operations)
            },
        ),
        large(
            "start after SIGKILL at 100 million, seconds",
            false,
            5.0,
            &|round| round.idemd.start.as_secs_f64(),
        ),
        large("rate at 100 million ÷ at one million", true, 0.8, &|round| {
            round.idemd.decline
        }),
        judge(
            "longest pause beyond the slowest sync, ms",
            false,
            10.0,
            &|round| {
                round
                    .idemd
                    .stops
                    .iter()
                    .map(|stop| ms(stop.pause) - ms(stop.slowest_sync))
                    .max_by(f64::total_cmp)
            },
        ),
        target(
            "bytes written per byte of log, at the worst size",
            false,
            3.3,
            &|round| worst_per_log(round, |fill| Some(fill.written_bytes)),
        ),
        target("the same, as the device counts them", false, 3.3, &|round| {
            worst_per_log(round, |fill| fill.device_bytes)
        }),
        target(
            "disk per byte of live records, from 10 million on",
            false,
            1.5,
            &|round| (last(round).fill.operations >= 10_000_000).then(|| disk(round, &last(round).fill)),
        ),
        target(
            "operations per second while files are written, × PostgreSQL",
            true,
            6.0,
            &|round| Some(last(round).fill.rate / round.postgres.as_ref()?.fill.rate),
        ),
        target("replays from disk, × PostgreSQL", true, 1.0, &|round| {
            Some(round.idemd.replay_rate / round.postgres.as_ref()?.replay_rate)
        }),
        target(
            "another client's p99 beside them, × alone",
            false,
            2.0,
            &|round| {
                let [alone, _, beside_disk] = round.idemd.bystander_p99;
                Some(beside_disk.div_duration_f64(alone))
            },
        ),
        target("the same, × beside replays from memory", false, 2.0, &|round| {
            let [_, beside_memory, beside_disk] = round.idemd.bystander_p99;
            Some(beside_disk.div_duration_f64(beside_memory))
        }),
    ]
}
