//! Checks after the restart that the server's state agrees with every reply in the ledger.

use idem_protocol::resp::value::Value;

use super::client::{Client, bulks, format_reply};
use super::writers::{Ledger, Operation, Outcome, TTL_MS};
use crate::failure::Failure;

/// The tolerance between the server's clock and the demo's.
const CLOCK_MARGIN_MS: u64 = 1000;

/// The result of a successful check.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Acknowledged transitions that were recovered.
    pub(super) verified: u64,
    /// Transitions in flight at the kill that took effect.
    pub(super) unknown_applied: u64,
}

/// Checks every operation and fails on the first mismatch.
pub(super) fn check(client: &mut Client, ledger: &Ledger) -> Result<Counts, Failure> {
    let mut counts = Counts::default();
    for operation in &ledger.0 {
        let found = client.call(&["IDEM", &operation.name, "INSPECT"])?;
        let wrong = |what: String| Failure::new(format!("{}: {what}", operation.name));
        let state = match &found {
            Value::Null if operation.begin == Outcome::Acknowledged => {
                return Err(wrong(
                    "BEGIN was acknowledged, but the record is missing".to_owned(),
                ));
            }
            Value::Null => continue,
            found => check_record(operation, found).map_err(wrong)?,
        };
        let completed = state == "completed";
        for (outcome, done) in [(operation.begin, true), (operation.complete, completed)] {
            match outcome {
                Outcome::Acknowledged if done => counts.verified += 1,
                Outcome::Acknowledged => {
                    return Err(wrong(format!(
                        "COMPLETE was acknowledged, but the record is {state}"
                    )));
                }
                Outcome::Unknown => counts.unknown_applied += u64::from(done),
                Outcome::NotSent if done => {
                    return Err(wrong(
                        "the record is completed, but no client sent COMPLETE".to_owned(),
                    ));
                }
                Outcome::NotSent => {}
            }
        }
        if completed {
            // A duplicate from another worker must get the stored result.
            let replay = client.call(&[
                "IDEM",
                &operation.name,
                "BEGIN",
                &operation.fingerprint(),
                "another-attempt",
                "1000",
            ])?;
            if replay != bulks(&["completed", &operation.result()]) {
                return Err(wrong(format!("wrong replay: {}", format_reply(&replay))));
            }
        }
    }
    Ok(counts)
}

/// Compares the reply to INSPECT with the arguments of BEGIN. Returns the state.
fn check_record(operation: &Operation, found: &Value) -> Result<String, String> {
    let text = |field: &str| {
        let value = found.entry(field.as_bytes()).and_then(Value::as_bytes);
        value
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
            .ok_or_else(|| format!("INSPECT has no {field}: {}", format_reply(found)))
    };
    for (field, sent) in [
        ("fingerprint", operation.fingerprint()),
        ("owner", operation.owner()),
    ] {
        let stored = text(field)?;
        if stored != sent {
            return Err(format!("the {field} is {stored} instead of {sent}"));
        }
    }
    let deadline = found
        .entry(b"deadline_ms")
        .and_then(Value::as_int)
        .ok_or("the record has no deadline")?;
    if let Some(known) = operation.deadline_ms
        && known != deadline
    {
        return Err(format!(
            "the deadline is {deadline}, but was {known} before the crash"
        ));
    }
    let (sent, answered) = operation.begin_window_ms;
    let earliest = (sent + TTL_MS).saturating_sub(CLOCK_MARGIN_MS);
    let latest = answered.saturating_add(TTL_MS).saturating_add(CLOCK_MARGIN_MS);
    if !u64::try_from(deadline).is_ok_and(|ms| (earliest..=latest).contains(&ms)) {
        return Err(format!(
            "the deadline {deadline} is not between {earliest} and {latest}"
        ));
    }
    text("state")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation() -> Operation {
        Operation {
            name: "k".to_owned(),
            begin: Outcome::Acknowledged,
            complete: Outcome::NotSent,
            begin_window_ms: (1_000_000, 1_000_005),
            deadline_ms: None,
        }
    }

    fn found(owner: &str, deadline: i64) -> Value {
        let bulk = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        Value::Array(vec![
            bulk("state"),
            bulk("pending"),
            bulk("fingerprint"),
            bulk("request-k"),
            bulk("owner"),
            bulk(owner),
            bulk("deadline_ms"),
            Value::Int(deadline),
        ])
    }

    #[test]
    fn a_wrong_owner_and_a_wrong_deadline_are_noticed() {
        let exact = Operation {
            deadline_ms: Some(1_600_003),
            ..operation()
        };
        for (operation, owner, deadline, right) in [
            (operation(), "attempt-k", 1_600_003, true),
            (operation(), "attempt-j", 1_600_003, false),
            (operation(), "attempt-k", 0, false),
            (operation(), "attempt-k", 1_598_999, false),
            (operation(), "attempt-k", 1_601_006, false),
            (exact.clone(), "attempt-k", 1_600_003, true),
            (exact, "attempt-k", 1_600_004, false),
        ] {
            let checked = check_record(&operation, &found(owner, deadline));
            assert_eq!(checked.is_ok(), right, "{owner} {deadline}: {checked:?}");
        }
        assert!(check_record(&operation(), &Value::Array(Vec::new())).is_err());
    }
}
