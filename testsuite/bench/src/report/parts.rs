//! The tables of the parts `latency`, `insert` and `snapshot`.

use std::time::Duration;

use super::numbers::{digits, median};
use super::table::table;
use crate::convert::to_f64;
use crate::latency::Latency;
use crate::million::{Insert, Snapshot};
use crate::server::System;

pub(super) fn latencies(all: &[Latency]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let usec = |of: fn(&Latency) -> u64| {
        let middle = median(all.iter().map(|latency| to_f64(of(latency)) / 1e3));
        format!("{:.0}", middle.unwrap_or(f64::NAN))
    };
    let rows = [
        (
            "raw write of 200 bytes and fdatasync, in a preallocated file",
            usec(Latency::baseline_ns),
        ),
        (
            "the same, at the end of a growing file",
            usec(|latency| {
                latency.baseline[0]
                    .appending_ns
                    .midpoint(latency.baseline[1].appending_ns)
            }),
        ),
        (
            "PING, a round trip on the loopback",
            usec(|latency| latency.ping_ns),
        ),
        ("BEGIN, idemd", usec(|latency| latency.idemd_begin_ns)),
        ("BEGIN, Redis", usec(|latency| latency.redis_begin_ns)),
    ]
    .map(|(label, usec)| [label.to_owned(), usec]);
    format!(
        "### One client\n\nMedian latency in microseconds, one connection, depth 1.\n\n{}",
        table(["metric", "p50"], &rows)
    )
}

/// A table row with the median of each server's values, or a dash for a server without values.
fn median_row(
    label: &str,
    decimals: usize,
    values: impl Iterator<Item = (System, Option<f64>)> + Clone,
) -> [String; 3] {
    let [idemd, redis] = System::BOTH.map(|system| {
        let values = values
            .clone()
            .filter_map(|(measured, value)| value.filter(|_| measured == system));
        digits(median(values).unwrap_or(f64::NAN), decimals)
    });
    [label.to_owned(), idemd, redis]
}

pub(super) fn inserts(all: &[Insert]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let records = all.iter().map(|insert| insert.records).max().unwrap_or(0);
    let row = |label: &str, digits: usize, of: &dyn Fn(&Insert) -> Option<f64>| {
        median_row(
            label,
            digits,
            all.iter().map(|insert| (insert.system, of(insert))),
        )
    };
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let rows = [
        row("BEGINs per second", 0, &|insert| Some(insert.rate)),
        row("resident bytes per record", 0, &|insert| {
            Some(insert.memory_bytes)
        }),
        row("logged bytes per record", 1, &|insert| {
            Some(to_f64(insert.logged_bytes) / to_f64(insert.records))
        }),
        row("longest pause of a client, ms", 1, &|insert| {
            Some(ms(insert.pause))
        }),
        row("slowest sync, ms", 1, &|insert| insert.slowest_sync.map(ms)),
        row("start after SIGKILL, seconds", 2, &|insert| {
            Some(insert.recovery.as_secs_f64())
        }),
    ];
    format!(
        "### {records} pending records\n\n50 connections, depth 1. Each row is the median of the \
         rounds.\n\n{}",
        table(["metric", "idemd", "Redis"], &rows)
    )
}

pub(super) fn snapshots(all: &[Snapshot]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let row = |label: &str, digits: usize, of: &dyn Fn(&Snapshot) -> Option<f64>| {
        median_row(
            label,
            digits,
            all.iter().map(|snapshot| (snapshot.system, of(snapshot))),
        )
    };
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let rows = [
        row("BEGINs per second, without snapshots", 0, &|snapshot| {
            Some(snapshot.rates[0])
        }),
        row("BEGINs per second, while snapshots run", 0, &|snapshot| {
            Some(snapshot.rates[1])
        }),
        row("rate with / without snapshots", 2, &|snapshot| {
            Some(snapshot.rates[1] / snapshot.rates[0])
        }),
        row("longest pause without snapshots, ms", 1, &|snapshot| {
            Some(ms(snapshot.pauses[0]))
        }),
        row("longest pause while snapshots run, ms", 1, &|snapshot| {
            Some(ms(snapshot.pauses[1]))
        }),
        row("slowest sync overall, ms", 1, &|snapshot| {
            snapshot.slowest_sync.map(ms)
        }),
        row("seconds per snapshot", 2, &|snapshot| {
            Some(snapshot.took.as_secs_f64() / to_f64(snapshot.snapshots))
        }),
    ];
    format!(
        "### Snapshots while serving\n\nBGSAVE of those records runs back to back during BEGINs: 50 \
         connections, depth 1; medians.\n\n{}",
        table(["metric", "idemd", "Redis"], &rows)
    )
}
