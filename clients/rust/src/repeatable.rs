//! The options `repeatable` and `repeat_for`, which executors and HTTP routes share.

use std::time::Duration;

use crate::error::Error;

/// Stripe keeps its idempotency keys for 24 hours.
const DEFAULT_REPEAT_FOR: Duration = Duration::from_secs(23 * 60 * 60);

/// Both options, as the user has set them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Repeatable {
    /// The option `repeatable`.
    pub is_on: bool,
    /// The option `repeat_for`.
    pub repeat_for: Option<Duration>,
}

impl Repeatable {
    /// # Errors
    /// `repeat_for` is set without `repeatable`, or is below 1 ms.
    pub fn check(self) -> Result<(), Error> {
        match self.repeat_for {
            Some(_) if !self.is_on => Err(Error::invalid("repeat_for needs repeatable")),
            Some(limit) if limit < Duration::from_millis(1) => Err(Error::invalid(format!(
                "repeat_for is {limit:?}, expected at least 1 ms"
            ))),
            _ => Ok(()),
        }
    }

    /// The operation's age from which an abandoned attempt needs a resolver, if `repeatable` is on.
    pub fn limit(self) -> Option<Duration> {
        self.is_on.then(|| self.age_max())
    }

    /// `repeat_for`, or its default.
    pub(crate) fn age_max(self) -> Duration {
        self.repeat_for.unwrap_or(DEFAULT_REPEAT_FOR)
    }
}
