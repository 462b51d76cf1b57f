//! Medians and percentiles. Without values they are NaN, because a stalled window has no operations.

use std::time::Duration;

/// The middle value, or the mean of the two middle ones.
pub(crate) fn median(values: &[f64]) -> f64 {
    if values.is_empty() {
        return f64::NAN;
    }
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

/// The smallest value that `percent` of the values do not exceed. 0 gives the minimum. `percent` has one decimal.
pub(crate) fn percentile(values: &[f64], percent: f64) -> f64 {
    if values.is_empty() {
        return f64::NAN;
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "0 to 1,000 fits"
    )]
    let permille = (percent * 10.0).round() as usize;
    let index = (values.len() * permille).div_ceil(1000).saturating_sub(1);
    *values.to_vec().select_nth_unstable_by(index, f64::total_cmp).1
}

pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::{median, percentile};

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
        check(1, 99.0, 1.0);
        check(10, 99.0, 10.0);
        check(100, 99.0, 99.0);
        check(101, 99.0, 100.0);
        check(1000, 0.0, 1.0);
        check(1000, 99.9, 999.0);
        check(1000, 100.0, 1000.0);
    }
}
