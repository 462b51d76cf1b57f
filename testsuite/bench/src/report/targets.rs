//! The performance targets, and whether a run met them. The table also lists missed and unmeasured targets.

use std::time::Duration;

use idem_harness::cluster::outage::Outage;

use super::numbers::median;
use super::phases::Cell;
use super::replication::{Case, SLOW_REPLICAS};
use super::table::table;
pub(crate) use super::target::Target;
use super::target::line;
use crate::cluster::gaps::milliseconds;
use crate::cluster::rates::{Rate, SHAPES, Setup, ratios};
use crate::convert::to_f64;
use crate::load::Shape;
use crate::million::Insert;
use crate::replication::Replication;
use crate::results::Results;
use crate::server::System;
use crate::wire::{KEY_AND_RECORD_BYTES, Phase};

/// All targets.
pub(crate) fn all(results: &Results) -> Vec<Target> {
    let cells = Cell::all(&results.runs);
    let mut targets = Vec::new();
    // With a pipeline, the server's own instructions decide the rate. `testsuite/costs` counts those without noise.
    for (phase, ratio_min) in [(Phase::Begin, 1.8), (Phase::Complete, 1.4), (Phase::Replay, 1.5)] {
        targets.push(ratio(&cells, phase, ratio_min));
    }
    targets.extend(inserted(&results.inserts));
    targets.push(one_client(results));
    targets.extend(snapshot(results));
    targets.extend(replication(&results.replications));
    for (label, case) in SLOW_REPLICAS {
        targets.extend(slow_replica(label, &results.replications, case));
    }
    targets.push(scrubbing(&results.cluster_rates));
    targets.extend(super::gateway::targets(&results.proxyings));
    // A run of one of these parts lists no other targets.
    if !results.write_gaps.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.extend(Outage::ALL.map(|(outage, label, ms_max)| {
            let ms = median(milliseconds(&results.write_gaps, outage));
            let measured = ms.map(|ms| (format!("{ms:.0} ms"), ms <= f64::from(ms_max)));
            line(
                format!("gap in writes after {label}"),
                format!("at most {ms_max} ms"),
                measured,
            )
        }));
    }
    if !results.slow_costs.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.extend(results.slow_costs.iter().map(|cost| {
            let measured = (format!("{:.2}", cost.value), cost.value <= cost.limit);
            line(&cost.label, format!("at most {}", cost.limit), Some(measured))
        }));
    }
    if !results.capacities.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.extend(super::capacity::targets(&results.capacities));
    }
    if !results.costs.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.extend(super::replicated::targets(&results.costs));
    }
    if let Some(largest) = results.searches.last() {
        targets.retain(|target| target.ok.is_some());
        targets.extend(super::abandoned::targets(largest));
    }
    if !results.merges.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.extend(super::merge::targets(&results.merges));
    }
    if !results.arrivals.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.push(super::arrivals::target(&results.arrivals));
    }
    if !results.shared.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.push(super::shared::target(&results.shared));
    }
    if !results.libraries.is_empty() {
        targets.retain(|target| target.ok.is_some());
        targets.extend(results.libraries.iter().map(super::libraries::target));
    }
    if !results.moves.is_empty() {
        targets.extend(super::shards::targets(&results.moves));
    }
    targets
}

pub(super) fn render(targets: &[Target]) -> String {
    let rows: Vec<_> = targets
        .iter()
        .map(|target| {
            let word = match target.ok {
                Some(true) => "ok",
                Some(false) => "missed",
                None => "not measured",
            };
            [
                target.row.clone(),
                target.requirement.clone(),
                target.measured.clone(),
                word.to_owned(),
            ]
        })
        .collect();
    table(["metric", "target", "measured", ""], &rows)
}

fn ratio(cells: &[Cell<'_>], phase: Phase, ratio_min: f64) -> Target {
    let cell = cells
        .iter()
        .find(|cell| (cell.phase, cell.shape) == (phase, Shape::new(50, 1)));
    line(
        format!("{} per second, 50 connections, depth 1", phase.word()),
        format!("{ratio_min} × Redis"),
        cell.map(Cell::ratio)
            .map(|ratio| (format!("{ratio:.2} ×"), ratio >= ratio_min)),
    )
}

fn inserted(all: &[Insert]) -> Vec<Target> {
    let idemd = || all.iter().filter(|insert| insert.system == System::Idemd);
    let median_of = |of: fn(&Insert) -> f64| median(idemd().map(of));
    let bytes_max = 1.35 * to_f64(KEY_AND_RECORD_BYTES);
    let pauses = Pauses::of(idemd().map(|insert| (insert.pause, insert.slowest_sync)));
    vec![
        line(
            "memory per pending record",
            "at most 210 bytes (aim 180)",
            median_of(|insert| insert.memory_bytes)
                .map(|bytes| (format!("{bytes:.0} bytes"), bytes <= 210.0)),
        ),
        line(
            "logged per BEGIN, 50 connections, depth 1",
            format!("at most {bytes_max:.0} bytes"),
            median_of(|insert| to_f64(insert.logged_bytes) / to_f64(insert.records))
                .map(|bytes| (format!("{bytes:.1} bytes"), bytes <= bytes_max)),
        ),
        pauses.line("longest pause while a million keys are inserted"),
    ]
}

fn one_client(results: &Results) -> Target {
    let factor = median(results.latencies.iter().map(|latency| {
        to_f64(latency.idemd_begin_ns.saturating_sub(latency.ping_ns)) / to_f64(latency.baseline_ns())
    }));
    line(
        "one connection, depth 1: p50 of BEGIN minus a round trip",
        "at most 1.5 × raw write and sync",
        factor.map(|factor| (format!("{factor:.2} ×"), factor <= 1.5)),
    )
}

fn snapshot(results: &Results) -> [Target; 2] {
    let idemd = || {
        results
            .snapshots
            .iter()
            .filter(|snapshot| snapshot.system == System::Idemd)
    };
    let share = median(idemd().map(|snapshot| snapshot.rates[1] / snapshot.rates[0]));
    let pauses = Pauses::of(idemd().map(|snapshot| (snapshot.pauses[1], snapshot.slowest_sync)));
    [
        line(
            "BEGIN while a million keys are saved",
            "at least 0.6 of the normal rate",
            share.map(|share| (format!("{share:.2}"), share >= 0.6)),
        ),
        pauses.line("longest pause while a million keys are saved"),
    ]
}

/// A row that covers two cases reports the worse one.
fn replication(rounds: &[Replication]) -> [Target; 2] {
    let median_of = |of: fn(&Replication) -> f64| median(rounds.iter().map(of));
    let worse = |one, two| Some(median_of(one)?.max(median_of(two)?));
    let copy = worse(
        |round| round.from_log.durable / round.redis.durable,
        |round| round.from_snapshot.durable / round.redis.durable,
    );
    let lag = median_of(|round| round.lag.lag_ms[1]);
    let load = median_of(|round| round.lag.rate / round.lag.full_rate);
    [
        line(
            "time of a durable full copy",
            "at most 1 × Redis",
            copy.map(|ratio| (format!("{ratio:.2} ×"), ratio <= 1.0)),
        ),
        // A low lag does not count if the primary fell short of the requested rate.
        line(
            "p99 of the replica's lag at half the depth-1 rate",
            "below 10 ms",
            lag.zip(load).map(|(ms, load)| {
                (
                    format!("{ms:.1} ms at {load:.2} of the rate"),
                    ms < 10.0 && load >= 0.49,
                )
            }),
        ),
    ]
}

fn slow_replica(label: &str, rounds: &[Replication], case: Case) -> [Target; 2] {
    let pairs = || {
        rounds
            .iter()
            .filter_map(|round| Some((case(round)?, round.alone)))
    };
    let p99 = median(pairs().map(|(slow, alone)| slow.p99_usec / alone.p99_usec));
    let memory = median(pairs().map(|(slow, alone)| slow.memory_bytes - alone.memory_bytes));
    [
        line(
            format!("p99 of BEGIN with {label}"),
            "at most 1.5 × without a replica",
            p99.map(|ratio| (format!("{ratio:.2} ×"), ratio <= 1.5)),
        ),
        line(
            format!("extra memory with {label}"),
            "at most 8 MB",
            memory.map(|bytes| (format!("{:+.1} MB", bytes / 1e6), bytes <= 8e6)),
        ),
    ]
}

/// The worst phase and shape decides.
fn scrubbing(rates: &[Rate]) -> Target {
    let cases = SHAPES
        .into_iter()
        .flat_map(|shape| [(Phase::Begin, shape), (Phase::Replay, shape)]);
    let medians = cases.filter_map(|(phase, shape)| median(ratios(rates, phase, shape, Setup::Scrubbing)));
    let worst = medians.min_by(f64::total_cmp);
    line(
        "rate during scrubbing".to_owned(),
        "at least 0.90 × the rate without",
        worst.map(|ratio| (format!("{ratio:.2} ×"), ratio >= 0.9)),
    )
}

/// In milliseconds: the median pause, and the median and worst excess of a pause over the slowest sync of its round.
struct Pauses {
    pause: Option<f64>,
    excess: Option<f64>,
    worst: Option<f64>,
}

impl Pauses {
    fn of(pairs: impl Iterator<Item = (Duration, Option<Duration>)>) -> Pauses {
        let pairs: Vec<(f64, f64)> = pairs
            .map(|(pause, sync)| {
                let [pause, sync] = [pause, sync.unwrap_or_default()].map(|time| time.as_secs_f64() * 1e3);
                (pause, pause - sync)
            })
            .collect();
        Pauses {
            pause: median(pairs.iter().map(|(pause, _)| *pause)),
            excess: median(pairs.iter().map(|(_, excess)| *excess)),
            worst: pairs.iter().map(|(_, excess)| *excess).max_by(f64::total_cmp),
        }
    }

    /// The median decides. The worst round is only shown.
    fn line(&self, row: &str) -> Target {
        let measured = match (self.pause, self.excess, self.worst) {
            (Some(pause), Some(excess), Some(worst)) => Some((
                format!("{pause:.1} ms: slowest sync {excess:+.1} (worst round {worst:+.1})"),
                excess <= 5.0,
            )),
            _ => None,
        };
        line(row, "at most the slowest sync + 5 ms", measured)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Pauses, all};
    use crate::Results;

    #[test]
    fn an_unmeasured_target_is_neither_met_nor_missed() {
        let targets = all(&Results::default());
        assert!(targets.len() >= 16, "{}", targets.len());
        assert!(
            targets
                .iter()
                .all(|target| target.ok.is_none() && !target.is_missed())
        );
    }

    #[test]
    fn a_pause_is_compared_with_the_slowest_sync() {
        let ms = Duration::from_millis;
        for (pairs, ok) in [
            (
                vec![
                    (ms(20), Some(ms(18))),
                    (ms(90), Some(ms(10))),
                    (ms(9), Some(ms(8))),
                ],
                true,
            ),
            (vec![(ms(9), Some(ms(3)))], false),
            (vec![(ms(4), None)], true),
        ] {
            let target = Pauses::of(pairs.into_iter()).line("row");
            assert_eq!(target.ok, Some(ok), "{target:?}");
        }
    }
}
