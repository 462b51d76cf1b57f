//! The metrics and log lines about COMPLETE and ABORT. They carry only error kinds, because the message of a custom store could contain a key.
//!
//! Only the warning about a dropped result names its key, because a person must look for a second effect of that operation.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use super::command::{Action, Command, Record};
use crate::error::{Error, ErrorKind};
use crate::owner::{OwnerKind, OwnerMarks};

pub(crate) fn count_outcome(outcome: &'static str) {
    metrics::counter!("idem_outcomes_total", "outcome" => outcome).increment(1);
}

#[derive(Default)]
pub(super) struct Reporter {
    is_enabled: bool,
    /// Each command warns once per error kind. Otherwise an outage would flood the log.
    warned: Mutex<HashSet<(&'static str, ErrorKind)>>,
}

impl Reporter {
    pub(super) fn new(is_enabled: bool) -> Reporter {
        Reporter {
            is_enabled,
            ..Reporter::default()
        }
    }

    /// `sign` is 1 or -1. The change is relative, because all confirmers of a process share the gauges.
    pub(super) fn backlog_changed(&self, sign: f64, bytes: usize) {
        if self.is_enabled {
            metrics::gauge!("idem_unconfirmed_operations").increment(sign);
            metrics::gauge!("idem_unconfirmed_bytes").increment(sign * bytes as f64);
        }
    }

    /// `reply` is `None` if the deadline of the repeats came first.
    pub(super) fn confirmed(&self, command: &Command, reply: Option<&Result<bool, Error>>) {
        let Command { action, record, .. } = command;
        let result = match reply {
            Some(Ok(true)) => "applied",
            Some(Ok(false)) => "no_effect",
            Some(Err(_)) => "failed",
            None => "expired",
        };
        if self.is_enabled {
            metrics::counter!("idem_confirmed_total", "command" => action.label(), "result" => result)
                .increment(1);
        }
        // The caller may have stopped waiting, so no error would report this loss.
        if matches!(action, Action::Complete(_)) && !matches!(reply, Some(Ok(true))) {
            self.dropped(record);
        }
    }

    /// A resolver's result can be found again, so its loss needs no warning.
    pub(super) fn dropped(&self, record: &Record) {
        if self.is_enabled && !record.is_resolution {
            let is_call = OwnerMarks::of(&record.owner).kind == OwnerKind::Plain;
            tracing::warn!(
                key = is_call.then(|| String::from_utf8_lossy(&record.key)).as_deref(),
                "the work ran, but its result was dropped; another attempt may have run the work too"
            );
        }
    }

    pub(super) fn failed(&self, action: &Action, error: &Error) {
        if !self.is_enabled {
            return;
        }
        let command = match action {
            Action::Complete(_) => "COMPLETE",
            _ => "ABORT",
        };
        let kind = error.kind();
        let text = if error.is_unanswered() {
            "failed; the client repeats it in the background"
        } else if kind == ErrorKind::Unsupported {
            "is not supported by the server; the key stays pending"
        } else {
            "was rejected; the key may stay pending"
        };
        let is_repeat = !self
            .warned
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert((command, kind));
        if is_repeat {
            tracing::debug!(?kind, "{command} {text}");
        } else {
            tracing::warn!(
                ?kind,
                "{command} {text}. Further such failures are logged at debug level"
            );
        }
    }
}
