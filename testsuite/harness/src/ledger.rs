//! Records the acknowledged IDEM transitions of one sequential client, for tests that inject a single fault.
//!
//! The testsuite's oracle handles concurrent clients and random kills.

use idem_protocol::resp::value::Value;

use crate::process::{Client, ClientError};

const TTL_MS: i64 = 3_600_000;
const FINGERPRINT: &[u8] = b"fingerprint";

/// The operations sent so far, with the outcome of each BEGIN and COMPLETE.
#[derive(Debug, Default)]
pub struct Ledger {
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    key: String,
    result: Vec<u8>,
    begun: Outcome,
    deadline_ms: Option<i64>,
    completed: Outcome,
}

/// The outcome of one transition, as the client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    NotSent,
    Unknown,
    Acknowledged,
    /// The server replied with an error, so the transition did not happen.
    Refused,
}

/// Why a step failed.
#[derive(Debug)]
pub enum StepError {
    /// No reply arrived, so the outcome is unknown.
    Lost(ClientError),
    /// The server replied with an error, such as `MISCONF`, and wrote nothing.
    Refused(String),
}

impl Ledger {
    /// Begins and completes one new key with a result of `result_bytes` bytes.
    pub fn step(&mut self, client: &mut Client, result_bytes: usize) -> Result<(), StepError> {
        let key = format!("ledger:{}", self.entries.len());
        // Each key gets a different result, so that the check detects swapped results.
        let result = key.bytes().cycle().take(result_bytes).collect();
        self.entries.push(Entry {
            key,
            result,
            begun: Outcome::NotSent,
            deadline_ms: None,
            completed: Outcome::NotSent,
        });
        self.entries.last_mut().expect("it was just pushed").step(client)
    }

    /// Runs `count` steps and stops at the first failure.
    pub fn steps(&mut self, client: &mut Client, result_bytes: usize, count: usize) -> Result<(), StepError> {
        (0..count).try_for_each(|_| self.step(client, result_bytes))
    }

    /// The number of acknowledged transitions.
    pub fn acknowledged(&self) -> usize {
        let outcome = self
            .entries
            .iter()
            .flat_map(|entry| [entry.begun, entry.completed]);
        outcome
            .filter(|outcome| *outcome == Outcome::Acknowledged)
            .count()
    }

    /// All keys, including those whose BEGIN failed.
    pub fn keys(&self) -> Vec<String> {
        self.entries.iter().map(|entry| entry.key.clone()).collect()
    }

    /// A key whose completion was acknowledged.
    pub fn completed_key(&self) -> Option<&str> {
        self.entries
            .iter()
            .find(|entry| entry.completed == Outcome::Acknowledged)
            .map(|entry| entry.key.as_str())
    }

    /// Asserts that every acknowledged transition is present with its exact deadline and result, and that no refused
    /// one is.
    pub fn check(&self, client: &mut Client) {
        self.differences(client)
            .unwrap_or_else(|difference| panic!("{difference}"));
    }

    /// Like [`Ledger::check`], but returns the first difference.
    pub fn differences(&self, client: &mut Client) -> Result<(), String> {
        self.entries.iter().try_for_each(|entry| {
            let outcome = (entry.begun, entry.completed);
            entry.check(client).map_err(|difference| {
                format!("{}: {difference} (BEGIN and COMPLETE: {outcome:?})", entry.key)
            })
        })
    }
}

impl Entry {
    fn step(&mut self, client: &mut Client) -> Result<(), StepError> {
        let (key, owner) = (self.key.as_bytes(), self.owner());
        let ttl = TTL_MS.to_string();
        self.begun = Outcome::Unknown;
        match client
            .call(&[b"IDEM", key, b"BEGIN", FINGERPRINT, &owner, ttl.as_bytes()])
            .map_err(StepError::Lost)?
        {
            Value::Array(items) if items == [Value::Bulk(b"acquired".to_vec())] => {
                self.begun = Outcome::Acknowledged
            }
            Value::Error(text) => {
                self.begun = Outcome::Refused;
                return Err(StepError::Refused(text));
            }
            other => panic!("BEGIN {} answered {other:?}", self.key),
        }
        let inspection = client
            .call(&[b"IDEM", key, b"INSPECT"])
            .map_err(StepError::Lost)?;
        self.deadline_ms = inspection.entry(b"deadline_ms").and_then(Value::as_int);
        assert!(
            self.deadline_ms.is_some(),
            "INSPECT {} answered {inspection:?}",
            self.key
        );
        self.completed = Outcome::Unknown;
        let reply = client.call(&[b"IDEM", key, b"COMPLETE", FINGERPRINT, &owner, &self.result]);
        match reply.map_err(StepError::Lost)? {
            Value::Int(1) => {
                self.completed = Outcome::Acknowledged;
                Ok(())
            }
            Value::Error(text) => {
                self.completed = Outcome::Refused;
                Err(StepError::Refused(text))
            }
            other => panic!("COMPLETE {} answered {other:?}", self.key),
        }
    }

    fn owner(&self) -> Vec<u8> {
        format!("owner of {}", self.key).into_bytes()
    }

    fn check(&self, client: &mut Client) -> Result<(), String> {
        let inspection = client
            .call(&[b"IDEM", self.key.as_bytes(), b"INSPECT"])
            .map_err(|error| error.to_string())?;
        let is_completed = match inspection.entry(b"state").and_then(Value::as_bytes) {
            None if inspection == Value::Null && self.begun != Outcome::Acknowledged => return Ok(()),
            Some(b"pending") if may_have_happened(self.begun) && self.completed != Outcome::Acknowledged => {
                false
            }
            Some(b"completed") if may_have_happened(self.begun) && may_have_happened(self.completed) => true,
            _ => return Err(format!("INSPECT answered {inspection:?}")),
        };
        if inspection.entry(b"owner").and_then(Value::as_bytes) != Some(&self.owner()) {
            return Err(format!("the owner changed: {inspection:?}"));
        }
        let deadline = inspection.entry(b"deadline_ms").and_then(Value::as_int);
        if deadline.is_none() || self.deadline_ms.is_some_and(|earlier| Some(earlier) != deadline) {
            return Err(format!(
                "the deadline is {deadline:?}, but was {:?}",
                self.deadline_ms
            ));
        }
        if is_completed {
            let reply = client.call(&[
                b"IDEM",
                self.key.as_bytes(),
                b"BEGIN",
                FINGERPRINT,
                b"another owner",
                b"1000",
            ]);
            let expected = Value::Array(vec![
                Value::Bulk(b"completed".to_vec()),
                Value::Bulk(self.result.clone()),
            ]);
            if reply.map_err(|error| error.to_string())? != expected {
                return Err("the result changed".to_owned());
            }
        }
        Ok(())
    }
}

fn may_have_happened(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Unknown | Outcome::Acknowledged)
}
