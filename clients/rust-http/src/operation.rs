//! Idempotency keys for downstream systems.
//!
//! A request can run again after its record has expired or was aborted. A payment provider can
//! deduplicate the second run only if it gets the same key. A new UUID per run would not allow that.

use std::fmt;
use std::sync::Arc;

use idem_client::internal::derive_for_request;
use idem_client::{Error, OwnerToken};

/// Identifies the operation to downstream systems. The layer adds it to the extensions of the handler's request.
///
/// All attempts of one request have the same value. A different caller, key or request gives a different value. So does
/// each request without an [optional](crate::Builder::key_required) key.
///
/// ```
/// # async fn charge(_: String) {}
/// # #[cfg(feature = "axum")]
/// async fn create(axum::Extension(operation): axum::Extension<idem_http::OperationKey>) {
///     charge(operation.derive("bank").expect("the name is valid")).await;
/// }
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct OperationKey {
    parts: Arc<Parts>,
    /// The fingerprint in the record. Encryption makes it differ from the request's.
    stored_fingerprint: Arc<[u8]>,
}

#[derive(PartialEq, Eq, Hash)]
struct Parts {
    storage_key: String,
    fingerprint: String,
}

impl OperationKey {
    pub(crate) fn new(storage_key: String, fingerprint: String) -> OperationKey {
        OperationKey {
            stored_fingerprint: fingerprint.as_bytes().into(),
            parts: Arc::new(Parts {
                storage_key,
                fingerprint,
            }),
        }
    }

    /// The operation of a request without a key. No other request derives its ids.
    pub(crate) fn random() -> Result<OperationKey, Error> {
        let token = String::from_utf8_lossy(OwnerToken::random()?.as_bytes()).into_owned();
        Ok(OperationKey::new(String::new(), token))
    }

    /// The same operation, whose record has this fingerprint.
    pub(crate) fn stored_with(&self, fingerprint: &[u8]) -> OperationKey {
        OperationKey {
            parts: Arc::clone(&self.parts),
            stored_fingerprint: fingerprint.into(),
        }
    }

    /// The key of the record in the store. Log it to find the record later. It is empty for a request without a key.
    pub fn storage_key(&self) -> &str {
        &self.parts.storage_key
    }

    /// The SHA-256 of the request, as 64 hexadecimal digits. Do not log it, because it confirms a guess of the request.
    pub fn fingerprint(&self) -> &str {
        &self.parts.fingerprint
    }

    /// An idempotency key for one downstream call: a UUID that is the same in every attempt and in every language.
    /// `idemctl resolve --derive NAME` computes it from the record.
    ///
    /// Use a different `name` for each call in a handler. Do not change it while clients may still retry.
    ///
    /// # Errors
    /// `name` does not have 1 to 64 characters of `A-Za-z0-9_.:-`.
    pub fn derive(&self, name: &str) -> Result<String, Error> {
        derive_for_request(name, self.storage_key().as_bytes(), &self.stored_fingerprint)
    }
}

/// Omits the fingerprint, because it would allow testing guesses of the request.
impl fmt::Debug for OperationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OperationKey")
            .field(&self.parts.storage_key)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(storage_key: &str, fingerprint: &str) -> OperationKey {
        OperationKey::new(storage_key.to_owned(), fingerprint.to_owned())
    }

    /// Downstream systems store these keys, so they must never change.
    #[test]
    fn derived_keys_are_those_of_the_shared_vectors() {
        let vectors: serde_json::Value =
            serde_json::from_str(include_str!("../../testdata/vectors.json")).unwrap();
        for vector in vectors["http_derived"].as_array().unwrap() {
            let text = |name: &str| vector[name].as_str().unwrap();
            let operation = key(text("key"), "plain").stored_with(text("fingerprint").as_bytes());
            assert_eq!(operation.derive(text("name")).unwrap(), text("derived"));
        }
    }

    #[test]
    fn debug_output_omits_the_fingerprint() {
        assert_eq!(
            format!("{:?}", key("stored", "secret")),
            r#"OperationKey("stored")"#
        );
    }
}
