//! Checks the replies that the writers received against each other and against the final records.
//!
//! No record expires or is removed during a test, and each attempt has its own owner. The final owner of a key therefore
//! names the only attempt that may have acquired it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;

use crate::nodes::{Node, text};

/// Longer than any test, and shorter than the clock differences that the tests use.
const TTL_MS: u64 = 1_800_000;

/// An action of IDEM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The first call of each attempt.
    Begin,
    /// Repeats an attempt's BEGIN with RETRYABLE, on any node.
    Retry,
    /// Reads the deadline after `acquired`.
    Inspect,
    /// Stores a result that names the owner.
    Complete,
}

impl Action {
    pub(crate) fn command(self, key: u64, owner: u64) -> String {
        match self {
            Action::Begin => format!("IDEM op:{key} BEGIN f {owner} {TTL_MS}"),
            Action::Retry => format!("IDEM op:{key} BEGIN f {owner} {TTL_MS} RETRYABLE"),
            Action::Inspect => format!("IDEM op:{key} INSPECT"),
            Action::Complete => format!("IDEM op:{key} COMPLETE f {owner} result-{owner}"),
        }
    }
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
    /// The node that received it.
    pub node: SocketAddr,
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
    fn replied(&self, expected: &str) -> bool {
        matches!(&self.outcome, Outcome::Acknowledged(reply) if text(reply) == expected)
    }

    /// Whether the node acknowledged a new record.
    pub fn has_written(&self) -> bool {
        self.action == Action::Begin && self.replied("[acquired]") || self.replied(":1")
    }

    /// Whether the node replied with an error that begins with `code`.
    pub fn was_refused_with(&self, code: &str) -> bool {
        matches!(&self.outcome, Outcome::Refused(error) if error.starts_with(code))
    }
}

/// The calls of all writers.
#[derive(Debug, Default)]
pub struct History {
    /// The calls in the order of their ends.
    pub calls: Vec<Call>,
}

impl History {
    /// The longest time without an acknowledged write, from `start` to the last such write.
    pub fn longest_gap(&self, mut start: Instant) -> Duration {
        let writes = self.calls.iter().filter(|call| call.has_written());
        let gaps = writes.map(|call| call.ended - std::mem::replace(&mut start, call.ended));
        gaps.max().unwrap_or(Duration::MAX)
    }

    /// Asserts that [`History::violations`] finds nothing, and prints the totals.
    #[track_caller]
    pub fn check(&self, primary: &Node) {
        let mut client = primary.client();
        self.check_with(|command| client.ask(command));
    }

    /// Like [`History::check`]. `ask` sends a command to the owner of its key.
    #[track_caller]
    pub fn check_with(&self, ask: impl FnMut(&str) -> Value) {
        let violations = self.violations_with(ask);
        assert!(
            violations.is_empty(),
            "{} violations, first: {:#?}",
            violations.len(),
            &violations[..violations.len().min(5)]
        );
        let count = |filter: fn(&&Call) -> bool| self.calls.iter().filter(filter).count();
        eprintln!(
            "{} writes acknowledged, {} calls refused, {} unknown: 0 lost, 0 acquired twice",
            count(|call| call.has_written()),
            count(|call| call.was_refused_with("")),
            count(|call| call.outcome == Outcome::Unknown)
        );
    }

    /// One line for each call that contradicts another call or the records on `primary`.
    pub fn violations(&self, primary: &Node) -> Vec<String> {
        let mut client = primary.client();
        self.violations_with(|command| client.ask(command))
    }

    fn violations_with(&self, mut ask: impl FnMut(&str) -> Value) -> Vec<String> {
        let mut by_key = BTreeMap::<u64, Vec<&Call>>::new();
        for call in &self.calls {
            by_key.entry(call.key).or_default().push(call);
        }
        let mut violations = Vec::new();
        for (key, calls) in by_key {
            let record = Record::read(&mut ask, key);
            for call in &calls {
                for violation in [
                    against_calls(call, &calls),
                    against_record(call, &calls, record.as_ref()),
                ]
                .into_iter()
                .flatten()
                {
                    violations.push(format!("{violation}: {call:?}; the record is {record:?}"));
                }
            }
        }
        violations
    }
}

/// The final state of one key.
#[derive(Debug)]
struct Record {
    owner: String,
    deadline_ms: Option<i64>,
    /// The reply to a further BEGIN.
    replay: String,
}

impl Record {
    fn read(mut ask: impl FnMut(&str) -> Value, key: u64) -> Option<Record> {
        let fields = ask(&Action::Inspect.command(key, 0));
        assert_eq!(fields.as_error(), None);
        Some(Record {
            owner: text(fields.entry(b"owner")?),
            deadline_ms: deadline_ms(&fields),
            replay: text(&ask(&Action::Begin.command(key, u64::MAX))),
        })
    }
}

fn deadline_ms(fields: &Value) -> Option<i64> {
    fields.entry(b"deadline_ms")?.as_int()
}

fn against_calls(call: &Call, same_key: &[&Call]) -> Option<&'static str> {
    let mut others = same_key.iter().filter(|other| other.owner != call.owner);
    if call.replied("[acquired]") {
        others
            .any(|other| other.replied("[acquired]"))
            .then_some("acquired twice")
    } else if call.replied("[pending]") {
        others
            .any(|other| other.ended < call.sent && other.replied(":1"))
            .then_some("stale reply")
    } else {
        None
    }
}

fn against_record(call: &Call, same_key: &[&Call], record: Option<&Record>) -> Option<&'static str> {
    let is_applied = record.is_some_and(|record| match call.action {
        Action::Begin | Action::Retry => record.owner == call.owner.to_string(),
        Action::Inspect => false,
        Action::Complete => record.replay == format!("[completed result-{}]", call.owner),
    });
    // Another call of the attempt may have written the record, for example after a redirect.
    let is_repeated = same_key.iter().any(|other| {
        let is_twin = (other.action == Action::Complete) == (call.action == Action::Complete);
        other.owner == call.owner && is_twin && other.action != Action::Inspect && !other.was_refused_with("")
    });
    match (&call.outcome, record) {
        (Outcome::Unknown, _) => None,
        (Outcome::Broken(_), _) => Some("no valid reply"),
        (Outcome::Refused(_), _) if is_applied && !is_repeated => Some("refused but applied"),
        (Outcome::Refused(_), _) => {
            let is_expected = [
                "READONLY",
                "NOREPLICAS",
                "LOADING",
                "MISCONF",
                "MOVED",
                "CLUSTERDOWN",
            ]
            .iter()
            .any(|code| call.was_refused_with(code));
            (!is_expected).then_some("unexpected error")
        }
        (Outcome::Acknowledged(_), None) => Some("lost"),
        (Outcome::Acknowledged(_), _) if call.has_written() => (!is_applied).then_some("lost"),
        (Outcome::Acknowledged(reply), Some(record)) => match call.action {
            Action::Inspect => (deadline_ms(reply) != record.deadline_ms).then_some("deadline changed"),
            Action::Retry if call.replied("[acquired]") => (!is_applied).then_some("lost"),
            Action::Retry if is_applied && call.replied("[pending]") => Some("pending for its owner"),
            Action::Begin | Action::Retry if call.replied("[pending]") || call.replied(&record.replay) => {
                None
            }
            Action::Begin | Action::Retry | Action::Complete => Some("lost"),
        },
    }
}
