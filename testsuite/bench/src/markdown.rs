//! Tables and numbers as the documentation writes them.

use crate::statistics::{median, percentile};

/// A table whose first column has names, and whose other columns have numbers.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut text = format!("| {} |\n|---|{}\n", header.join(" | "), "--:|".repeat(N - 1));
    for row in rows {
        text += &format!("| {} |\n", row.join(" | "));
    }
    text
}

/// Rounds a number that is not negative, and separates its thousands.
pub(crate) fn whole(number: f64) -> String {
    let mut digits = format!("{number:.0}");
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

/// A number with at least three significant digits, unless it is below 1.
pub(crate) fn rounded(number: f64) -> String {
    match number {
        ..10.0 => format!("{number:.2}"),
        ..100.0 => format!("{number:.1}"),
        _ => whole(number),
    }
}

/// The median of one figure over the rounds, with its lowest and highest value.
pub(crate) fn spread<T>(rounds: &[T], figure: impl Fn(&T) -> f64) -> String {
    if rounds.is_empty() {
        return "not measured".to_owned();
    }
    let values = Vec::from_iter(rounds.iter().map(figure));
    let [middle, lowest, highest] = [
        median(&values),
        percentile(&values, 0.0),
        percentile(&values, 100.0),
    ]
    .map(rounded);
    format!("{middle} ({lowest}–{highest})")
}

#[cfg(test)]
mod tests {
    use super::{spread, whole};

    #[test]
    fn a_spread_has_the_median_and_both_extremes() {
        assert_eq!(
            spread(&[1234.4, 0.961, 25.0], |value| *value),
            "25.0 (0.96–1,234)"
        );
    }

    #[test]
    fn thousands_are_separated() {
        for (number, expected) in [
            (0.2, "0"),
            (999.0, "999"),
            (999.6, "1,000"),
            (123_456.0, "123,456"),
            (6_000_001.0, "6,000,001"),
        ] {
            assert_eq!(whole(number), expected);
        }
    }
}
