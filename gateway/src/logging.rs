//! The gateway logs to stderr. Only the ready line goes to stdout.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

/// During an outage, every request warns. The metrics count them all.
const WARNINGS_PER_SECOND: u32 = 10;

/// The start of the current second, and the warnings in it.
struct WarningLimit(Mutex<(Instant, u32)>);

impl<S: Subscriber> Layer<S> for WarningLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() != Level::WARN {
            return true;
        }
        let (started, count) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if started.elapsed() >= Duration::from_secs(1) {
            (*started, *count) = (Instant::now(), 0);
        }
        *count += 1;
        *count <= WARNINGS_PER_SECOND
    }
}

pub(crate) fn install() {
    tracing_subscriber::registry()
        // Spans would cost each request time, and add nothing to these lines.
        .with(filter_fn(|line| line.is_event() && *line.level() <= Level::INFO))
        .with(WarningLimit(Mutex::new((Instant::now(), 0))))
        .with(
            tracing_subscriber::fmt::layer()
                .with_writer(|| idem_stderr::Writer)
                .with_target(false),
        )
        .init();
}
