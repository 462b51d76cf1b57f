//! Reads the creation time from a key that is a UUID of version 7 (RFC 9562).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

const GROUP_DIGITS: [usize; 5] = [8, 4, 4, 4, 12];

/// The time in a UUIDv7 with hyphens, in either case, or `None` for any other key. See [`created_at`](crate::Builder::created_at).
///
/// ```
/// # use std::time::{Duration, UNIX_EPOCH};
/// let time = idem_http::uuidv7_time("017f22e2-79b0-7cc3-98c4-dc0c0c07398f");
/// assert_eq!(time, Some(UNIX_EPOCH + Duration::from_millis(1_645_557_742_000)));
/// ```
pub fn uuidv7_time(key: &str) -> Option<SystemTime> {
    let digits = key.replace('-', "");
    // `from_str_radix` would also accept a sign.
    if !key.split('-').map(str::len).eq(GROUP_DIGITS)
        || !digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    {
        return None;
    }
    let bits = u128::from_str_radix(&digits, 16).ok()?;
    let (unix_ms, version, variant) = (bits >> 80, bits >> 76 & 0xf, bits >> 62 & 0b11);
    if (version, variant) != (7, 0b10) {
        return None;
    }
    UNIX_EPOCH.checked_add(Duration::from_millis(u64::try_from(unix_ms).ok()?))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::uuidv7_time;

    /// The valid key is the example of RFC 9562.
    #[test]
    fn only_a_uuid_of_version_7_has_a_time() {
        let time = UNIX_EPOCH + Duration::from_millis(1_645_557_742_000);
        assert_eq!(uuidv7_time("017F22E2-79B0-7CC3-98C4-DC0C0C07398F"), Some(time));
        for key in [
            "017f22e2-79b0-4cc3-98c4-dc0c0c07398f",
            "017f22e2-79b0-7cc3-c8c4-dc0c0c07398f",
            "017f22e279b07cc398c4dc0c0c07398f",
            "017f22e-279b0-7cc3-98c4-dc0c0c07398f",
            "+17f22e2-79b0-7cc3-98c4-dc0c0c07398f",
            "017f22e2-79b0-7cc3-98c4-dc0c0c07398f-",
            "017f22e2-79b0-7cc3-98c4-dc0c0c0739é",
            "",
        ] {
            assert_eq!(uuidv7_time(key), None, "{key}");
        }
    }
}
