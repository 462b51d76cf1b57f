//! The fencing token that `BEGIN … FENCE` returns with `acquired`.
//!
//! The log's time never goes back within a shard. Another shard has another clock, but it also has a higher version of the
//! slot. No token is stored.

/// The time has this many bits, which last until May 2109.
const TIME_BITS: u32 = 42;

/// A token would not fit 63 bits, or would run into the tokens of the next version. Any substitute could break their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "FENCE needs a time below 2^42 ms (May 2109) and a slot version below 2^21, but they are {time_ms} and \
     {slot_version}; check the server's clock"
)]
pub struct FenceError {
    slot_version: u64,
    time_ms: u64,
}

/// Returns `slot_version × 2^42 + time_ms`, which is below 2^63. Without shards, the version is 0.
pub fn fencing_token(slot_version: u64, time_ms: u64) -> Result<u64, FenceError> {
    if time_ms < 1 << TIME_BITS && slot_version < 1 << (63 - TIME_BITS) {
        Ok(slot_version << TIME_BITS | time_ms)
    } else {
        Err(FenceError {
            slot_version,
            time_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::fencing_token;

    #[test]
    fn the_version_outranks_the_time_up_to_the_limits() {
        let (version_max, time_max) = ((1 << 21) - 1, (1 << 42) - 1);
        assert_eq!(fencing_token(0, time_max), Ok(time_max));
        assert_eq!(fencing_token(1, 0), Ok(time_max + 1));
        assert_eq!(fencing_token(version_max, time_max), Ok(i64::MAX.unsigned_abs()));
        assert!(fencing_token(version_max + 1, 0).is_err());
        assert!(fencing_token(0, time_max + 1).is_err());
    }
}
