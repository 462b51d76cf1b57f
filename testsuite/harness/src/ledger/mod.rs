//! Records the IDEM calls of a test's clients, and checks that no fault has undone or repeated an operation.
//!
//! A test with a single fault makes the calls itself with [`Ledger::step`]. [`crate::writers`] makes concurrent calls.
//! The testsuite's oracle covers the other commands.

mod call;
mod check;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;

pub(crate) use self::call::is_kept;
use self::call::key_name;
pub use self::call::{Action, Call, Outcome};
use crate::process::Client;

/// The writers count their keys from 0, and a test can use both kinds of clients on one server.
const FIRST_STEP_KEY: u64 = 1_000_000;

/// The calls of all clients.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The calls in the order of their ends.
    pub calls: Vec<Call>,
}

/// Why a step failed.
#[derive(Debug)]
pub enum StepError {
    /// No reply arrived, so the outcome is unknown.
    Lost,
    /// The server replied with an error, such as `MISCONF`, and wrote nothing.
    Refused(String),
}

impl Ledger {
    /// Begins and completes one new key with a result of `result_bytes` bytes.
    pub fn step(&mut self, client: &mut Client, result_bytes: usize) -> Result<(), StepError> {
        let key = self.calls.last().map_or(FIRST_STEP_KEY, |call| call.key + 1);
        let actions = [Action::Begin, Action::Inspect, Action::Complete(result_bytes)];
        for action in actions.into_iter().chain(is_kept(key).then_some(Action::Inspect)) {
            let call = Call::make(client, key, key, action);
            self.calls.push(call.clone());
            match &call.outcome {
                Outcome::Acknowledged(_) => {
                    assert!(action == Action::Inspect || call.has_written(), "{call:?}")
                }
                Outcome::Refused(error) if action != Action::Inspect => {
                    return Err(StepError::Refused(error.clone()));
                }
                Outcome::Refused(_) => panic!("a read was refused: {call:?}"),
                Outcome::Unknown | Outcome::Broken(_) => return Err(StepError::Lost),
            }
        }
        Ok(())
    }

    /// Runs `count` steps and stops at the first failure.
    pub fn steps(&mut self, client: &mut Client, result_bytes: usize, count: usize) -> Result<(), StepError> {
        (0..count).try_for_each(|_| self.step(client, result_bytes))
    }

    /// The number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.calls.iter().filter(|call| call.has_written()).count()
    }

    /// All keys, including those whose BEGIN failed.
    pub fn keys(&self) -> Vec<String> {
        let keys = BTreeSet::from_iter(self.calls.iter().map(|call| call.key));
        keys.into_iter().map(key_name).collect()
    }

    /// A key whose completion was acknowledged.
    pub fn completed_key(&self) -> Option<String> {
        let completion = self.calls.iter().find(|call| call.replied(":1"))?;
        Some(key_name(completion.key))
    }

    /// The longest time without an acknowledged write, from `start` to the last such write.
    pub fn longest_gap(&self, mut start: Instant) -> Duration {
        let writes = self.calls.iter().filter(|call| call.has_written());
        let gaps = writes.map(|call| call.ended - std::mem::replace(&mut start, call.ended));
        gaps.max().unwrap_or(Duration::MAX)
    }

    /// Asserts that [`Ledger::violations`] finds nothing, and prints the totals.
    #[track_caller]
    pub fn check(&self, client: &mut Client) {
        self.check_with(|command| client.ask(command));
    }

    /// Like [`Ledger::check`]. `ask` sends a command to the owner of its key.
    #[track_caller]
    pub fn check_with(&self, ask: impl FnMut(&str) -> Value) {
        let violations = check::violations(&self.calls, ask);
        assert!(
            violations.is_empty(),
            "{} violations, first: {:#?}",
            violations.len(),
            &violations[..violations.len().min(5)]
        );
        let count = |filter: fn(&&Call) -> bool| self.calls.iter().filter(filter).count();
        eprintln!(
            "{} writes acknowledged, {} calls refused, {} unknown: 0 lost, 0 acquired twice",
            self.acknowledged(),
            count(|call| call.was_refused_with("")),
            count(|call| call.outcome == Outcome::Unknown)
        );
    }

    /// One line for each call that contradicts another call or the server's records.
    pub fn violations(&self, client: &mut Client) -> Vec<String> {
        check::violations(&self.calls, |command| client.ask(command))
    }

    /// The first of the [`Ledger::violations`].
    pub fn differences(&self, client: &mut Client) -> Result<(), String> {
        self.violations(client).into_iter().next().map_or(Ok(()), Err)
    }
}
