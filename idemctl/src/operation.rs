//! One operation as the server has described it.

use std::rc::Rc;

use idem_client::Inspection;
use idem_client::internal::{OwnerKind, OwnerMarks, derive, derive_for_request};
use idem_client::redis::{self, Cmd, FromRedisValue, RedisResult, Value};
use idem_http_format::hash::GATEWAY_NAME;
use idem_protocol::Deadline;
use idem_protocol::idem::keep::FORGOTTEN_SUFFIX;
use idem_protocol::idem::owner::Worker;
use idem_tool_client::primary::{Session, Source};
use serde::Serialize;

use crate::label::Label;
use crate::output::{duration, escaped};

#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) db: u8,
    pub(crate) key: Vec<u8>,
    pub(crate) record: Inspection,
    pub(crate) label: Label,
    pub(crate) source: Rc<Source>,
}

/// The parts of a record that decide the form of its result.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) fingerprint: &'a [u8],
    pub(crate) owner: &'a [u8],
}

impl<'a> Attempt<'a> {
    pub(crate) fn marks(self) -> OwnerMarks<'a> {
        OwnerMarks::of(self.owner)
    }

    /// Whether an HTTP adapter has begun the operation. Its key then contains a hash, and its result must be an envelope.
    pub(crate) fn is_http(self) -> bool {
        matches!(self.marks().kind, OwnerKind::Http | OwnerKind::Gateway)
    }
}

/// An operation's place in a list. Those without KEEP come first, nearest deadline first, and then the others, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank<Key> {
    /// Failed requests come last. A service always has many, which would hide the operations that need a person.
    pub(crate) is_sliding: bool,
    /// `u64::MAX` for an operation with KEEP.
    pub(crate) runs_again_at_ms: u64,
    /// 0 if it is unknown.
    pub(crate) created_ms: u64,
    pub(crate) key: Key,
    pub(crate) db: u8,
}

impl Rank<&[u8]> {
    pub(crate) fn into_owned(self) -> Rank<Vec<u8>> {
        Rank {
            is_sliding: self.is_sliding,
            runs_again_at_ms: self.runs_again_at_ms,
            created_ms: self.created_ms,
            key: self.key.to_vec(),
            db: self.db,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Completed,
    Pending,
    Abandoned,
    /// The key has no record.
    Missing,
}

/// The line of `idemctl pending --json`.
#[derive(Debug, Serialize)]
pub(crate) struct Fields {
    #[serde(flatten)]
    name: Name,
    owner: String,
    worker_host: Option<String>,
    worker_pid: Option<u64>,
    fingerprint: String,
    hold_until_ms: Option<u64>,
    deadline_ms: u64,
    created_ms: Option<u64>,
    kept: bool,
    forgotten: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    sliding: bool,
    #[serde(flatten)]
    label: Label,
}

/// A key with its database. JSON omits database 0.
#[derive(Debug, Serialize)]
pub(crate) struct Name {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    db: Option<u8>,
}

impl Name {
    pub(crate) fn new(db: u8, key: &[u8]) -> Name {
        Name {
            key: escaped(key),
            db: Some(db).filter(|db| *db > 0),
        }
    }
}

/// `IDEM key action`.
pub(crate) fn idem(key: &[u8], action: &str) -> Cmd {
    let mut command = redis::cmd("IDEM");
    command.arg(key).arg(action);
    command
}

/// Parses the argument of `--derive`.
pub(crate) fn derive_name(text: &str) -> Result<String, idem_client::Error> {
    derive(text, b"").map(|_| text.to_owned())
}

/// The flag that selects `db` in a suggested command.
pub(crate) fn db_flag(db: u8) -> String {
    if db == 0 {
        String::new()
    } else {
        format!(" --db {db}")
    }
}

/// One field of the reply to INSPECT, or of an entry of IDEMSCAN. It is nil if the reply lacks it.
pub(crate) fn field<T: FromRedisValue>(reply: &Value, name: &str) -> RedisResult<T> {
    let is_named = |found: &Value| matches!(found, Value::BulkString(bytes) if bytes == name.as_bytes());
    let mut fields = reply.as_map_iter().into_iter().flatten();
    let value = fields.find_map(|(found, value)| is_named(found).then_some(value));
    Ok(T::from_redis_value_ref(value.unwrap_or(&Value::Nil))?)
}

/// Parses the reply to INSPECT, or an entry of IDEMSCAN.
fn parse_label(reply: &Value) -> RedisResult<Label> {
    let part = |name| field::<Option<Vec<u8>>>(reply, name).map(Option::unwrap_or_default);
    Ok(Label {
        name: part("name")?,
        note: part("note")?,
    })
}

impl Operation {
    /// The operation under `key`, if it has a record.
    pub(crate) async fn inspect(session: &mut Session, db: u8, key: &[u8]) -> RedisResult<Option<Operation>> {
        match session.query(db, &idem(key, "INSPECT")).await? {
            Value::Nil => Ok(None),
            reply => Operation::parse(&session.source, db, key.to_vec(), reply).map(Some),
        }
    }

    /// Parses the reply to INSPECT, or an entry of IDEMSCAN.
    pub(crate) fn parse(source: &Rc<Source>, db: u8, key: Vec<u8>, reply: Value) -> RedisResult<Operation> {
        Ok(Operation {
            db,
            key,
            label: parse_label(&reply)?,
            record: Inspection::from_redis_value(reply)?,
            source: Rc::clone(source),
        })
    }

    /// The server's clock at the time of the description. The operator's clock may differ.
    pub(crate) fn now_ms(&self) -> u64 {
        self.record.deadline_ms.saturating_sub(self.ttl_ms())
    }

    pub(crate) fn ttl_ms(&self) -> u64 {
        u64::try_from(self.record.ttl.as_millis()).unwrap_or(u64::MAX)
    }

    /// The time since the operation was created.
    pub(crate) fn age_ms(&self) -> Option<u64> {
        self.record.created_ms.map(|ms| self.now_ms().saturating_sub(ms))
    }

    /// Whether the record stays until it is resolved.
    pub(crate) fn is_kept(&self) -> bool {
        self.record.deadline_ms == Deadline::KEPT.get()
    }

    /// Whether the record stands for an attempt that the server may have forgotten.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.expires_despite_keep() && self.record.owner.ends_with(FORGOTTEN_SUFFIX)
    }

    /// Whether the record expires once its retries have ended, as that of a failed HTTP request does.
    pub(crate) fn is_sliding(&self) -> bool {
        self.expires_despite_keep() && !self.is_forgotten()
    }

    /// Only forgotten and sliding records have both a creation time and a deadline.
    fn expires_despite_keep(&self) -> bool {
        self.record.created_ms.is_some() && !self.is_kept()
    }

    /// The deadline of an operation without KEEP, which can run again from then on, however often it was retried. Only such a
    /// deadline can be postponed with EXTEND.
    pub(crate) fn runs_again_at_ms(&self) -> Option<u64> {
        self.record
            .created_ms
            .is_none()
            .then_some(self.record.deadline_ms)
    }

    pub(crate) fn rank(&self) -> Rank<&[u8]> {
        Rank {
            is_sliding: self.is_sliding(),
            runs_again_at_ms: self.runs_again_at_ms().unwrap_or(u64::MAX),
            created_ms: self.record.created_ms.unwrap_or(0),
            key: &self.key,
            db: self.db,
        }
    }

    /// Whether the retry after an abort may be in doubt. An abort lifts the doubt only if the attempt began after the horizon.
    ///
    /// The server does not report the time of BEGIN. A forgotten record is from after the horizon that has caused it.
    pub(crate) fn may_be_forgotten_again(&self) -> bool {
        let time_ms = match self.is_forgotten() {
            true => self.record.hold_until_ms,
            false => self.record.created_ms,
        };
        time_ms.is_some_and(|ms| ms < self.source.horizon_ms)
    }

    pub(crate) fn is_completed(&self) -> bool {
        self.state() == State::Completed
    }

    pub(crate) fn state(&self) -> State {
        match self.record.hold_until_ms {
            _ if self.record.state == idem_client::State::Completed => State::Completed,
            Some(until_ms) if until_ms <= self.now_ms() => State::Abandoned,
            _ => State::Pending,
        }
    }

    pub(crate) fn marks(&self) -> OwnerMarks<'_> {
        self.attempt().marks()
    }

    pub(crate) fn worker(&self) -> Option<Worker<'_>> {
        Worker::of(&self.record.owner)
    }

    /// The hold in words.
    pub(crate) fn hold(&self) -> String {
        let now_ms = self.now_ms();
        match self.record.hold_until_ms {
            None => "none".to_owned(),
            Some(until_ms) if until_ms <= now_ms => format!("ended {} ago", duration(now_ms - until_ms)),
            Some(until_ms) => format!("ends in {}", duration(until_ms - now_ms)),
        }
    }

    pub(crate) fn is_http(&self) -> bool {
        self.attempt().is_http()
    }

    pub(crate) fn attempt(&self) -> Attempt<'_> {
        Attempt {
            key: &self.key,
            fingerprint: &self.record.fingerprint,
            owner: &self.record.owner,
        }
    }

    /// The key that the work got from `derive(name)`. The gateway has one such key, which needs no name.
    pub(crate) fn derived_id(&self, name: Option<&str>) -> Option<String> {
        let is_gateway = self.marks().kind == OwnerKind::Gateway;
        let name = if is_gateway { GATEWAY_NAME } else { name? };
        match self.is_http() {
            true => derive_for_request(name, &self.key, &self.record.fingerprint).ok(),
            false => derive(name, &self.key).ok(),
        }
    }

    /// COMPLETE, ABORT or EXTEND with this attempt's tokens. The server rejects it if another attempt has the key by then.
    pub(crate) fn as_owner(&self, action: &str) -> Cmd {
        let mut command = idem(&self.key, action);
        command
            .arg(&self.record.fingerprint[..])
            .arg(&self.record.owner[..]);
        command
    }

    pub(crate) fn fields(&self) -> Fields {
        Fields {
            name: Name::new(self.db, &self.key),
            owner: escaped(&self.record.owner),
            worker_host: self.worker().map(|worker| worker.host.to_owned()),
            worker_pid: self.worker().map(|worker| worker.pid),
            fingerprint: escaped(&self.record.fingerprint),
            hold_until_ms: self.record.hold_until_ms,
            deadline_ms: self.record.deadline_ms,
            created_ms: self.record.created_ms,
            kept: self.is_kept(),
            forgotten: self.is_forgotten(),
            sliding: self.is_sliding(),
            label: self.label.clone(),
        }
    }
}
