//! The warnings about unknown outcomes and failures of the store.
//!
//! A line has the storage key, which leads to the record, and the route's pattern. The path, the client's key and the caller could
//! identify a customer. An outage fails every request, so the rate is bounded.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::Extensions;
use idem_client::Error;
use tokio::time::Instant;

use crate::route::route;

const LINES_PER_SECOND_MAX: u32 = 10;

/// The rate of one layer's lines.
#[derive(Default)]
pub(crate) struct LogRate(Mutex<Window>);

#[derive(Default)]
struct Window {
    end: Option<Instant>,
    lines: u32,
    dropped: u64,
}

impl LogRate {
    /// Returns the number of lines that were dropped since the last one, or `None` to drop this one.
    fn admit(&self) -> Option<u64> {
        let (mut window, now) = (
            self.0.lock().unwrap_or_else(PoisonError::into_inner),
            Instant::now(),
        );
        if window.end.is_none_or(|end| now >= end) {
            (window.end, window.lines) = (Some(now + Duration::from_secs(1)), 0);
        }
        if window.lines == LINES_PER_SECOND_MAX {
            window.dropped += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.dropped))
    }
}

/// The log of one request.
pub(crate) struct Log<'a> {
    rate: &'a LogRate,
    key: &'a str,
    route: Option<String>,
}

impl<'a> Log<'a> {
    pub(crate) fn new(rate: &'a LogRate, key: &'a str, extensions: &Extensions) -> Log<'a> {
        let route = route(extensions).map(str::to_owned);
        Log { rate, key, route }
    }

    /// The message names the store's address. [`Error`] forbids keys and values in it.
    pub(crate) fn store_failed(&self, command: &str, error: &Error) {
        self.warn(format_args!("{command} failed in idemd: {error}"));
    }

    pub(crate) fn left_pending(&self, reason: impl Display) {
        self.warn(format_args!(
            "the request has no stored response, and stays pending: {reason}"
        ));
    }

    pub(crate) fn warn(&self, message: impl Display) {
        if let Some(dropped) = self.rate.admit() {
            let dropped_lines = (dropped > 0).then_some(dropped);
            tracing::warn!(key = %self.key, route = self.route, dropped_lines, "{message}");
        }
    }
}

/// Logs a panic of the handler, which the layer passes on.
impl Drop for Log<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.left_pending("the handler or the resolver panicked");
        }
    }
}
