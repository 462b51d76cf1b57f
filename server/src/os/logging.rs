//! The server logs to stderr, as text or JSON. Only the ready line goes to stdout.
//!
//! ERROR means that an operator must act. WARN means that an operator may have to act. INFO describes a healthy server.
//! The server never logs values or tokens. Only the audit trail, `core/pending.rs` and a failed move log keys.

use tracing_subscriber::filter::{LevelFilter, Targets, filter_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

/// The target of the audit trail. Only its lines show their target.
pub(crate) const AUDIT: &str = "audit";

/// A handle to the logger's level. The default handle does nothing, which suits a program with its own logger.
#[derive(Clone, Debug, Default)]
pub struct Levels(Option<reload::Handle<Targets, Registry>>);

impl Levels {
    /// Changes the log level.
    pub fn set(&self, level: LevelFilter) {
        if let Some(handle) = &self.0 {
            // A reload fails only after the logger is dropped.
            let _ = handle.reload(targets(level));
        }
    }
}

fn targets(level: LevelFilter) -> Targets {
    Targets::new()
        .with_default(level)
        // An operator could otherwise switch the trail off with CONFIG SET.
        .with_target(AUDIT, LevelFilter::INFO)
        // openraft logs an error for every message to a node that is down. The Raft thread logs the state changes instead.
        .with_target("openraft", LevelFilter::OFF)
}

/// Starts the queue in front of stderr. Dropped lines are a gap in the audit trail, so their count belongs to that trail.
pub fn start_queue() -> idem_stderr::FlushOnDrop {
    idem_stderr::start(|message| tracing::warn!(target: AUDIT, "{message}"))
}

/// Installs the global logger. Only the binary calls this function.
pub fn install(level: LevelFilter, is_json: bool) -> Levels {
    let (filter, handle) = reload::Layer::new(targets(level));
    let layers = [false, true].map(|is_audit| {
        let lines = fmt::layer()
            .with_writer(|| idem_stderr::Writer)
            .with_target(is_audit);
        let lines = match is_json {
            true => lines.json().flatten_event(true).boxed(),
            false => lines.boxed(),
        };
        lines.with_filter(filter_fn(move |line| (line.target() == AUDIT) == is_audit))
    });
    tracing_subscriber::registry()
        .with(filter)
        .with(Vec::from(layers))
        .init();
    Levels(Some(handle))
}
