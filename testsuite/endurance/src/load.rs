//! The harness's workload at a steady rate, and a resolver for the records that would never expire.
//!
//! A pending record with KEEP stays until a client ends it, and so does a string. Without the resolver, they would pile up
//! and look like a leak. Its reads also show a lost write to the model before the record expires.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use idem_harness::cluster::{Cluster, Writers};
use idem_harness::ledger::Ledger;
use idem_harness::model::{Action, Attempt, Begin, Call, Keys, Payload, Workload};
use idem_harness::nodes::Node;
use idem_harness::process::Client;

/// The edits of results cause tombstones and compactions, and their large payloads fill the segments.
const KEYS: [Keys; 5] = [Keys::Jobs, Keys::Edited, Keys::Jobs, Keys::Edited, Keys::Brief];
/// The resolver's client numbers begin here, above those of the writers.
const FIRST_RESOLVER: u64 = 1000;

pub(crate) struct Load {
    writers: Writers,
    retention_ms: u64,
    /// Each pass is a new client, so that its reads count only if the node was the primary during that pass.
    resolver: u64,
    last_pass: Instant,
    /// The keys that the writers have used since the resolver last visited them.
    unresolved: BTreeSet<String>,
}

impl Load {
    pub(crate) fn start(cluster: &Cluster, retention: Duration, seed: u64) -> Load {
        let retention_ms = u64::try_from(retention.as_millis()).expect("a retention lasts minutes");
        Load {
            last_pass: Instant::now(),
            writers: Writers::steady(cluster, Workload::with_retention(&KEYS, retention_ms), seed),
            retention_ms,
            resolver: FIRST_RESOLVER,
            unresolved: BTreeSet::new(),
        }
    }

    /// Asserts that the writers make progress, and resolves their keys. A pass stops early if the primary changes, or if it
    /// takes a whole retention. It leaves its other keys to the next pass.
    pub(crate) fn resolve(&mut self, primary: &Node) {
        self.writers.advance();
        let since = std::mem::replace(&mut self.last_pass, Instant::now());
        let calls = self.writers.since(since).calls.into_iter();
        let of_writers = calls.filter(|call| call.client < FIRST_RESOLVER);
        self.unresolved.extend(of_writers.map(|call| call.command.key));
        self.resolver += 1;
        let mut connection = primary.client();
        while let Some(key) = self.unresolved.first()
            && self.last_pass.elapsed() < Duration::from_millis(self.retention_ms)
            && self.resolve_key(key, &mut connection).is_some()
        {
            self.unresolved.pop_first();
        }
    }

    /// Deletes a string, completes a pending record, or replays a result. `None` unless the node has executed the commands.
    fn resolve_key(&self, key: &str, connection: &mut Client) -> Option<()> {
        let mut send = |action: Action| self.writers.send(connection, self.resolver, action.on(key));
        let inspection = send(Action::Inspect);
        let fields = inspection.reply()?;
        let field = |name: &str| str::from_utf8(fields.entry(name.as_bytes())?.as_bytes()?).ok();
        if inspection.has_error("WRONGTYPE") {
            return send(Action::Delete).reply().map(drop);
        }
        let Some(state) = field("state") else {
            return Some(());
        };
        let mut attempt = Attempt {
            fingerprint: field("fingerprint")?.to_owned(),
            owner: field("owner")?.to_owned(),
        };
        let action = if state == "pending" {
            let result = Payload::new(&format!("{}-resolved", attempt.owner), 0);
            Action::Complete(attempt, result)
        } else {
            attempt.owner = format!("duplicate{}", self.resolver);
            Action::Begin(attempt, Begin::plain(self.retention_ms))
        };
        send(action).reply().map(drop)
    }

    /// Waits for the calls in flight, and returns all calls.
    pub(crate) fn stop(self) -> Ledger {
        self.writers.stop()
    }
}

/// The replies that show whether a run has tested what it should.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    pub(crate) answers: usize,
    pub(crate) grants: usize,
    /// Grants of a job whose result has expired.
    pub(crate) grants_after_expiry: usize,
    /// Replays of a job's result in the second half of its retention. The memory for results is far too small for those.
    pub(crate) late_replays: usize,
}

impl Outcomes {
    pub(crate) fn of(calls: &[Call], retention: Duration) -> Outcomes {
        let mut outcomes = Outcomes::default();
        // No client deletes a job, so only its expiry ends its result.
        let mut completed_jobs = HashMap::<&str, Instant>::new();
        for call in calls {
            outcomes.answers += usize::from(call.reply().is_some());
            let key = call.command.key.as_str();
            let result_age = completed_jobs
                .get(key)
                .and_then(|completed| call.sent.checked_duration_since(*completed));
            match (&call.command.action, call.word(0)) {
                (Action::Complete(..), _) if call.has_written() && key.starts_with(Keys::Jobs.prefix()) => {
                    completed_jobs.entry(key).or_insert(call.ended);
                }
                (Action::Begin(..), Some("acquired")) => {
                    outcomes.grants += 1;
                    if result_age.is_some() {
                        outcomes.grants_after_expiry += 1;
                        completed_jobs.remove(key);
                    }
                }
                (Action::Begin(..), Some("completed")) if result_age > Some(retention / 2) => {
                    outcomes.late_replays += 1;
                }
                // The result has expired, and a BEGIN that did not get `acquired` has created a new record.
                (Action::Begin(..), Some("pending" | "abandoned")) if result_age.is_some() => {
                    completed_jobs.remove(key);
                }
                _ => {}
            }
        }
        outcomes
    }
}
