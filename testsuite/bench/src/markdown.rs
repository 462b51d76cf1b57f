//! Tables and numbers as the documentation writes them.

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

/// A size in units of 1,000,000 bytes.
pub(crate) fn megabytes(bytes: u64) -> String {
    whole(bytes as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use super::whole;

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
