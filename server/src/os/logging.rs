//! The server logs to stderr, as text or JSON. Only the ready line goes to stdout.
//!
//! ERROR means that an operator must act. WARN means that an operator may have to act. INFO describes a healthy server.
//! The server never logs values or tokens. Only `core/pending.rs` logs keys.

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, reload};

/// A handle to the logger's level. The default handle does nothing, which suits a program with its own logger.
#[derive(Clone, Debug, Default)]
pub struct Levels(Option<reload::Handle<LevelFilter, Registry>>);

impl Levels {
    /// Changes the log level.
    pub fn set(&self, level: LevelFilter) {
        if let Some(handle) = &self.0 {
            // A reload fails only after the logger is dropped.
            let _ = handle.reload(level);
        }
    }
}

/// Installs the global logger. Only the binary calls this function.
pub fn install(level: LevelFilter, is_json: bool) -> Levels {
    let (filter, handle) = reload::Layer::new(level);
    // openraft logs an error for every message to a node that is down. The Raft thread logs the state changes instead.
    let targets = Targets::new()
        .with_default(LevelFilter::TRACE)
        .with_target("openraft", LevelFilter::OFF);
    let registry = tracing_subscriber::registry().with(filter).with(targets);
    // A closed or full stderr must not end the server: the writer drops what it cannot write.
    let lines = fmt::layer().with_writer(std::io::stderr).with_target(false);
    if is_json {
        registry.with(lines.json().flatten_event(true)).init();
    } else {
        registry.with(lines).init();
    }
    Levels(Some(handle))
}
