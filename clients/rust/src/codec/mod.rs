//! Serialization of results.

mod renames;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::error::Category;

/// An encoding or decoding error.
pub type CodecError = Box<dyn std::error::Error + Send + Sync>;

/// Converts values to and from bytes.
///
/// Stored values can outlive a deployment, so prefer a format that tolerates new fields. Errors may be logged and
/// should not contain the value.
pub trait Codec: Clone + Send + Sync + 'static {
    /// Encodes a value. The executor stores the bytes only if they decode again and fit in 4 MiB.
    ///
    /// # Errors
    /// The format cannot represent the value.
    fn encode<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, CodecError>;

    /// Decodes a value.
    ///
    /// # Errors
    /// The bytes are not a valid `T`.
    fn decode<T: Serialize + DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError>;
}

/// The default codec, using `serde_json`. Finite numbers round-trip exactly. NaN, infinities and `Some(())` become
/// `null`, which an optional field reads as `None`.
///
/// A type may gain or lose fields. A renamed field needs `#[serde(alias = "OLD")]`, or older values cannot be decoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Json;

/// Replaces the `serde_json` error, whose message would quote the stored value.
#[derive(Debug, thiserror::Error)]
#[error("the JSON does not match the type, at line {line}, column {column} ({problem})")]
struct DecodeError {
    problem: &'static str,
    line: usize,
    column: usize,
}

impl Codec for Json {
    fn encode<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(serde_json::to_vec(value)?)
    }

    fn decode<T: Serialize + DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError> {
        let redact = |error: serde_json::Error| DecodeError {
            problem: match error.classify() {
                Category::Data => "unexpected data",
                Category::Eof => "unexpected end",
                Category::Syntax | Category::Io => "invalid syntax",
            },
            line: error.line(),
            column: error.column(),
        };
        let value: T = serde_json::from_slice(bytes).map_err(redact)?;
        // An unchanged type writes the same bytes.
        if self.encode(&value)? != bytes
            && let (Ok(stored), Ok(written)) = (serde_json::from_slice(bytes), serde_json::to_value(&value))
        {
            renames::check::<T>(&stored, &written)?;
        }
        Ok(value)
    }
}
