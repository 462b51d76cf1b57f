//! Checks arguments against the server's limits before anything is sent.

use std::time::Duration;

use idem_protocol::idem::keep::{AGE_MS_MAX, is_own_forgotten_owner};
use idem_protocol::idem::{NEW_KEY_BYTES_MAX, RESULT_BYTES_MAX, TOKEN_BYTES_MAX, TTL_MS_CEILING, TTL_MS_MAX};
use idem_protocol::limit::{BUCKET_MAX, CALLS_MAX};

use crate::error::Error;
use crate::limit::LimitMode;
use crate::outcome::BeginOptions;

/// The longest key that any command sends: 16 MiB, the default `proto-max-bulk-len`. On a longer key, the server would close the
/// connection and so fail all other calls on it. The key of a new operation has at most 4096 bytes.
pub const KEY_BYTES: usize = 16 * 1024 * 1024;
/// Maximum length of a fingerprint or an owner in bytes. The minimum is 1.
pub const TOKEN_BYTES: usize = TOKEN_BYTES_MAX;
/// Maximum length of a result in bytes. A result may be empty.
pub const RESULT_BYTES: usize = RESULT_BYTES_MAX;
/// The default of `max_retention`, and the maximum TTL of ONCE: 7 days. The minimum is 1 ms.
pub const RETENTION_MAX: Duration = Duration::from_millis(TTL_MS_MAX);
/// The highest value of `max_retention` and of the server's `idem-max-ttl-ms`: 90 days.
pub const RETENTION_CEILING: Duration = Duration::from_millis(TTL_MS_CEILING);

/// Checks the arguments that BEGIN, EXTEND, COMPLETE and ABORT share.
pub(crate) fn attempt(key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<(), Error> {
    key_length(key.len())?;
    token("fingerprint", fingerprint)?;
    token("owner", owner)
}

/// An empty key is valid.
pub(crate) fn key(bytes: &[u8]) -> Result<(), Error> {
    key_length(bytes.len())
}

/// An executor's call may have to write a new record, which the server refuses for a longer key.
pub(crate) fn new_key_length(length: usize) -> Result<(), Error> {
    if length <= NEW_KEY_BYTES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the prefix and the key have {length} bytes, more than {NEW_KEY_BYTES_MAX}"
    )))
}

fn key_length(length: usize) -> Result<(), Error> {
    if length <= KEY_BYTES {
        Ok(())
    } else {
        Err(Error::invalid(format!(
            "the key has {length} bytes, more than {KEY_BYTES}"
        )))
    }
}

pub(crate) fn token(name: &'static str, bytes: &[u8]) -> Result<(), Error> {
    if (1..=TOKEN_BYTES).contains(&bytes.len()) {
        return Ok(());
    }
    let advice = if name == "fingerprint" {
        "; pass a digest of the request"
    } else {
        ""
    };
    Err(Error::invalid(format!(
        "the {name} has {} bytes, expected 1 to {TOKEN_BYTES}{advice}",
        bytes.len()
    )))
}

pub(crate) fn result(bytes: &[u8]) -> Result<(), Error> {
    if bytes.len() <= RESULT_BYTES {
        Ok(())
    } else {
        Err(Error::invalid(format!(
            "the result has {} bytes, more than {RESULT_BYTES}",
            bytes.len()
        )))
    }
}

/// Converts a TTL to milliseconds. Rejects fractions instead of rounding them, because they suggest a wrong unit.
pub(crate) fn ttl_ms(ttl: Duration, max: Duration) -> Result<u64, Error> {
    let millis = ttl.as_millis();
    u64::try_from(millis)
        .ok()
        .filter(|millis| *millis >= 1 && ttl <= max && Duration::from_millis(*millis) == ttl)
        .ok_or_else(|| {
            let days = max.as_secs_f64() / 86_400.0;
            Error::invalid(format!(
                "the retention is {ttl:?}, expected 1 ms to {days} days in whole milliseconds"
            ))
        })
}

/// Like [`ttl_ms`], for a bound that the option `max_retention` sets.
pub(crate) fn retention_ms(retention: Duration, max_retention: Duration) -> Result<u64, Error> {
    if retention > max_retention {
        return Err(Error::invalid(format!(
            "the retention is {retention:?}, more than {max_retention:?}; \
             raise max_retention, which the server's idem-max-ttl-ms must allow too"
        )));
    }
    ttl_ms(retention, max_retention)
}

pub(crate) fn max_retention(max_retention: Duration) -> Result<(), Error> {
    ttl_ms(max_retention, RETENTION_CEILING).map(drop).map_err(|_| {
        Error::invalid(format!(
            "max_retention is {max_retention:?}, expected 1 ms to 90 days in whole milliseconds"
        ))
    })
}

/// Converts a hold to milliseconds.
pub(crate) fn hold_ms(hold: Duration, ttl: Duration) -> Result<u64, Error> {
    ttl_ms(hold, ttl).map_err(|_| {
        Error::invalid(format!(
            "the hold is {hold:?}, expected 1 ms to the retention ({ttl:?}) in whole milliseconds"
        ))
    })
}

/// Checks KEEP, SLIDING and AGE, and converts the age to milliseconds. An age is measured and not configured, so it may have a fraction.
pub(crate) fn age_ms(options: BeginOptions, owner: &[u8]) -> Result<Option<u64>, Error> {
    if options.keep && options.hold.is_none() {
        return Err(Error::invalid("the option keep needs a hold"));
    }
    if options.sliding && !options.keep {
        return Err(Error::invalid("the option sliding needs keep"));
    }
    let Some(age) = options.age else {
        return Ok(None);
    };
    if !options.keep {
        return Err(Error::invalid("the option age needs keep"));
    }
    if is_own_forgotten_owner(owner) {
        return Err(Error::invalid(
            "with an age, an owner that ends with -forgotten must have 1 to 127 bytes",
        ));
    }
    match u64::try_from(age.as_millis()) {
        Ok(age_ms) if age_ms <= AGE_MS_MAX => Ok(Some(age_ms)),
        _ => Err(Error::invalid(format!(
            "the age is {age:?}, expected 0 to {AGE_MS_MAX} ms"
        ))),
    }
}

/// The argument of REPEAT.
pub(crate) fn repeat_ms(options: BeginOptions) -> Result<Option<u64>, Error> {
    let Some(repeat) = options.repeat else {
        return Ok(None);
    };
    if !options.keep {
        return Err(Error::invalid("the option repeat needs keep"));
    }
    match u64::try_from(repeat.as_millis()).unwrap_or(u64::MAX) {
        0 => Err(Error::invalid(format!(
            "repeat is {repeat:?}, expected at least 1 ms"
        ))),
        repeat_ms => Ok(Some(repeat_ms.min(AGE_MS_MAX))),
    }
}

/// Checks the name of a derived key.
pub(crate) fn name(name: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte);
    if (1..=64).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Error::invalid(
        "the name must have 1 to 64 characters of A-Za-z0-9_.:-",
    ))
}

/// Checks the arguments of LIMIT and returns the window in milliseconds.
pub(crate) fn limit(max: u32, window: Duration, mode: LimitMode) -> Result<u64, Error> {
    let upper_bound = match mode {
        LimitMode::Fixed | LimitMode::Sliding => CALLS_MAX,
        LimitMode::Tokens { .. } => BUCKET_MAX,
    };
    if !(1..=upper_bound).contains(&max) {
        return Err(Error::invalid(format!(
            "max is {max}, expected 1 to {upper_bound}"
        )));
    }
    if let LimitMode::Tokens { cost } = mode
        && !(1..=max).contains(&cost)
    {
        return Err(Error::invalid(format!("the cost is {cost}, expected 1 to {max}")));
    }
    u32::try_from(window.as_millis())
        .ok()
        .filter(|millis| *millis >= 1 && Duration::from_millis(u64::from(*millis)) == window)
        .map(u64::from)
        .ok_or_else(|| {
            Error::invalid(format!(
                "the window is {window:?}, expected 1 to {} whole milliseconds",
                u32::MAX
            ))
        })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{KEY_BYTES, RETENTION_MAX, key, limit, new_key_length, result, token, ttl_ms};
    use crate::limit::LimitMode;

    #[test]
    fn length_limits() {
        for (length, expected) in [(0, false), (1, true), (128, true), (129, false)] {
            assert_eq!(token("owner", &vec![0; length]).is_ok(), expected, "{length}");
        }
        for (length, expected) in [(0, true), (4_194_304, true), (4_194_305, false)] {
            assert_eq!(result(&vec![0; length]).is_ok(), expected, "{length}");
        }
        for (length, expected) in [(0, true), (KEY_BYTES, true), (KEY_BYTES + 1, false)] {
            assert_eq!(key(&vec![0; length]).is_ok(), expected, "{length}");
        }
        assert!(new_key_length(4096).is_ok() && new_key_length(4097).is_err());
        let error = token("fingerprint", &[0; 129]).unwrap_err();
        assert!(error.to_string().contains("digest") && !error.may_have_run());
    }

    #[test]
    fn ttl_must_be_whole_milliseconds_in_range() {
        let day = Duration::from_secs(86_400);
        for (ttl, expected) in [
            (Duration::ZERO, None),
            (Duration::from_micros(999), None),
            (Duration::from_millis(1), Some(1)),
            (Duration::from_micros(1_500), None),
            (day, Some(86_400_000)),
            (day * 7, Some(604_800_000)),
            (day * 7 + Duration::from_millis(1), None),
            (day * 7 + Duration::from_nanos(1), None),
            (Duration::MAX, None),
        ] {
            assert_eq!(ttl_ms(ttl, RETENTION_MAX).ok(), expected, "{ttl:?}");
        }
    }

    #[test]
    fn limit_argument_ranges() {
        let ms = Duration::from_millis;
        let tokens = |cost| LimitMode::Tokens { cost };
        for (max, window, mode, expected) in [
            (1, ms(1), LimitMode::Fixed, true),
            (0, ms(1), LimitMode::Fixed, false),
            (2_147_483_647, ms(1), LimitMode::Sliding, true),
            (2_147_483_648, ms(1), LimitMode::Sliding, false),
            (1_000_000, ms(1), tokens(1_000_000), true),
            (1_000_001, ms(1), tokens(1), false),
            (5, ms(1), tokens(0), false),
            (5, ms(1), tokens(6), false),
            (5, ms(4_294_967_295), LimitMode::Fixed, true),
            (5, ms(4_294_967_296), LimitMode::Fixed, false),
            (5, Duration::ZERO, LimitMode::Fixed, false),
            (5, Duration::from_micros(1_001), LimitMode::Fixed, false),
        ] {
            assert_eq!(
                limit(max, window, mode).is_ok(),
                expected,
                "{max} {window:?} {mode:?}"
            );
        }
    }
}
