//! The key ring in a file.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use idem_protocol::text::decode;
use serde_json::Value;

use super::key_ring::{Key, KeyError, KeyRing, Secret, is_key_id};
use crate::error::Error;

/// A key ring from a JSON file, which the gateway, idemctl and the other libraries read too.
///
/// ```json
/// {"fingerprint_secret": "HEX", "current": "2027-01", "keys": {"2026-12": null, "2027-01": "HEX"}}
/// ```
///
/// Each secret has 64 hexadecimal digits. `null` marks a destroyed key. An id that is not listed is unavailable.
#[derive(Clone, Debug)]
pub struct KeyFile {
    fingerprint_secret: Secret,
    current: Key,
    secrets: BTreeMap<String, Option<Secret>>,
}

impl KeyFile {
    /// Reads the file once.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The error names the path, and never quotes the contents.
    pub fn read(path: impl AsRef<Path>) -> Result<KeyFile, Error> {
        let bytes = std::fs::read(&path).map_err(|error| error.to_string());
        bytes
            .and_then(|bytes| parse(&bytes))
            .map_err(|reason| Error::invalid(format!("the key file {}: {reason}", path.as_ref().display())))
    }
}

fn parse(bytes: &[u8]) -> Result<KeyFile, String> {
    let text = decode(bytes).map_err(|error| error.to_string())?;
    let file: Value =
        serde_json::from_str(&text).map_err(|error| format!("line {} is not valid JSON", error.line()))?;
    let mut secrets = BTreeMap::new();
    for (id, value) in file["keys"].as_object().ok_or("`keys` must be an object")? {
        if !is_key_id(id.as_bytes()) {
            return Err("a key id must have 1 to 128 printable ASCII characters without spaces".to_owned());
        }
        let secret =
            (!value.is_null()).then(|| secret(value).ok_or("each key must be null or 64 hexadecimal digits"));
        secrets.insert(id.clone(), secret.transpose()?);
    }
    let current = file["current"].as_str();
    let current = current.and_then(|id| Some(Key::new(id, secrets.get(id)?.clone()?)));
    Ok(KeyFile {
        fingerprint_secret: secret(&file["fingerprint_secret"])
            .ok_or("`fingerprint_secret` must have 64 hexadecimal digits")?,
        current: current
            .ok_or("`current` must name a key with a secret")?
            .map_err(|error| error.to_string())?,
        secrets,
    })
}

fn secret(value: &Value) -> Option<Secret> {
    let digits = value.as_str().filter(|digits| digits.len() == 64)?.as_bytes();
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let bytes = digits
        .chunks(2)
        .map(|pair| u8::try_from(digit(pair[0])? * 16 + digit(pair[1])?).ok());
    Some(Secret(bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()?))
}

impl KeyRing for KeyFile {
    fn fingerprint_secret(&self) -> &Secret {
        &self.fingerprint_secret
    }

    fn current<'a>(&'a self, _: &'a [u8]) -> BoxFuture<'a, Result<Key, KeyError>> {
        ready(Ok(self.current.clone())).boxed()
    }

    fn lookup<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Secret, KeyError>> {
        let listed = self.secrets.get(id).cloned().ok_or(KeyError::Unavailable);
        ready(listed.and_then(|secret| secret.ok_or(KeyError::Destroyed))).boxed()
    }
}
