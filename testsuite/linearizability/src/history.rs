//! Writes calls for Porcupine, each as one line of JSON. `checker/history.go` reads the lines.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use idem_harness::model::{Action, Call, Keys, Outcome};
use idem_harness::nodes::text;
use idem_protocol::resp::value::Value;
use serde_json::json;

/// The name of the history in the output directory.
pub(crate) const HISTORY_FILE: &str = "history.jsonl";

/// The number of commands by outcome, such as `BEGIN acquired`, `error MOVED` or `no reply`.
pub(crate) type Outcomes = BTreeMap<String, u64>;

pub(crate) struct History {
    /// All clients share this monotonic clock.
    origin: Instant,
    written: Mutex<Written>,
}

struct Written {
    file: File,
    outcomes: Outcomes,
}

impl History {
    pub(crate) fn create(out: &Path) -> History {
        let file = File::create(out.join(HISTORY_FILE)).expect("the output directory is writable");
        History {
            origin: Instant::now(),
            written: Mutex::new(Written {
                file,
                outcomes: Outcomes::new(),
            }),
        }
    }

    /// Counts the call, and writes it if Porcupine's model knows its key.
    pub(crate) fn write(&self, call: &Call) {
        let (action, attempt) = match &call.command.action {
            Action::Begin(attempt, _) => ("BEGIN", Some(attempt)),
            Action::Complete(attempt, _) => ("COMPLETE", Some(attempt)),
            Action::Abort(attempt) => ("ABORT", Some(attempt)),
            Action::Inspect => ("INSPECT", None),
            Action::ExtendHold(..) | Action::ExtendTtl(..) => ("EXTEND", None),
            _ => ("IDEMMERGE", None),
        };
        let reply = match &call.outcome {
            Outcome::Answered(reply) => Some(render(reply)),
            Outcome::Refused(error) => Some(format!("-{error}")),
            _ => None,
        };
        let mut written = self.lock();
        *written
            .outcomes
            .entry(outcome(action, reply.as_deref()))
            .or_default() += 1;
        if !call.command.key.starts_with(Keys::Timeless.prefix()) {
            return;
        }
        let mut line = json!({
            "client": call.client,
            "node": call.node,
            "key": call.command.key.replace(':', "-"),
            "action": action,
            "fingerprint": attempt.map(|attempt| &attempt.fingerprint),
            "owner": attempt.map(|attempt| &attempt.owner),
            "start_ns": (call.sent - self.origin).as_nanos(),
            "end_ns": (call.ended - self.origin).as_nanos(),
            "reply": reply,
        });
        match &call.command.action {
            Action::Begin(_, begin) if begin.is_retryable => line["options"] = json!(["RETRYABLE"]),
            Action::Complete(_, result) => {
                line["result"] = json!(String::from_utf8_lossy(&result.to_bytes()))
            }
            _ => {}
        }
        written
            .file
            .write_all(format!("{line}\n").as_bytes())
            .expect("the disk has room for the history");
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        self.lock().outcomes.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Written> {
        self.written.lock().expect("no client has panicked")
    }
}

/// Porcupine's model has no clock, so it gets no times from INSPECT.
fn render(reply: &Value) -> String {
    let fields = ["state", "fingerprint", "owner"].map(|name| reply.entry(name.as_bytes()).map(text));
    match fields {
        [Some(state), Some(fingerprint), Some(owner)] => format!("[{state} {fingerprint} {owner}]"),
        _ => text(reply),
    }
}

fn outcome(action: &str, reply: Option<&str>) -> String {
    let Some(reply) = reply else {
        return "no reply".to_owned();
    };
    let first_word = reply
        .trim_matches(['[', ']', ':'])
        .split(' ')
        .next()
        .unwrap_or_default();
    match first_word.strip_prefix('-') {
        Some(code) => format!("error {code}"),
        None => format!("{action} {first_word}"),
    }
}
