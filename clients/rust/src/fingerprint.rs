//! Fingerprints, and the hash behind them.

use ring::digest::{Context, SHA256};
use serde::Serialize;
use serde_json::Value;

use crate::codec::CodecError;

/// Sent when the caller passes no fingerprint.
const NONE: &[u8] = b"-";

/// Identifies the contents of a request: 1 to 128 opaque bytes, usually a digest.
///
/// Converts from a reference to bytes (`&str`, `&[u8; 32]`, `&String`) and from `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint<'a>(&'a [u8]);

impl Fingerprint<'static> {
    /// The key alone identifies the work. Sends the one byte `-`.
    pub const NONE: Fingerprint<'static> = Fingerprint(NONE);
}

impl<'a> Fingerprint<'a> {
    /// The bytes that are sent.
    pub fn as_bytes(&self) -> &'a [u8] {
        self.0
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Fingerprint<'a> {
    fn from(bytes: &'a T) -> Self {
        Fingerprint(bytes.as_ref())
    }
}

impl<'a> From<Option<&'a [u8]>> for Fingerprint<'a> {
    fn from(bytes: Option<&'a [u8]>) -> Self {
        Fingerprint(bytes.unwrap_or(NONE))
    }
}

/// A fingerprint that Python and Node compute alike: the SHA-256 of a string, or else of compact JSON with sorted keys.
///
/// Languages print fractions differently, so use integers and strings.
///
/// ```
/// assert_eq!(idem_client::digest(&("4242", 1250))?.len(), 64);
/// # Ok::<(), idem_client::CodecError>(())
/// ```
///
/// # Errors
/// JSON cannot represent `request`.
pub fn digest(request: &(impl Serialize + ?Sized)) -> Result<String, CodecError> {
    let mut value = serde_json::to_value(request)?;
    // Another crate can enable the feature `preserve_order`.
    value.sort_all_objects();
    let text = match value {
        Value::String(text) => text,
        value => value.to_string(),
    };
    Ok(hex(&sha256(&[text.as_bytes()])))
}

pub(crate) fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    context
        .finish()
        .as_ref()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
