//! Numeric conversions.

pub(super) fn to_u64(value: usize) -> u64 {
    u64::try_from(value).expect("a usize has at most 64 bits")
}

/// Exact up to 2^53, which is enough for rates and averages.
#[allow(clippy::cast_precision_loss)]
pub(super) fn to_f64(count: u64) -> f64 {
    count as f64
}
