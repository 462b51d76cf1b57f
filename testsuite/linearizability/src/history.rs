//! Writes each command that was sent as one line of JSON. `checker/history.go` reads the lines.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use serde_json::json;

use crate::command::{Action, Command};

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

    /// Records `command` with the times before and after `send`, which returns the reply if one came.
    pub(crate) fn record(
        &self,
        client: u64,
        node: SocketAddr,
        command: &Command,
        send: impl FnOnce() -> Option<String>,
    ) -> Option<String> {
        let start = self.origin.elapsed();
        let reply = send();
        let end = self.origin.elapsed();
        let mut line = json!({
            "client": client,
            "node": node,
            "key": command.key_name(),
            "action": command.action.name(),
            "fingerprint": command.attempt.fingerprint,
            "owner": command.attempt.owner,
            "start_ns": start.as_nanos(),
            "end_ns": end.as_nanos(),
            "reply": reply,
        });
        match &command.action {
            Action::Begin { options } => line["options"] = json!(options),
            Action::Complete { result } => line["result"] = json!(result),
            Action::Abort => {}
        }
        let line = format!("{line}\n");
        let mut written = self.lock();
        written
            .file
            .write_all(line.as_bytes())
            .expect("the disk has room for the history");
        *written
            .outcomes
            .entry(outcome(command, reply.as_deref()))
            .or_default() += 1;
        reply
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        self.lock().outcomes.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Written> {
        self.written.lock().expect("no client has panicked")
    }
}

fn outcome(command: &Command, reply: Option<&str>) -> String {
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
        None => format!("{} {first_word}", command.action.name()),
    }
}
