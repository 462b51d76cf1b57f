//! No command waits in silence.

use std::time::Duration;

use idem_cli::text::duration;
use tokio::time::Instant;

use crate::error::{Error, Result};

/// One wait. It prints its reason on stderr, at once and after each change.
pub struct Wait {
    began: Instant,
    limit: Option<Duration>,
    note: fn(&str),
    reported: Vec<String>,
}

impl Wait {
    pub(crate) fn new(limit: Option<Duration>, note: fn(&str)) -> Wait {
        Wait {
            began: Instant::now(),
            limit,
            note,
            reported: Vec::new(),
        }
    }

    /// Whether the limit has passed.
    pub fn is_over(&self) -> bool {
        self.limit.is_some_and(|limit| self.began.elapsed() >= limit)
    }

    /// Prints each text whose key is new. A key leaves out the figures that change all the time.
    pub fn report(&mut self, reasons: impl IntoIterator<Item = (String, String)>) {
        let old = std::mem::take(&mut self.reported);
        for (key, text) in reasons {
            if !old.contains(&key) {
                (self.note)(&format!("waiting: {text}"));
            }
            self.reported.push(key);
        }
    }

    /// Reports the reason for another attempt, or fails with it after the limit.
    pub fn tolerate(&mut self, objection: Error) -> Result<()> {
        self.report([(objection.to_string(), objection.to_string())]);
        if self.is_over() {
            let waited = duration(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX));
            return Err(objection.and(format!("Gave up after {waited}; --timeout changes that limit")));
        }
        Ok(())
    }
}
