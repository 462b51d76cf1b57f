//! One IDEM command of a test's client, and its outcome.

use std::net::SocketAddr;
use std::time::Instant;

use idem_protocol::resp::value::Value;

use crate::nodes::text;
use crate::process::{Client, ClientError};

/// Longer than any test, and shorter than the clock differences that the tests use.
pub(super) const TTL_MS: u64 = 1_800_000;

/// Every other key is begun as the libraries do it. Its hold equals its TTL, so no operation is abandoned.
pub(crate) fn is_kept(key: u64) -> bool {
    key.is_multiple_of(2)
}

/// An action of IDEM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The first call of each attempt.
    Begin,
    /// Repeats an attempt's BEGIN with RETRYABLE, on any node.
    Retry,
    /// Reads the deadline after `acquired`, and after the COMPLETE of a kept record.
    Inspect,
    /// Stores a result that names the owner, repeated or cut to this many bytes.
    Complete(usize),
}

impl Action {
    /// The command, with single spaces between its arguments.
    pub(super) fn command(self, key: u64, owner: u64) -> String {
        let (is_kept, key) = (is_kept(key), key_name(key));
        match self {
            Action::Begin | Action::Retry if is_kept => {
                // An operation of age 0 is never in doubt.
                let age = if owner.is_multiple_of(3) { " AGE 0" } else { "" };
                format!("IDEM {key} BEGIN f {owner} {TTL_MS} HOLD {TTL_MS} KEEP{age} RETRYABLE FENCE")
            }
            Action::Begin => format!("IDEM {key} BEGIN f {owner} {TTL_MS}"),
            Action::Retry => format!("IDEM {key} BEGIN f {owner} {TTL_MS} RETRYABLE"),
            Action::Inspect => format!("IDEM {key} INSPECT"),
            Action::Complete(bytes) => format!("IDEM {key} COMPLETE f {owner} {}", result(owner, bytes)),
        }
    }

    pub(super) fn completes(self) -> bool {
        matches!(self, Action::Complete(_))
    }
}

pub(super) fn key_name(key: u64) -> String {
    format!("ledger:{key}")
}

/// Each owner has another result, so that the check detects swapped results.
pub(super) fn result(owner: u64, bytes: usize) -> String {
    let unit = format!("{owner}-result.");
    let mut result = unit.repeat(bytes.div_ceil(unit.len()));
    result.truncate(bytes);
    result
}

/// The outcome of a call, as its client knows it.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The node replied. No failure may undo what the reply reveals.
    Acknowledged(Value),
    /// The node replied with this error, so the command must have no effect.
    Refused(String),
    /// The connection closed. The command may or may not have taken effect.
    Unknown,
    /// The node sent invalid bytes, or neither replied nor closed the connection.
    Broken(String),
}

/// One command and its outcome.
#[derive(Clone, Debug)]
pub struct Call {
    /// The node that received it. `None` for a Unix socket.
    pub node: Option<SocketAddr>,
    /// The number of the key.
    pub key: u64,
    /// The number of the attempt.
    pub owner: u64,
    /// The action.
    pub action: Action,
    /// The outcome.
    pub outcome: Outcome,
    /// A time before the send.
    pub sent: Instant,
    /// A time after the outcome.
    pub ended: Instant,
}

impl Call {
    /// Sends the command and waits for its outcome.
    pub(crate) fn make(client: &mut Client, key: u64, owner: u64, action: Action) -> Call {
        let (command, sent) = (action.command(key, owner), Instant::now());
        let outcome = match client.call(&Vec::from_iter(command.split(' ').map(str::as_bytes))) {
            Ok(Value::Error(error)) => Outcome::Refused(error),
            Ok(reply) => Outcome::Acknowledged(reply),
            Err(ClientError::Closed | ClientError::Io(_)) => Outcome::Unknown,
            Err(error) => Outcome::Broken(error.to_string()),
        };
        Call {
            node: client.server_address(),
            key,
            owner,
            action,
            outcome,
            sent,
            ended: Instant::now(),
        }
    }

    pub(crate) fn replied(&self, expected: &str) -> bool {
        matches!(&self.outcome, Outcome::Acknowledged(reply) if text(reply) == expected)
    }

    /// With FENCE, a token and an age follow the word.
    pub(crate) fn has_acquired(&self) -> bool {
        matches!(&self.outcome, Outcome::Acknowledged(reply) if text(reply).starts_with("[acquired"))
    }

    /// Whether the node acknowledged a new record.
    pub fn has_written(&self) -> bool {
        self.action == Action::Begin && self.has_acquired() || self.replied(":1")
    }

    /// Whether the node replied with an error that begins with `code`.
    pub fn was_refused_with(&self, code: &str) -> bool {
        matches!(&self.outcome, Outcome::Refused(error) if error.starts_with(code))
    }
}
