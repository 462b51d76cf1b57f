//! Idempotency keys for providers. Providers store these keys, so the formulas must never change.

use crate::error::Error;
use crate::fingerprint::{hex, sha256};
use crate::validate;

/// The derived key of an operation with this full key.
///
/// # Errors
/// `name` does not have 1 to 64 characters of `A-Za-z0-9_.:-`.
pub fn derive(name: &str, key: &[u8]) -> Result<String, Error> {
    validate::name(name)?;
    let mut bytes = sha256(&[b"derive\0", name.as_bytes(), b"\0", key]);
    // A UUID of version 8.
    (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x80, bytes[8] & 0x3f | 0x80);
    Ok([0..4, 4..6, 6..8, 8..10, 10..16]
        .map(|part| hex(&bytes[part]))
        .join("-"))
}

/// The derived key of an HTTP request, from the key and the fingerprint of its record.
///
/// A client can reuse its key for another request after the retention. Without the fingerprint, a provider that remembers
/// keys for longer would answer that request with the first one's success.
///
/// # Errors
/// As for [`derive()`].
pub fn derive_for_request(name: &str, key: &[u8], stored_fingerprint: &[u8]) -> Result<String, Error> {
    derive(name, &[key, b"\0", stored_fingerprint].concat())
}
