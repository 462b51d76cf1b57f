//! Medians, percentiles, and rates in windows of time.

use std::time::Duration;

/// The middle value, or the mean of the two middle ones. Panics without values.
pub(crate) fn median(values: &[f64]) -> f64 {
    let sorted = sorted(values);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

/// The smallest value that `percent` of the values do not exceed. 0 gives the minimum. Panics without values.
pub(crate) fn percentile(values: &[f64], percent: usize) -> f64 {
    let rank = (values.len() * percent).div_ceil(100);
    sorted(values)[rank.saturating_sub(1)]
}

fn sorted(values: &[f64]) -> Vec<f64> {
    assert!(!values.is_empty(), "the run was too short to measure");
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    sorted
}

/// The events per second in each whole `window` of `duration`. A window without events has the rate 0.
pub(crate) fn window_rates(
    events: impl IntoIterator<Item = Duration>,
    window: Duration,
    duration: Duration,
) -> Vec<f64> {
    let index =
        |time: Duration| usize::try_from(time.as_nanos() / window.as_nanos()).expect("a run has few windows");
    let mut counts = vec![0.0; index(duration)];
    for time in events {
        if let Some(count) = counts.get_mut(index(time)) {
            *count += 1.0;
        }
    }
    counts.iter().map(|count| count / window.as_secs_f64()).collect()
}

/// The lowest rate in any `window` within `duration`, wherever it begins. `events` must be sorted.
///
/// Consecutive windows would halve a stall that spans two of them.
pub(crate) fn worst_rate(events: &[Duration], window: Duration, duration: Duration) -> f64 {
    let until = |time: Duration| events.partition_point(|event| *event <= time);
    // A window has the fewest events when it begins just after one.
    let starts = std::iter::once(&Duration::ZERO).chain(events);
    let whole = starts.take_while(|start| **start + window <= duration);
    let fewest = whole.map(|start| until(*start + window) - until(*start)).min();
    fewest.expect("the run has lasted a window") as f64 / window.as_secs_f64()
}

pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{median, percentile, window_rates, worst_rate};

    #[test]
    fn the_median_is_the_middle_of_the_sorted_values() {
        assert_eq!(median(&[7.0]), 7.0);
        assert_eq!(median(&[9.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[100.0, 1.0, 4.0, 2.0]), 3.0);
    }

    #[test]
    fn a_percentile_rounds_its_rank_up() {
        let check = |count: u32, percent, expected: f64| {
            let values = Vec::from_iter((1..=count).rev().map(f64::from));
            assert_eq!(percentile(&values, percent), expected, "p{percent} of {count}");
        };
        check(1, 99, 1.0);
        check(10, 99, 10.0);
        check(100, 99, 99.0);
        check(101, 99, 100.0);
        check(1000, 0, 1.0);
        check(1000, 100, 1000.0);
    }

    #[test]
    fn the_worst_window_can_begin_anywhere() {
        let check = |events_ms: &[u64], expected: f64| {
            let events = Vec::from_iter(events_ms.iter().copied().map(Duration::from_millis));
            let rate = worst_rate(&events, Duration::from_secs(2), Duration::from_secs(4));
            assert_eq!(rate, expected, "{events_ms:?}");
        };
        check(&[1000, 2000, 3000, 4000], 1.0);
        check(&[500, 900, 3000, 3500], 0.0);
        check(&[2500, 3000], 0.0);
        check(&[500, 1000, 4100], 0.0);
    }

    #[test]
    fn a_stalled_window_counts_and_a_partial_one_does_not() {
        let check = |events_ms: &[u64], duration_ms, expected: &[f64]| {
            let events = events_ms.iter().copied().map(Duration::from_millis);
            let rates = window_rates(events, Duration::from_secs(2), Duration::from_millis(duration_ms));
            assert_eq!(rates, expected, "{events_ms:?}");
        };
        check(&[0, 1999, 2000], 4000, &[1.0, 0.5]);
        check(&[1, 4001], 8000, &[0.5, 0.0, 0.5, 0.0]);
        check(&[1, 2001, 2002], 3999, &[0.5]);
        check(&[1], 1999, &[]);
    }
}
