//! The mode and the reply of LIMIT.

use std::time::Duration;

/// The rate-limiting algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LimitMode {
    /// A fixed window that starts with the first call.
    Fixed,
    /// A sliding window: the previous window is weighted by its overlap.
    Sliding,
    /// A bucket of `max` tokens that refills over the window.
    Tokens {
        /// Tokens that this call takes: 1 to `max`.
        cost: u32,
    },
}

/// The reply to LIMIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a call that was refused must not be made"]
pub enum Limit {
    /// The call is within the limit and was counted.
    Allowed {
        /// The number of further calls of cost 1 that the limit allows now.
        left: u32,
    },
    /// The call exceeds the limit and was not counted.
    Refused {
        /// The time until this call would be allowed, assuming no other calls. At least 1 ms.
        retry_after: Duration,
    },
}

impl Limit {
    /// Whether the call is within the limit.
    pub fn is_allowed(self) -> bool {
        matches!(self, Limit::Allowed { .. })
    }
}
