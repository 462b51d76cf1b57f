//! The reference model: the effect of each operation on a writer's keys, and the expected reply.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use idem_protocol::Deadline;
use idem_protocol::idem::{IdemRecord, IdemState, Kept, TTL_MS_MAX, transition};
use idem_protocol::resp::value::Value;

use super::deadlines::{Deadlines, Field, SLACK_MS, now_ms};

/// The state of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Absent,
    /// An ordinary string.
    Text {
        value: Vec<u8>,
        /// Unix time.
        deadline_ms: Option<u64>,
    },
    /// An IDEM record. [`Deadlines`] tracks its deadline by owner.
    Idem {
        completed: bool,
        fingerprint: Vec<u8>,
        owner: Vec<u8>,
        /// Empty while pending.
        result: Vec<u8>,
        /// Only a pending record can be kept.
        kept: Option<Terms>,
    },
}

/// The durations that a kept record stores, relative to the time of its BEGIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Terms {
    pub(super) ttl_ms: u64,
    /// Longer than any run.
    pub(super) hold_ms: u64,
    /// Too low for a doubt.
    pub(super) age_ms: u64,
}

impl Terms {
    /// Returns `None` for a record that no writer's BEGIN can leave.
    fn of(kept: Kept) -> Option<Terms> {
        let terms = Terms {
            ttl_ms: kept.ttl_ms,
            hold_ms: kept.hold_until_ms.checked_sub(kept.origin.begun_ms)?,
            age_ms: kept.origin.begun_ms.checked_sub(kept.origin.created_ms)?,
        };
        (!kept.is_forgotten && !kept.replaces_released).then_some(terms)
    }
}

/// The arguments of a BEGIN after its owner.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lifetime {
    /// Only the TTL.
    Plain { ttl_ms: u64 },
    /// HOLD, KEEP, RETRYABLE and FENCE, as the libraries send them. An age of 0 is sent without AGE.
    Kept(Terms),
}

impl Lifetime {
    fn args(self) -> String {
        match self {
            Lifetime::Plain { ttl_ms } => ttl_ms.to_string(),
            Lifetime::Kept(Terms {
                ttl_ms,
                hold_ms,
                age_ms: 0,
            }) => format!("{ttl_ms} HOLD {hold_ms} KEEP RETRYABLE FENCE"),
            Lifetime::Kept(Terms {
                ttl_ms,
                hold_ms,
                age_ms,
            }) => {
                format!("{ttl_ms} HOLD {hold_ms} KEEP AGE {age_ms} RETRYABLE FENCE")
            }
        }
    }

    fn terms(self) -> Option<Terms> {
        match self {
            Lifetime::Plain { .. } => None,
            Lifetime::Kept(terms) => Some(terms),
        }
    }
}

/// A writer's keys.
pub(super) type Model = BTreeMap<String, State>;

/// One operation of a writer.
#[derive(Clone, Debug)]
pub(super) enum Op {
    /// IDEM BEGIN.
    Begin {
        key: String,
        fingerprint: Vec<u8>,
        owner: Vec<u8>,
        lifetime: Lifetime,
    },
    /// IDEM COMPLETE.
    Complete {
        key: String,
        fingerprint: Vec<u8>,
        owner: Vec<u8>,
        result: Vec<u8>,
    },
    /// IDEM ABORT.
    Abort {
        key: String,
        fingerprint: Vec<u8>,
        owner: Vec<u8>,
    },
    /// SET, with PXAT when there is a deadline.
    Set {
        key: String,
        value: Vec<u8>,
        deadline_ms: Option<u64>,
    },
    /// DEL.
    Del { key: String },
    /// GET.
    Get { key: String },
    /// IDEM INSPECT.
    Inspect { key: String },
}

/// The expected reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    /// An array of these bulk strings.
    Words(Vec<Vec<u8>>),
    /// `acquired`, a fencing token, and an age in this range.
    Granted { age_ms: RangeInclusive<u64> },
    /// An integer.
    Int(i64),
    /// `+OK`
    Ok,
    /// The reply to GET for this state.
    Value(State),
    /// `WRONGTYPE`
    WrongType,
    /// The reply to INSPECT for this state.
    Inspection(State),
}

impl Op {
    pub(super) fn key(&self) -> &str {
        match self {
            Op::Begin { key, .. }
            | Op::Complete { key, .. }
            | Op::Abort { key, .. }
            | Op::Set { key, .. }
            | Op::Del { key }
            | Op::Get { key }
            | Op::Inspect { key } => key,
        }
    }

    /// The arguments of the command.
    pub(super) fn args(&self) -> Vec<Vec<u8>> {
        let words: Vec<&[u8]> = match self {
            Op::Begin {
                key,
                fingerprint,
                owner,
                lifetime,
            } => {
                let lifetime = lifetime.args();
                let words = [b"IDEM", key.as_bytes(), b"BEGIN", fingerprint, owner];
                let options = lifetime.split(' ').map(str::as_bytes);
                return words.into_iter().chain(options).map(<[u8]>::to_vec).collect();
            }
            Op::Complete {
                key,
                fingerprint,
                owner,
                result,
            } => {
                vec![b"IDEM", key.as_bytes(), b"COMPLETE", fingerprint, owner, result]
            }
            Op::Abort {
                key,
                fingerprint,
                owner,
            } => vec![b"IDEM", key.as_bytes(), b"ABORT", fingerprint, owner],
            Op::Set {
                key,
                value,
                deadline_ms: None,
            } => vec![b"SET", key.as_bytes(), value],
            Op::Set {
                key,
                value,
                deadline_ms: Some(at),
            } => {
                let at = at.to_string();
                return [b"SET", key.as_bytes(), value, b"PXAT", at.as_bytes()]
                    .map(<[u8]>::to_vec)
                    .into();
            }
            Op::Del { key } => vec![b"DEL", key.as_bytes()],
            Op::Get { key } => vec![b"GET", key.as_bytes()],
            Op::Inspect { key } => vec![b"IDEM", key.as_bytes(), b"INSPECT"],
        };
        words.into_iter().map(<[u8]>::to_vec).collect()
    }

    /// Tells `deadlines` about the time that the operation sets in a key with `state`.
    pub(super) fn announce(&self, state: &State, deadlines: &Deadlines) {
        match (self, state) {
            (Op::Begin { owner, lifetime, .. }, State::Absent) => match *lifetime {
                Lifetime::Plain { ttl_ms } => deadlines.announce(owner, Field::Deadline, ttl_ms),
                Lifetime::Kept(terms) => deadlines.announce(owner, Field::HoldEnd, terms.hold_ms),
            },
            (
                Op::Complete { owner, .. },
                State::Idem {
                    kept: Some(terms), ..
                },
            ) => {
                deadlines.announce(owner, Field::Deadline, terms.ttl_ms);
            }
            _ => {}
        }
    }

    /// Applies the operation to the model and returns the expected reply.
    pub(super) fn apply(&self, model: &mut Model) -> Expected {
        let state = model.entry(self.key().to_owned()).or_insert(State::Absent);
        match self {
            Op::Set {
                value, deadline_ms, ..
            } => {
                *state = State::Text {
                    value: value.clone(),
                    deadline_ms: *deadline_ms,
                };
                Expected::Ok
            }
            Op::Del { .. } => {
                let existed = *state != State::Absent;
                *state = State::Absent;
                Expected::Int(i64::from(existed))
            }
            Op::Get { .. } => Expected::Value(state.clone()),
            Op::Inspect { .. } => match state {
                State::Text { .. } => Expected::WrongType,
                state => Expected::Inspection(state.clone()),
            },
            Op::Begin { .. } | Op::Complete { .. } | Op::Abort { .. }
                if matches!(state, State::Text { .. }) =>
            {
                Expected::WrongType
            }
            Op::Begin {
                fingerprint,
                owner,
                lifetime,
                ..
            } => match transition::begin(state.record(), fingerprint) {
                transition::Begin::Acquire => {
                    *state = State::Idem {
                        completed: false,
                        fingerprint: fingerprint.clone(),
                        owner: owner.clone(),
                        result: Vec::new(),
                        kept: lifetime.terms(),
                    };
                    match lifetime.terms() {
                        Some(Terms { age_ms, .. }) => Expected::Granted {
                            age_ms: age_ms..=age_ms,
                        },
                        None => Expected::Words(vec![b"acquired".to_vec()]),
                    }
                }
                transition::Begin::Conflict => Expected::Words(vec![b"conflict".to_vec()]),
                transition::Begin::Pending => match lifetime.terms() {
                    // RETRYABLE repeats the grant.
                    Some(terms) if state.record().is_some_and(|record| record.owner == owner) => {
                        Expected::Granted {
                            age_ms: terms.age_ms..=terms.age_ms + terms.hold_ms,
                        }
                    }
                    _ => Expected::Words(vec![b"pending".to_vec()]),
                },
                transition::Begin::Completed { result } => {
                    Expected::Words(vec![b"completed".to_vec(), result.to_vec()])
                }
            },
            Op::Complete {
                fingerprint,
                owner,
                result,
                ..
            } => match transition::complete(state.record(), fingerprint, owner, result) {
                transition::Complete::Store => {
                    *state = State::Idem {
                        completed: true,
                        fingerprint: fingerprint.clone(),
                        owner: owner.clone(),
                        result: result.clone(),
                        kept: None,
                    };
                    Expected::Int(1)
                }
                transition::Complete::AlreadyStored => Expected::Int(1),
                transition::Complete::Refused => Expected::Int(0),
            },
            Op::Abort {
                fingerprint, owner, ..
            } => match transition::abort(state.record(), fingerprint, owner) {
                transition::Abort::Remove => {
                    *state = State::Absent;
                    Expected::Int(1)
                }
                transition::Abort::Refused => Expected::Int(0),
            },
        }
    }
}

impl State {
    /// The IDEM record, if the key holds one. A kept record appears as a plain pending one.
    pub(super) fn record(&self) -> Option<IdemRecord<'_>> {
        let State::Idem {
            completed,
            fingerprint,
            owner,
            result,
            ..
        } = self
        else {
            return None;
        };
        let state = if *completed {
            IdemState::Completed
        } else {
            IdemState::Pending
        };
        Some(IdemRecord {
            state,
            fingerprint,
            owner,
            result,
        })
    }

    /// The terms of a kept record.
    pub(super) fn kept(&self) -> Option<Terms> {
        match self {
            State::Idem { kept, .. } => *kept,
            State::Absent | State::Text { .. } => None,
        }
    }

    /// Decodes the reply to GET. Returns `None` unless it is an IDEM record that a writer can leave.
    fn of_record(bytes: &[u8]) -> Option<State> {
        let record = IdemRecord::decode_stored(bytes).ok()?;
        let kept = match record.state {
            IdemState::Pending | IdemState::Held { .. } | IdemState::Completed => None,
            IdemState::Kept(kept) => Some(Terms::of(kept)?),
            IdemState::Aborted | IdemState::Released(_) => return None,
        };
        Some(State::Idem {
            completed: record.state == IdemState::Completed,
            fingerprint: record.fingerprint.to_vec(),
            owner: record.owner.to_vec(),
            result: record.result.to_vec(),
            kept,
        })
    }

    /// Derives the state of a key from the replies to GET and PTTL.
    pub(super) fn observe(get: &Value, pttl: &Value) -> Result<State, String> {
        let (Value::Bulk(bytes), Value::Int(left_ms)) = (get, pttl) else {
            return match (get, pttl) {
                (Value::Null, Value::Int(-2)) => Ok(State::Absent),
                other => Err(format!("GET and PTTL answered {other:?}")),
            };
        };
        if let Some(state) = State::of_record(bytes) {
            let has_valid_deadline =
                u64::try_from(*left_ms).is_ok_and(|left_ms| (left_ms > TTL_MS_MAX) == state.kept().is_some());
            if !has_valid_deadline {
                return Err(format!(
                    "the deadline is {left_ms} ms away: {}",
                    truncated(&state)
                ));
            }
            return Ok(state);
        }
        let deadline_ms = u64::try_from(*left_ms).ok().map(|left| now_ms() + left);
        Ok(State::Text {
            value: bytes.clone(),
            deadline_ms,
        })
    }

    /// Whether `observed` equals this state. A string's deadline is derived from PTTL, so it is compared with a
    /// tolerance.
    pub(super) fn is_observed_as(&self, observed: &State) -> bool {
        match (self, observed) {
            (
                State::Text { value, deadline_ms },
                State::Text {
                    value: found,
                    deadline_ms: found_ms,
                },
            ) => {
                value == found
                    && match (deadline_ms, found_ms) {
                        (Some(at), Some(found)) => at.abs_diff(*found) <= SLACK_MS,
                        (at, found) => at == found,
                    }
            }
            (state, observed) => state == observed,
        }
    }
}

impl Expected {
    /// Checks the reply and records any deadline in it. Returns the violation, if any.
    pub(super) fn check(&self, reply: &Value, deadlines: &Deadlines) -> Result<(), String> {
        let as_expected = match (self, reply) {
            (Expected::Words(words), Value::Array(items)) => {
                words.len() == items.len()
                    && words
                        .iter()
                        .zip(items)
                        .all(|(word, item)| item.as_bytes() == Some(word.as_slice()))
            }
            (Expected::Granted { age_ms }, Value::Array(items)) => {
                let number = |item: &Value| str::from_utf8(item.as_bytes()?).ok()?.parse::<u64>().ok();
                matches!(&items[..], [word, token, age] if word.as_bytes() == Some(b"acquired")
                    && number(token).is_some()
                    && number(age).is_some_and(|age| age_ms.contains(&age)))
            }
            (Expected::Int(expected), Value::Int(found)) => expected == found,
            (Expected::Ok, Value::Simple(text)) => text == "OK",
            (Expected::Value(State::Absent), Value::Null) => true,
            (Expected::Value(State::Text { value, .. }), Value::Bulk(found)) => value == found,
            (Expected::Value(state), Value::Bulk(found)) => State::of_record(found).as_ref() == Some(state),
            (Expected::WrongType, Value::Error(text)) => text.starts_with("WRONGTYPE"),
            (Expected::Inspection(State::Absent), Value::Null) => true,
            (Expected::Inspection(state), reply) => return check_inspection(state, reply, deadlines),
            _ => false,
        };
        if as_expected {
            Ok(())
        } else {
            Err(format!("expected {}, got {}", truncated(self), truncated(reply)))
        }
    }
}

fn check_inspection(state: &State, reply: &Value, deadlines: &Deadlines) -> Result<(), String> {
    let wrong = || {
        format!(
            "expected an inspection of {}, got {}",
            truncated(state),
            truncated(reply)
        )
    };
    let record = state.record().ok_or_else(wrong)?;
    let field = |name: &str| reply.entry(name.as_bytes());
    let bytes = |name| field(name).and_then(Value::as_bytes);
    let same = bytes("state") == Some(record.state.word().as_bytes())
        && bytes("fingerprint") == Some(record.fingerprint)
        && bytes("owner") == Some(record.owner)
        && field("result_bytes").and_then(Value::as_int) == i64::try_from(record.result.len()).ok();
    if !same {
        return Err(wrong());
    }
    let ms = |name| {
        let number = field(name).and_then(Value::as_int);
        number
            .and_then(|number| u64::try_from(number).ok())
            .ok_or_else(wrong)
    };
    let deadline_ms = ms("deadline_ms")?;
    let server_ms = deadline_ms.saturating_sub(ms("ttl_ms")?);
    if state.kept().is_none() {
        deadlines.observe(record.owner, Field::Deadline, deadline_ms, server_ms)
    } else if deadline_ms == Deadline::KEPT.get() {
        deadlines.observe(record.owner, Field::HoldEnd, ms("hold_until_ms")?, server_ms)
    } else {
        Err(format!("a kept record has the deadline {deadline_ms}"))
    }
}

/// The debug text of a value, truncated because results can be large.
pub(super) fn truncated(value: &impl std::fmt::Debug) -> String {
    const SHOWN: usize = 400;
    let text = format!("{value:?}");
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
