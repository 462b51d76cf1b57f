//! Everything that is stored under a key, for `idemctl inspect` and for the console's search.

use idem_cli::text::Time;
use idem_client::Encryption;
use idem_client::redis::{self, RedisResult};
use idem_http_format::envelope::decode_response;
use idem_protocol::Deadline;
use idem_protocol::idem::IdemRecord;
use serde::Serialize;

use crate::exit::Result;
use crate::operation::{Fields, Name, Operation, State, db_flag, is_http};
use crate::output::{counted, duration, escaped, key_word, word};
use crate::primary::{Primary, Session};
use crate::steps::deadline_warning;

/// The bytes of a result that the text shows.
const SHOWN_BYTES_MAX: usize = 2000;

/// A key and everything that is stored under it.
#[derive(Debug)]
pub(crate) struct Description {
    db: u8,
    key: Vec<u8>,
    pub(crate) operation: Option<Operation>,
    /// `None` while the operation is pending, or if the user may not read the result or cannot decrypt it.
    pub(crate) result: Option<Vec<u8>>,
    /// The key that has encrypted the result.
    encryption_key_id: Option<String>,
    /// The reason why the key file does not decrypt the result.
    pub(crate) decryption_error: Option<idem_client::Error>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Json {
    Missing {
        #[serde(flatten)]
        name: Name,
        state: State,
    },
    Found {
        #[serde(flatten)]
        fields: Fields,
        state: State,
        ttl_ms: u64,
        result_bytes: u64,
        result: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        encryption_key_id: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway_id: Option<String>,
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
    let operation = session.inspect(db, key).await?;
    let mut result = None;
    if let Some(operation) = operation.as_ref().filter(|operation| operation.is_completed()) {
        // BEGIN would also return the result, but it could acquire a key that has just expired.
        let stored: Option<Vec<u8>> = match session.query(db, redis::cmd("GET").arg(key)).await {
            Err(error) if error.code() == Some("NOPERM") => None,
            other => other?,
        };
        let record = stored
            .as_deref()
            .and_then(|stored| IdemRecord::decode_stored(stored).ok());
        result = record
            .filter(|record| record.owner == operation.record.owner)
            .map(|record| record.result.to_vec());
    }
    Ok(Description {
        db,
        key: key.to_vec(),
        operation,
        encryption_key_id: result.as_deref().and_then(Encryption::key_id).map(str::to_owned),
        decryption_error: None,
        result,
    })
}

impl Description {
    pub(crate) fn state(&self) -> State {
        self.operation.as_ref().map_or(State::Missing, Operation::state)
    }

    /// The description in words.
    pub(crate) fn rows(&self) -> Vec<(&'static str, String)> {
        let is_resumable = self
            .operation
            .as_ref()
            .is_some_and(|operation| operation.marks().is_resumable);
        let meaning = match self.state() {
            State::Completed => "a retry gets the stored result",
            State::Abandoned if is_resumable => "its worker has died or hangs, and the next retry resumes it",
            State::Abandoned => "its worker has died or hangs, and its work may have taken effect",
            State::Pending => "a worker has begun it and has not completed it",
            State::Missing => {
                "the operation was never begun, was aborted or has expired, so a retry runs it; check the key's prefix and database"
            }
        };
        let mut rows = vec![
            ("key", key_word(&self.key) + &db_flag(self.db)),
            ("state", format!("{}: {meaning}", word(self.state()))),
        ];
        let Some(operation) = &self.operation else {
            return rows;
        };
        let (record, time) = (&operation.record, |ms| Time::from(Deadline::at(ms)));
        rows.extend([
            ("owner", escaped(&record.owner)),
            ("fingerprint", escaped(&record.fingerprint)),
        ]);
        rows.extend(operation.gateway_id().map(|id| ("gateway id", id)));
        if !operation.is_completed() {
            let at = record.hold_until_ms.map(|ms| format!(", at {}", time(ms)));
            rows.push(("hold", operation.hold() + &at.unwrap_or_default()));
        }
        let warning = Some(deadline_warning(operation))
            .filter(|_| !operation.is_completed())
            .unwrap_or_default();
        let (left, deadline) = (duration(operation.ttl_ms()), time(record.deadline_ms));
        rows.push((
            "deadline",
            format!("in {left}, at {deadline}; the operation can then run again{warning}"),
        ));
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
        match is_http(&self.key)
            .then(|| decode_response(result.clone()))
            .flatten()
        {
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

    pub(crate) fn json(&self) -> impl Serialize {
        let state = self.state();
        match &self.operation {
            None => Json::Missing {
                name: Name::new(self.db, &self.key),
                state,
            },
            Some(operation) => Json::Found {
                fields: operation.fields(),
                state,
                ttl_ms: operation.ttl_ms(),
                result_bytes: operation.record.result_bytes,
                result: self.result.as_ref().map(escaped),
                encryption_key_id: self.encryption_key_id.as_ref().map(escaped),
                gateway_id: operation.gateway_id(),
            },
        }
    }
}

fn excerpt(bytes: &[u8]) -> String {
    match bytes.len() {
        0 => "(empty)".to_owned(),
        1..=SHOWN_BYTES_MAX => escaped(bytes),
        length => format!("{}… ({length} bytes)", escaped(&bytes[..SHOWN_BYTES_MAX])),
    }
}
