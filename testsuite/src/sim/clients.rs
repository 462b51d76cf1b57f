//! Clients that compete for a few recent keys. Each request has a connection of its own.
//!
//! Two of three keys are begun with KEEP and the other options of the libraries. For some keys, a merge competes with them.

use idem_engine::Session;
use idem_protocol::Lsn;
use idem_protocol::resp::value::Value;

use crate::model::{self, Attempt, Begin, Payload};
use crate::rng::Rng;

/// The lifetime of every fourth key. The other keys outlive the run, but not a jump to another machine's wall clock.
const SHORT_TTL_MS: u64 = 3000;
const LONG_TTL_MS: u64 = 600_000;
/// The lifetime after a deadline edit. It belongs to another class of files.
pub(super) const EDITED_TTL_MS: u64 = 2_000_000;
/// The length of a result that should fill a small disk.
const LARGE_RESULT_BYTES: usize = 2000;
/// The hold and the lifetime of a job. EXTEND asks for the same times again.
pub(super) const HOLD_MS: u64 = 1500;
const JOB_TTL_MS: u64 = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Begin,
    /// The owner that received `acquired` stores its own name as the result.
    Complete,
    /// The same, with padding after the name.
    CompleteLarge,
    Inspect,
    /// IDEMMERGE of a result from another history. It is the same each time, and supersedes nothing.
    Merge,
    /// DEL of a completed record.
    Delete,
    /// PEXPIRE of a completed record.
    Prolong,
    /// The remaining actions are those of jobs. This is a BEGIN with HOLD, RETRYABLE and FENCE.
    Claim,
    /// The same BEGIN again, as after a lost reply.
    ClaimAgain,
    /// EXTEND with HOLD.
    Renew,
    /// EXTEND with TTL.
    Keep,
    /// The worker's own ABORT.
    Release,
    /// The ABORT after `abandoned`.
    Resolve,
}

#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) action: Action,
    pub(super) key: String,
    pub(super) owner: String,
    pub(super) expires: bool,
    /// Every BEGIN of the key has KEEP.
    pub(super) is_kept: bool,
}

impl Command {
    /// The TTL in every BEGIN of the key.
    pub(super) fn ttl_ms(&self) -> u64 {
        match self.action {
            Action::Claim
            | Action::ClaimAgain
            | Action::Renew
            | Action::Keep
            | Action::Release
            | Action::Resolve => JOB_TTL_MS,
            _ if self.expires => SHORT_TTL_MS,
            _ => LONG_TTL_MS,
        }
    }

    pub(super) fn for_model(&self) -> model::Command {
        let attempt = Attempt {
            fingerprint: "fingerprint".to_owned(),
            owner: self.owner.clone(),
        };
        let result = |padding: usize| Payload::new(&self.owner, self.owner.len() + padding);
        let ttl_ms = self.ttl_ms();
        let action = match self.action {
            // An operation of age 0 is never in doubt. The simulation in `forgetting` has the other ages.
            Action::Begin if self.is_kept => {
                let begin = Begin {
                    age_ms: Some(0),
                    ..Begin::of_library(ttl_ms, ttl_ms)
                };
                model::Action::Begin(attempt, begin)
            }
            Action::Begin => model::Action::Begin(attempt, Begin::plain(ttl_ms)),
            Action::Complete => model::Action::Complete(attempt, result(0)),
            Action::CompleteLarge => model::Action::Complete(attempt, result(LARGE_RESULT_BYTES)),
            Action::Merge => model::Action::Merge {
                attempt,
                result: Some(result(0)),
                supersede: None,
            },
            Action::Delete => model::Action::Delete,
            Action::Prolong => model::Action::Prolong(EDITED_TTL_MS),
            Action::Inspect => model::Action::Inspect,
            Action::Claim | Action::ClaimAgain => {
                let begin = Begin {
                    has_keep: self.is_kept,
                    ..Begin::of_library(ttl_ms, HOLD_MS)
                };
                model::Action::Begin(attempt, begin)
            }
            Action::Renew => model::Action::ExtendHold(attempt, HOLD_MS),
            Action::Keep => model::Action::ExtendTtl(attempt, JOB_TTL_MS),
            Action::Release | Action::Resolve => model::Action::Abort(attempt),
        };
        action.on(&self.key)
    }
}

/// A command, and the clients' knowledge of its key when it was sent.
#[derive(Debug)]
pub(super) struct Request {
    /// Unique in the run.
    pub(super) id: u64,
    pub(super) command: Command,
    pub(super) session: Session,
    pub(super) sent_at: u64,
    pub(super) known_versions: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Acquired,
    Pending,
    Completed {
        owner: String,
    },
    /// `acquired` with a fencing token.
    Granted {
        token: u64,
    },
    Abandoned {
        owner: String,
    },
    Extended,
    Aborted,
    Deleted,
    Prolonged,
    /// An action answered 0, or INSPECT found no key.
    Absent,
    Found {
        owner: String,
        is_completed: bool,
        deadline_ms: u64,
    },
}

impl Answer {
    /// Returns `None` for an error reply.
    pub(super) fn parse(command: &Command, value: &Value) -> Option<Answer> {
        let text = |value: &Value| {
            Some(
                String::from_utf8_lossy(value.as_bytes()?)
                    .split('.')
                    .next()?
                    .to_owned(),
            )
        };
        Some(match (command.action, value) {
            (Action::Delete, Value::Int(1)) => Answer::Deleted,
            (Action::Prolong, Value::Int(1)) => Answer::Prolonged,
            (_, Value::Null | Value::Int(0)) => Answer::Absent,
            (Action::Renew | Action::Keep, Value::Int(1)) => Answer::Extended,
            (Action::Release | Action::Resolve, Value::Int(1)) => Answer::Aborted,
            (_, Value::Int(1)) => Answer::Completed {
                owner: command.owner.clone(),
            },
            (Action::Merge, Value::Array(words)) => match words.first()?.as_bytes()? {
                b"stored" | b"unchanged" => Answer::Completed {
                    owner: command.owner.clone(),
                },
                b"contested" => Answer::Pending,
                _ => Answer::Completed {
                    owner: text(words.get(3)?)?,
                },
            },
            (Action::Begin | Action::Claim | Action::ClaimAgain, Value::Array(words)) => {
                match words.first()?.as_bytes()? {
                    b"acquired" if command.action != Action::Begin => Answer::Granted {
                        token: text(words.get(1)?)?.parse().ok()?,
                    },
                    b"abandoned" => Answer::Abandoned {
                        owner: text(words.get(1)?)?,
                    },
                    b"acquired" => Answer::Acquired,
                    b"pending" => Answer::Pending,
                    _ => Answer::Completed {
                        owner: text(words.get(1)?)?,
                    },
                }
            }
            _ => Answer::Found {
                owner: text(value.entry(b"owner")?)?,
                is_completed: text(value.entry(b"state")?)? == "completed",
                deadline_ms: value.entry(b"deadline_ms")?.as_int()?.unsigned_abs(),
            },
        })
    }
}

/// A primary's reply, and the lsn and read index that it waits for.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) request: Request,
    pub(super) value: Value,
    pub(super) answer: Answer,
    pub(super) epoch: u64,
    pub(super) depends_on: Lsn,
    pub(super) read_index: u64,
}

#[derive(Default)]
pub(super) struct Clients {
    keys: u64,
    owners: u64,
    completions: Vec<Command>,
    /// Each completed key that outlives the run gets at most one edit.
    editable: Vec<Command>,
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

impl Clients {
    pub(super) fn next_command(&mut self, rng: &mut Rng) -> Command {
        if self.fills_disks
            && let Some(completion) = self.completions.pop()
        {
            return Command {
                action: Action::CompleteLarge,
                ..completion
            };
        }
        if !self.only_writes && !self.editable.is_empty() && rng.chance(5) {
            let action = rng.pick(&[Action::Delete, Action::Prolong]);
            return Command {
                action,
                ..self.editable.swap_remove(rng.index(self.editable.len()))
            };
        }
        if !self.only_writes && !self.completions.is_empty() && rng.chance(25) {
            return self.completions.swap_remove(rng.index(self.completions.len()));
        }
        let (action, key) = if self.only_writes || rng.chance(40) {
            self.keys += 1;
            (Action::Begin, self.keys)
        } else {
            let range = rng.pick(&[3, 3, 30, self.keys + 1]);
            (
                rng.pick(&[Action::Begin, Action::Inspect]),
                self.keys.saturating_sub(rng.below(range)),
            )
        };
        let command = self.command(action, key);
        if key.is_multiple_of(5) && !command.expires && !self.only_writes && rng.chance(60) {
            return Command {
                action: Action::Merge,
                owner: format!("merged-{key}"),
                ..command
            };
        }
        command
    }

    /// An INSPECT for each key so far.
    pub(super) fn inspections(&mut self) -> Vec<Command> {
        Vec::from_iter((0..=self.keys).map(|key| self.command(Action::Inspect, key)))
    }

    fn command(&mut self, action: Action, key: u64) -> Command {
        self.owners += 1;
        Command {
            action,
            key: format!("key-{key}"),
            owner: format!("owner-{}", self.owners),
            expires: self.has_short_keys || key.is_multiple_of(4),
            is_kept: !key.is_multiple_of(3),
        }
    }

    pub(super) fn receive(&mut self, reply: Reply, now: u64) {
        self.slowest_reply_ms = self.slowest_reply_ms.max(now - reply.request.sent_at);
        if reply.answer == Answer::Acquired {
            self.acquired_sent_at = self.acquired_sent_at.max(reply.request.sent_at);
            self.completions.push(Command {
                action: Action::Complete,
                ..reply.request.command
            });
        } else if reply.request.command.action == Action::Complete && !reply.request.command.expires {
            self.editable.push(reply.request.command);
        }
    }
}
