//! No command waits in silence.

use std::time::Duration;

use tokio::time::Instant;

use crate::exit::{Error, Result};
use crate::output::{duration, note};

/// One wait. It prints its reason on stderr, at once and after each change.
pub(crate) struct Wait {
    began: Instant,
    limit: Option<Duration>,
    is_quiet: bool,
    reported: Vec<String>,
}

impl Wait {
    pub(crate) fn new(limit: Option<Duration>, is_quiet: bool) -> Wait {
        Wait {
            began: Instant::now(),
            limit,
            is_quiet,
            reported: Vec::new(),
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.limit.is_some_and(|limit| self.began.elapsed() >= limit)
    }

    /// Prints each text whose key is new. A key leaves out the figures that change all the time.
    pub(crate) fn report(&mut self, reasons: impl IntoIterator<Item = (String, String)>) {
        let old = std::mem::take(&mut self.reported);
        for (key, text) in reasons {
            if !self.is_quiet && !old.contains(&key) {
                note(format!("waiting: {text}"));
            }
            self.reported.push(key);
        }
    }

    /// Reports the reason for another attempt, or fails with it after the limit.
    pub(crate) fn tolerate(&mut self, objection: Error) -> Result<()> {
        self.report([(objection.to_string(), objection.to_string())]);
        if self.is_over() {
            let waited = duration(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX));
            return Err(objection.and(format!("Gave up after {waited}; --timeout changes that limit")));
        }
        Ok(())
    }
}
