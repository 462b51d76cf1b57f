//! Idempotency keys for downstream systems.
//!
//! A request can run again after its record has expired or was aborted. A payment provider can
//! deduplicate the second run only if it gets the same key. A new UUID per run would not allow that.

use std::fmt;
use std::sync::Arc;

use idem_http_format::hash::{GATEWAY_PURPOSE, derive};

/// Identifies the operation to downstream systems. The layer adds it to the extensions of the handler's request.
///
/// All attempts of one request have the same value. A different caller, key or request gives a different value.
///
/// ```
/// # async fn charge(_: String) {}
/// # #[cfg(feature = "axum")]
/// async fn create(axum::Extension(operation): axum::Extension<idem_http::OperationKey>) {
///     charge(operation.derive("bank: charge")).await;
/// }
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct OperationKey {
    parts: Arc<Parts>,
    /// The fingerprint in the record, if encryption has changed it.
    stored_fingerprint: Option<Arc<[u8]>>,
}

#[derive(PartialEq, Eq, Hash)]
struct Parts {
    storage_key: String,
    fingerprint: String,
}

impl OperationKey {
    pub(crate) fn new(storage_key: String, fingerprint: String) -> OperationKey {
        OperationKey {
            parts: Arc::new(Parts {
                storage_key,
                fingerprint,
            }),
            stored_fingerprint: None,
        }
    }

    /// The same operation, whose record has this fingerprint.
    pub(crate) fn stored_with(&self, fingerprint: &[u8]) -> OperationKey {
        OperationKey {
            parts: Arc::clone(&self.parts),
            stored_fingerprint: (fingerprint != self.fingerprint().as_bytes()).then(|| fingerprint.into()),
        }
    }

    /// The key of the record in the store. Log it to find the record later.
    pub fn storage_key(&self) -> &str {
        &self.parts.storage_key
    }

    pub(crate) fn fingerprint(&self) -> &str {
        &self.parts.fingerprint
    }

    /// Derives an idempotency key for one downstream call: SHA-256 over storage key, fingerprint and `purpose`, as 64
    /// lower-case hexadecimal digits. Encryption does not change it.
    ///
    /// Use a different `purpose` for each call in a handler. Do not change it while clients may still retry.
    pub fn derive(&self, purpose: &str) -> String {
        derive(
            self.storage_key().as_bytes(),
            self.fingerprint().as_bytes(),
            purpose,
        )
    }

    /// The value of idem-gateway's header `Idempotency-Operation`. Backends store it, so it must never change.
    ///
    /// It depends on the fingerprint in the record, because idemctl must compute the same value from that record.
    pub fn gateway_id(&self) -> String {
        let fingerprint = self
            .stored_fingerprint
            .as_deref()
            .unwrap_or(self.fingerprint().as_bytes());
        derive(self.storage_key().as_bytes(), fingerprint, GATEWAY_PURPOSE)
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

    /// Downstream systems store these keys, so they must never change. `testdata/vectors.py` computes the value.
    #[test]
    fn golden_derived_key() {
        let derived = key("idem:http:v1:{00}", "ff").derive("bank: charge");
        assert_eq!(derived, include_str!("../testdata/derived-key.txt").trim_end());
    }

    #[test]
    fn each_field_changes_the_derived_key() {
        let keys = [
            key("a", "b").derive("c"),
            key("ab", "").derive("c"),
            key("a", "").derive("bc"),
            key("a", "b").derive(""),
            key("a", "bc").derive(""),
            key("", "ab").derive("c"),
        ];
        let distinct: std::collections::HashSet<_> = keys.iter().collect();
        assert_eq!(distinct.len(), keys.len());
    }

    /// A provider must still recognize a retry after the application has turned encryption on.
    #[test]
    fn encryption_does_not_change_the_derived_key() {
        let plain = key("a", "b");
        assert_eq!(plain.stored_with(b"hmac").derive("c"), plain.derive("c"));
    }

    #[test]
    fn debug_output_omits_the_fingerprint() {
        assert_eq!(
            format!("{:?}", key("stored", "secret")),
            r#"OperationKey("stored")"#
        );
    }
}
