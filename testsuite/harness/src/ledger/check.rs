//! Checks calls against each other and against the final records.
//!
//! No record expires or is removed during a test, and each attempt has its own owner. The final owner of a key therefore
//! names the only attempt that may have acquired it.

use std::collections::BTreeMap;

use idem_protocol::Deadline;
use idem_protocol::resp::value::Value;

use super::call::{Action, Call, Outcome, TTL_MS, is_kept, result};
use crate::nodes::text;

/// One line for each call that contradicts another call or its record. `ask` sends a command to the owner of its key.
pub(super) fn violations(calls: &[Call], mut ask: impl FnMut(&str) -> Value) -> Vec<String> {
    let mut by_key = BTreeMap::<u64, Vec<&Call>>::new();
    for call in calls {
        by_key.entry(call.key).or_default().push(call);
    }
    let mut violations = Vec::new();
    for (key, calls) in by_key {
        let record = match Record::read(&mut ask, key) {
            Ok(record) => record,
            Err(reply) => {
                violations.push(format!("invalid record: INSPECT of key {key} answered {reply:?}"));
                continue;
            }
        };
        for call in &calls {
            let found = [
                against_calls(call, &calls),
                against_record(call, &calls, record.as_ref()),
            ];
            for violation in found.into_iter().flatten() {
                let line = format!("{violation}: {call:?}; the record is {record:?}");
                // A result can have a megabyte.
                violations.push(line.chars().take(1000).collect());
            }
        }
    }
    violations
}

/// The final state of one key.
#[derive(Debug)]
struct Record {
    owner: String,
    deadline_ms: u64,
    /// The reply to a further BEGIN, if the record is completed.
    replay: Option<String>,
}

impl Record {
    /// The error is a reply that describes no valid record.
    fn read(mut ask: impl FnMut(&str) -> Value, key: u64) -> Result<Option<Record>, Value> {
        let fields = ask(&Action::Inspect.command(key, 0));
        if fields == Value::Null {
            return Ok(None);
        }
        let field = |name: &str| fields.entry(name.as_bytes()).map(text);
        let (Some(owner), Some(deadline_ms), Some(state)) =
            (field("owner"), number(&fields, "deadline_ms"), field("state"))
        else {
            return Err(fields);
        };
        if !has_valid_deadline(key, &fields) {
            return Err(fields);
        }
        let replay = (state != "pending").then(|| text(&ask(&Action::Begin.command(key, u64::MAX))));
        Ok(Some(Record {
            owner,
            deadline_ms,
            replay,
        }))
    }
}

fn number(fields: &Value, name: &str) -> Option<u64> {
    fields.entry(name.as_bytes())?.as_int()?.try_into().ok()
}

fn shows_kept_record(key: u64, fields: &Value) -> bool {
    is_kept(key) && fields.entry(b"state").and_then(Value::as_bytes) == Some(b"pending")
}

/// A kept record has the eternal deadline. The TTL of any other record counts from a command before the INSPECT.
fn has_valid_deadline(key: u64, fields: &Value) -> bool {
    if shows_kept_record(key, fields) {
        number(fields, "deadline_ms") == Some(Deadline::KEPT.get())
    } else {
        number(fields, "ttl_ms").is_some_and(|ttl_ms| ttl_ms <= TTL_MS)
    }
}

/// Compares an earlier reply to INSPECT with the final record.
fn against_inspection(key: u64, fields: &Value, record: &Record) -> Option<&'static str> {
    if !has_valid_deadline(key, fields) {
        Some("wrong deadline")
    } else if shows_kept_record(key, fields) {
        // The hold ends one TTL after BEGIN, and COMPLETE comes later.
        (Some(record.deadline_ms) < number(fields, "hold_until_ms")).then_some("wrong deadline")
    } else {
        (number(fields, "deadline_ms") != Some(record.deadline_ms)).then_some("deadline changed")
    }
}

fn against_calls(call: &Call, same_key: &[&Call]) -> Option<&'static str> {
    let mut others = same_key.iter().filter(|other| other.owner != call.owner);
    if call.has_acquired() {
        others
            .any(|other| other.has_acquired())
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
        Action::Complete(bytes) => {
            record.owner == call.owner.to_string()
                && record.replay == Some(format!("[completed {}]", result(call.owner, bytes)))
        }
    });
    // Another call of the attempt may have written the record, for example after a redirect.
    let is_repeated = same_key.iter().any(|other| {
        let is_twin = other.action.completes() == call.action.completes();
        other.owner == call.owner && is_twin && other.action != Action::Inspect && !other.was_refused_with("")
    });
    let is_completed = record.is_some_and(|record| record.replay.is_some());
    let has_sent_result = same_key
        .iter()
        .any(|other| other.owner == call.owner && other.action.completes());
    let has_known_owner = |record: &Record| {
        same_key
            .iter()
            .any(|other| other.owner.to_string() == record.owner)
    };
    match (&call.outcome, record) {
        _ if is_applied && is_completed && !has_sent_result => Some("completed without a call"),
        (Outcome::Unknown | Outcome::Refused(_), Some(record)) if !has_known_owner(record) => {
            Some("owner changed")
        }
        (Outcome::Unknown | Outcome::Refused(_), _)
            if call.action.completes() && is_completed && !is_applied =>
        {
            Some("result changed")
        }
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
            Action::Inspect => against_inspection(call.key, reply, record),
            Action::Retry if call.has_acquired() => (!is_applied).then_some("lost"),
            Action::Retry if is_applied && call.replied("[pending]") => Some("pending for its owner"),
            Action::Begin | Action::Retry
                if call.replied("[pending]")
                    || record.replay.as_ref().is_some_and(|replay| call.replied(replay)) =>
            {
                None
            }
            Action::Begin | Action::Retry | Action::Complete(_) => Some("lost"),
        },
    }
}
