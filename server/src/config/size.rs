//! Sizes in Redis's notation: `64mb`, `1gb`, `1000`, `5k`.
//!
//! `k`, `m` and `g` are powers of 1000; `kb`, `mb` and `gb` are powers of 1024. Units are case-insensitive.

/// Parses a size into bytes.
///
/// # Errors
/// `text` has a sign, a space, a fraction or an unknown unit, or overflows `u64`.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let invalid = || format!("`{text}` is not a size (examples: 1000, 64kb, 16mb, 1gb)");
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return Err(invalid()),
    };
    if number.is_empty() {
        return Err(invalid());
    }
    let number: u64 = number
        .parse()
        .map_err(|_| format!("`{text}` is too large for a size"))?;
    number
        .checked_mul(factor)
        .ok_or_else(|| format!("`{text}` is too large for a size"))
}

/// Formats a size with the largest binary unit that divides it.
pub fn format_size(bytes: u64) -> String {
    for (unit, shift) in [("gb", 30), ("mb", 20), ("kb", 10)] {
        if bytes != 0 && bytes.is_multiple_of(1 << shift) {
            return format!("{}{unit}", bytes >> shift);
        }
    }
    bytes.to_string()
}

#[cfg(test)]
mod tests {
    use super::{format_size, parse_size};

    fn check(text: &str, expected: Option<u64>) {
        assert_eq!(parse_size(text).ok(), expected, "{text:?}");
    }

    #[test]
    fn sizes() {
        check("0", Some(0));
        check("1000", Some(1000));
        check("7b", Some(7));
        check("1k", Some(1000));
        check("1kb", Some(1024));
        check("2M", Some(2_000_000));
        check("64mb", Some(64 << 20));
        check("64MB", Some(64 << 20));
        check("3g", Some(3_000_000_000));
        check("1Gb", Some(1 << 30));
        check("18446744073709551615", Some(u64::MAX));
        check("18446744073709551616", None);
        check("17179869184gb", None);
        check("17179869183gb", Some(17_179_869_183 << 30));
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        for text in [
            "", " ", "mb", "-1", "+1", "1 mb", " 1", "1.5gb", "1tb", "1mbb", "0x10", "1e3", "٣",
        ] {
            check(text, None);
        }
    }

    #[test]
    fn sizes_round_trip() {
        for bytes in [0, 1, 1023, 1024, 1 << 20, (1 << 20) + 1, 64 << 20, 3 << 30] {
            assert_eq!(parse_size(&format_size(bytes)), Ok(bytes));
        }
    }
}
