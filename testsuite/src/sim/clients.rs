//! The clients. Each request has a connection of its own.
//!
//! The [`Workload`] of all fault tests makes the features meet, but writes little, because its clients compete for few keys.
//! The result store needs a steady flow of completed operations, and the checks of liveness need writes that must succeed.
//! [`Clients::next_write`] supplies those. The model judges the replies to both.

use idem_engine::Session;
use idem_protocol::Lsn;
use idem_protocol::resp::value::Value;

use super::mix::Mix;
use crate::model::{Action, Attempt, Begin, Call, Command, Keys, Payload, Workload};
use crate::rng::Rng;

const KEY_PREFIX: &str = "key-";
/// The lifetime of every fourth key. The other keys outlive the run, but not a jump to another machine's wall clock.
const SHORT_TTL_MS: u64 = 3000;
const LONG_TTL_MS: u64 = 600_000;
/// The lifetime after a deadline edit. It belongs to another class of files.
pub(super) const EDITED_TTL_MS: u64 = 2_000_000;
/// The length of a result that should fill a small disk.
const LARGE_RESULT_BYTES: usize = 2000;

#[derive(Debug)]
pub(super) struct Request {
    /// Unique in the run.
    pub(super) id: u64,
    pub(super) command: Command,
    pub(super) session: Session,
    pub(super) sent_at: u64,
    /// The newest epoch from which any client had a reply at that time.
    pub(super) known_epoch: u64,
}

/// A primary's reply, and the lsn and read index that it waits for.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) request: Request,
    pub(super) value: Value,
    pub(super) epoch: u64,
    /// The end of the log after the command.
    pub(super) appended: Lsn,
    pub(super) depends_on: Lsn,
    pub(super) read_index: u64,
}

pub(super) struct Clients {
    workload: Workload,
    keys: u64,
    owners: u64,
    acquired: Vec<(String, Attempt)>,
    /// Each completed key that outlives the run gets at most one edit.
    editable: Vec<String>,
    /// Every key expires.
    pub(super) has_short_keys: bool,
    /// Results are large and prompt.
    pub(super) fills_disks: bool,
    /// The clients send nothing.
    pub(super) is_idle: bool,
    /// The time at which the newest successful BEGIN was sent.
    pub(super) acquired_sent_at: u64,
    /// The longest time between a request and its reply.
    pub(super) slowest_reply_ms: u64,
    /// Every command acquires a new key, because a phase measures the time until a write succeeds.
    pub(super) only_writes: bool,
}

impl Default for Clients {
    fn default() -> Clients {
        Clients {
            workload: Workload::new(&[Keys::Jobs, Keys::Brief, Keys::Merged]),
            keys: 0,
            owners: 0,
            acquired: Vec::new(),
            editable: Vec::new(),
            has_short_keys: false,
            fills_disks: false,
            is_idle: false,
            acquired_sent_at: 0,
            slowest_reply_ms: 0,
            only_writes: false,
        }
    }
}

impl Clients {
    pub(super) fn next_command(&mut self, mix: &Mix, rng: &mut Rng) -> Command {
        if mix.has_jobs && !self.only_writes && rng.chance(75) {
            self.workload.next(rng)
        } else {
            self.next_write(rng)
        }
    }

    fn next_write(&mut self, rng: &mut Rng) -> Command {
        if self.fills_disks
            && let Some((key, attempt)) = self.acquired.pop()
        {
            return complete(attempt, LARGE_RESULT_BYTES).on(&key);
        }
        if !self.only_writes && !self.editable.is_empty() && rng.chance(5) {
            let action = [Action::Delete, Action::Prolong(EDITED_TTL_MS)][rng.index(2)].clone();
            return action.on(&self.editable.swap_remove(rng.index(self.editable.len())));
        }
        if !self.only_writes && !self.acquired.is_empty() && rng.chance(25) {
            let (key, attempt) = self.acquired.swap_remove(rng.index(self.acquired.len()));
            return complete(attempt, 0).on(&key);
        }
        let mut is_read = false;
        let key = if self.only_writes || rng.chance(40) {
            self.keys += 1;
            self.keys
        } else {
            let range = rng.pick(&[3, 3, 30, self.keys + 1]);
            is_read = rng.pick(&[false, true]);
            self.keys.saturating_sub(rng.below(range))
        };
        self.owners += 1;
        let action = if key.is_multiple_of(5) && !self.expires(key) && !self.only_writes && rng.chance(60) {
            merge(key)
        } else if is_read {
            Action::Inspect
        } else {
            Action::Begin(attempt(format!("owner-{}", self.owners)), self.begin(key))
        };
        action.on(&format!("{KEY_PREFIX}{key}"))
    }

    fn expires(&self, key: u64) -> bool {
        self.has_short_keys || key.is_multiple_of(4)
    }

    /// Two of three keys have the options of the libraries. An operation of age 0 is never in doubt.
    fn begin(&self, key: u64) -> Begin {
        let ttl_ms = if self.expires(key) {
            SHORT_TTL_MS
        } else {
            LONG_TTL_MS
        };
        if key.is_multiple_of(3) {
            return Begin::plain(ttl_ms);
        }
        Begin {
            age_ms: Some(0),
            ..Begin::of_library(ttl_ms, ttl_ms)
        }
    }

    /// An INSPECT for each written key.
    pub(super) fn inspections(&self) -> Vec<Command> {
        Vec::from_iter((0..=self.keys).map(|key| Action::Inspect.on(&format!("{KEY_PREFIX}{key}"))))
    }

    pub(super) fn receive(&mut self, call: &Call, sent_at: u64, now: u64) {
        self.slowest_reply_ms = self.slowest_reply_ms.max(now - sent_at);
        let Command { key, action } = &call.command;
        let Some(number) = key.strip_prefix(KEY_PREFIX) else {
            return self.workload.learn(call);
        };
        match action {
            Action::Begin(attempt, _) if call.has_written() => {
                self.acquired_sent_at = self.acquired_sent_at.max(sent_at);
                self.acquired.push((key.clone(), attempt.clone()));
            }
            Action::Complete(..) if !self.expires(number.parse().expect("the key ends with its number")) => {
                self.editable.push(key.clone());
            }
            _ => {}
        }
    }
}

fn attempt(owner: String) -> Attempt {
    Attempt {
        fingerprint: "fingerprint".to_owned(),
        owner,
    }
}

/// The result is the owner's name, and `padding` more bytes.
fn complete(attempt: Attempt, padding: usize) -> Action {
    let result = Payload::new(&attempt.owner, attempt.owner.len() + padding);
    Action::Complete(attempt, result)
}

/// A result from another history. It is the same each time.
fn merge(key: u64) -> Action {
    let attempt = attempt(format!("merged-{key}"));
    Action::Merge {
        result: Some(Payload::new(&attempt.owner, 0)),
        attempt,
        supersede: None,
    }
}
