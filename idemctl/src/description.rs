//! Everything that is stored under a key, for `idemctl inspect` and for the console's search.

use idem_client::Encryption;
use idem_client::redis::{self, RedisResult};
use idem_http_format::envelope::decode_response;
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_tool_client::primary::{Primary, Session};
use serde::Serialize;

use crate::choices::{Choice, Choices};
use crate::exit::Result;
use crate::operation::{Fields, Name, Operation, State, db_flag};
use crate::output::{counted, duration, escaped, key_word, time, word};

/// The bytes of a result that the text shows.
const SHOWN_BYTES_MAX: usize = 2000;

/// A key and everything that is stored under it.
#[derive(Debug)]
pub(crate) struct Description {
    db: u8,
    key: Vec<u8>,
    pub(crate) operation: Option<Operation>,
    /// Only without an operation, and only if the user may read the stored value.
    release: Option<Release>,
    /// `None` while the operation is pending, or if the user may not read the result or cannot decrypt it.
    pub(crate) result: Option<Vec<u8>>,
    /// The key that has encrypted the result.
    encryption_key_id: Option<String>,
    /// The reason why the key file does not decrypt the result.
    pub(crate) decryption_error: Option<idem_client::Error>,
    /// The argument of `--derive`.
    pub(crate) derive_name: Option<String>,
}

/// The remains of a kept operation after an abort.
#[derive(Clone, Copy, Debug)]
struct Release {
    created_ms: u64,
    /// The aborted attempt began before the horizon, so the server may have lost a later one.
    is_before_horizon: bool,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Json {
    Missing {
        #[serde(flatten)]
        name: Name,
        state: State,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        released: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        created_ms: Option<u64>,
    },
    Found {
        #[serde(flatten)]
        fields: Box<Fields>,
        state: State,
        ttl_ms: u64,
        result_bytes: u64,
        result: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        encryption_key_id: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway_id: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        derived_id: Option<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        commands: Vec<Choice>,
    },
}

pub(crate) async fn describe(
    primary: &mut Primary,
    db: u8,
    key: &[u8],
    encryption: Option<&Encryption>,
) -> Result<Description> {
    let mut description = primary
        .retry(async |session| read(session, db, key).await)
        .await?;
    let ciphertext = description
        .result
        .take_if(|_| description.encryption_key_id.is_some());
    if let (Some(ciphertext), Some(encryption), Some(operation)) =
        (ciphertext, encryption, &description.operation)
    {
        match encryption
            .decrypt(key, &operation.record.fingerprint, ciphertext)
            .await
        {
            Ok(result) => description.result = Some(result),
            Err(error) => description.decryption_error = Some(error),
        }
    }
    Ok(description)
}

async fn read(session: &mut Session, db: u8, key: &[u8]) -> RedisResult<Description> {
    let operation = Operation::inspect(session, db, key).await?;
    let stored: Option<Vec<u8>> = match operation.as_ref().is_none_or(Operation::is_completed) {
        // BEGIN would also return the result, but it could acquire a key that has just expired.
        true => match session.query(db, redis::cmd("GET").arg(key)).await {
            Err(error) if error.code() == Some("NOPERM") => None,
            other => other?,
        },
        false => None,
    };
    let record = stored
        .as_deref()
        .and_then(|stored| IdemRecord::decode_stored(stored).ok());
    let result = record
        .zip(operation.as_ref())
        .filter(|(record, operation)| record.owner == operation.record.owner)
        .map(|(record, _)| record.result.to_vec());
    let release = match record.map(|record| record.state) {
        Some(IdemState::Released(origin)) if operation.is_none() => Some(Release {
            created_ms: origin.created_ms,
            is_before_horizon: origin.begun_ms < session.source.horizon_ms,
        }),
        _ => None,
    };
    Ok(Description {
        db,
        key: key.to_vec(),
        operation,
        release,
        encryption_key_id: result.as_deref().and_then(Encryption::key_id).map(str::to_owned),
        decryption_error: None,
        derive_name: None,
        result,
    })
}

impl Description {
    pub(crate) fn state(&self) -> State {
        self.operation.as_ref().map_or(State::Missing, Operation::state)
    }

    /// Whether the key has neither a record nor the remains of an abort.
    pub(crate) fn is_unknown(&self) -> bool {
        self.operation.is_none() && self.release.is_none()
    }

    fn looks_like_prefix(&self) -> bool {
        self.key.ends_with(b":")
    }

    /// The id for `--derive`.
    pub(crate) fn derived_id(&self) -> Option<String> {
        let operation = self.operation.as_ref()?;
        operation.derived_id(Some(self.derive_name.as_deref()?))
    }

    /// The commands that resolve the operation, if it is abandoned. `arguments` has ADDR and the connection flags.
    pub(crate) fn choices(&self, arguments: &str) -> Option<Choices> {
        Choices::of(self.operation.as_ref()?, arguments)
    }

    /// A remark that follows the state's word, and what the state means for a retry.
    pub(crate) fn explain_state(&self) -> (&'static str, &'static str) {
        match (&self.operation, self.release) {
            (Some(operation), _) if operation.is_forgotten() => {
                (", record may be lost", meaning_of_forgotten(operation))
            }
            (Some(operation), _) => ("", meaning_of(operation)),
            (
                None,
                Some(Release {
                    is_before_horizon: false,
                    ..
                }),
            ) => (
                ", aborted",
                "an abort has freed the key, so a retry of the same request runs it, whatever its age",
            ),
            (
                None,
                Some(Release {
                    is_before_horizon: true,
                    ..
                }),
            ) => (
                ", aborted",
                "an abort has freed the key, but that attempt began before the horizon, so a retry with a creation time is abandoned once more",
            ),
            (None, None) if self.looks_like_prefix() => (
                "",
                "no record has exactly this key; if it is a prefix, `idemctl pending --prefix` lists its unfinished operations",
            ),
            (None, None) => (
                "",
                "the operation was never begun, was aborted or deleted, or has expired, so a retry runs it, unless its creation time is so old that a record may be lost; check the key's prefix and database, or the arguments of `idemctl key`",
            ),
        }
    }

    /// The description in words.
    pub(crate) fn rows(&self) -> Vec<(&'static str, String)> {
        let (remark, meaning) = self.explain_state();
        self.rows_with_state(format!("{}{remark}: {meaning}", word(self.state())))
    }

    /// Like [`Description::rows`], with the caller's text in the row `state`.
    pub(crate) fn rows_with_state(&self, state: String) -> Vec<(&'static str, String)> {
        let mut rows = vec![("key", key_word(&self.key) + &db_flag(self.db)), ("state", state)];
        let Some(operation) = &self.operation else {
            rows.extend(
                self.release
                    .map(|release| ("created", format!("at {}", time(release.created_ms)))),
            );
            return rows;
        };
        let record = &operation.record;
        rows.extend(operation.worker().map(|worker| ("worker", worker.to_string())));
        rows.extend([
            ("owner", key_word(&record.owner)),
            ("fingerprint", escaped(&record.fingerprint)),
        ]);
        let label = ["name", "note"].into_iter().zip(operation.label.words());
        rows.extend(label.filter_map(|(part, word)| Some((part, word?))));
        if operation.is_http() {
            let meaning = "an HTTP request: the key contains a hash, and the result is a response";
            rows.push(("kind", meaning.to_owned()));
        }
        rows.extend(operation.derived_id(None).map(|id| ("gateway id", id)));
        rows.extend(self.derived_id().map(|id| ("derived id", id)));
        if let Some((created_ms, age_ms)) = operation.record.created_ms.zip(operation.age_ms()) {
            rows.push((
                "created",
                format!("{} ago, at {}", duration(age_ms), time(created_ms)),
            ));
        }
        if !operation.is_completed() {
            let at = record.hold_until_ms.map(|ms| format!(", at {}", time(ms)));
            rows.push(("hold", operation.hold() + &at.unwrap_or_default()));
        }
        rows.push(("deadline", deadline_in_words(operation)));
        if operation.is_completed() {
            rows.extend(
                self.encryption_key_id
                    .iter()
                    .map(|id| ("encrypted", format!("under the key {}", escaped(id)))),
            );
            rows.extend(self.result_rows(record.result_bytes));
        }
        rows
    }

    fn result_rows(&self, bytes: u64) -> Vec<(&'static str, String)> {
        let Some(result) = &self.result else {
            let reason = match (&self.decryption_error, &self.encryption_key_id) {
                (Some(error), _) => error.to_string(),
                (None, Some(_)) => "idemctl inspect needs --encryption-key-file to read it".to_owned(),
                (None, None) => "the user needs +get to read it".to_owned(),
            };
            return vec![("result", format!("{}; {reason}", counted(bytes, "byte")))];
        };
        rows_of_result(result, self.operation.as_ref().is_some_and(Operation::is_http))
    }

    pub(crate) fn json(&self, choices: Option<Choices>) -> impl Serialize {
        let state = self.state();
        match &self.operation {
            None => Json::Missing {
                name: Name::new(self.db, &self.key),
                state,
                released: self.release.is_some(),
                created_ms: self.release.map(|release| release.created_ms),
            },
            Some(operation) => Json::Found {
                fields: Box::new(operation.fields()),
                state,
                ttl_ms: operation.ttl_ms(),
                result_bytes: operation.record.result_bytes,
                result: self.result.as_ref().map(escaped),
                encryption_key_id: self.encryption_key_id.as_ref().map(escaped),
                gateway_id: operation.derived_id(None),
                derived_id: self.derived_id(),
                commands: choices.map(|choices| choices.commands).unwrap_or_default(),
            },
        }
    }
}

/// A decrypted result in words. That of an HTTP request is a response.
pub(crate) fn rows_of_result(result: &[u8], is_http: bool) -> Vec<(&'static str, String)> {
    match is_http.then(|| decode_response(result.to_vec())).flatten() {
        Some(response) => {
            let headers = response.headers().iter();
            let headers = headers.map(|(name, value)| ("header", format!("{name}: {}", escaped(value))));
            let status = ("status", response.status().as_u16().to_string());
            [status]
                .into_iter()
                .chain(headers)
                .chain([("body", excerpt(response.body()))])
                .collect()
        }
        None => vec![("result", excerpt(result))],
    }
}

fn meaning_of(operation: &Operation) -> &'static str {
    match operation.state() {
        State::Completed => "a retry gets the stored result",
        State::Abandoned if operation.marks().is_repeatable => {
            "its hold has ended without a result, and its work may have taken effect; a retry within repeat_for finishes it, so complete it only if all its effects exist"
        }
        State::Abandoned => "its hold has ended without a result, and its work may have taken effect",
        _ => "a worker has begun it and has not completed it",
    }
}

fn meaning_of_forgotten(operation: &Operation) -> &'static str {
    match operation.state() {
        State::Abandoned => {
            "it is older than the horizon or than nine tenths of its retention, so it may have run although the server has no record of that"
        }
        _ => "the server may have lost its record shortly before the horizon, and that worker may still run",
    }
}

fn deadline_in_words(operation: &Operation) -> String {
    if operation.is_kept() {
        return "none: the record does not expire until the operation is resolved".to_owned();
    }
    let consequence = match operation.state() {
        _ if operation.is_forgotten() => "a later retry is then abandoned again",
        _ if operation.is_sliding() => "each retry postpones it, and a retry after it runs the request again",
        State::Completed => "only a retry without a creation time can then run it again",
        _ => "the operation can then run again",
    };
    let left = duration(operation.ttl_ms());
    let deadline = time(operation.record.deadline_ms);
    format!("in {left}, at {deadline}; {consequence}")
}

fn excerpt(bytes: &[u8]) -> String {
    match bytes.len() {
        0 => "(empty)".to_owned(),
        1..=SHOWN_BYTES_MAX => escaped(bytes),
        length => format!("{}… ({length} bytes)", escaped(&bytes[..SHOWN_BYTES_MAX])),
    }
}
