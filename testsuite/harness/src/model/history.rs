//! A history is a list of calls. Each test records one, whether its server is a process or a simulation.

use std::net::SocketAddr;
use std::time::Instant;

use idem_protocol::resp::value::Value;

use super::command::{Action, Command};

/// A fault can cause these errors, and each one promises that the command was not executed.
const REFUSALS: [&str; 6] = [
    "CLUSTERDOWN",
    "LOADING",
    "MISCONF",
    "MOVED",
    "NOREPLICAS",
    "READONLY",
];

/// The outcome of a call, as its client knows it.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The node has executed the command. No failure may undo what the reply reveals.
    ///
    /// This includes all errors that are not refusals, because the model must explain them.
    Answered(Value),
    /// The node has sent an error that a fault can cause, so the command must have no effect.
    Refused(String),
    /// No reply has arrived. The command can take effect at any later time, or never.
    Unknown,
    /// No reply has arrived, and the process has ended since. The command took effect by the call's end, or never.
    Interrupted,
    /// The node has neither replied nor closed the connection.
    TimedOut,
}

impl From<Value> for Outcome {
    fn from(reply: Value) -> Outcome {
        match reply {
            Value::Error(error) if REFUSALS.iter().any(|code| error.starts_with(code)) => {
                Outcome::Refused(error)
            }
            reply => Outcome::Answered(reply),
        }
    }
}

/// One command and its outcome.
#[derive(Clone, Debug)]
pub struct Call {
    /// A command runs after all answered ones that its client has sent before it, even in a pipeline.
    pub client: u64,
    /// The node that received the command, if it has a TCP address.
    pub node: Option<SocketAddr>,
    /// The command.
    pub command: Command,
    /// The outcome.
    pub outcome: Outcome,
    /// A time before the send.
    pub sent: Instant,
    /// A time after the outcome.
    pub ended: Instant,
}

impl Call {
    /// The client of a test's own steps and of its final reads.
    pub(crate) const MAIN_CLIENT: u64 = u64::MAX;

    /// The reply, if the node has executed the command.
    pub fn reply(&self) -> Option<&Value> {
        match &self.outcome {
            Outcome::Answered(reply) => Some(reply),
            _ => None,
        }
    }

    /// One word of a reply to BEGIN or IDEMMERGE.
    pub fn word(&self, index: usize) -> Option<&str> {
        str::from_utf8(self.reply()?.as_items()?.get(index)?.as_bytes()?).ok()
    }

    /// Whether the node has confirmed a BEGIN or a COMPLETE.
    pub fn has_written(&self) -> bool {
        match self.command.action {
            Action::Begin(..) => self.word(0) == Some("acquired"),
            Action::Complete(..) => self.reply() == Some(&Value::Int(1)),
            _ => false,
        }
    }

    /// Whether the node could not read the key. A merge must continue then, so it gets `differs` without an attempt.
    pub fn has_met_unreadable_key(&self) -> bool {
        self.has_error("IOERR") || (self.word(0) == Some("differs") && self.word(1).is_none())
    }

    /// Whether the node has replied with an error that begins with `code`.
    pub fn has_error(&self, code: &str) -> bool {
        match &self.outcome {
            Outcome::Refused(error) | Outcome::Answered(Value::Error(error)) => error.starts_with(code),
            _ => false,
        }
    }
}
