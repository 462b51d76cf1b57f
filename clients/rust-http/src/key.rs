//! Parses the `Idempotency-Key` header and derives the storage key.
//!
//! The storage key is a hash, so key names in the store do not show the caller, tenant or key. This is not encryption:
//! an attacker can still test guesses.

use http::{HeaderMap, HeaderName};
use idem_http_format::hash;

use crate::principal::Principal;

/// The default name of the request header.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

const KEY_BYTES_MAX: usize = 255;

/// The reason for rejecting an `Idempotency-Key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyError {
    Missing,
    Repeated,
    Empty,
    Invalid,
    /// The callback `created_at` has returned no time, or a time out of range.
    CreationTime,
}

/// Reads the request's only key: 1 to 255 printable ASCII characters without spaces. A quoted structured-field string
/// (RFC 9651) gives the same key as the bare form.
pub(crate) fn parse(headers: &HeaderMap, name: &HeaderName) -> Result<String, KeyError> {
    let mut values = headers.get_all(name).iter();
    let value = values.next().ok_or(KeyError::Missing)?;
    if values.next().is_some() {
        return Err(KeyError::Repeated);
    }
    let bytes = value.as_bytes();
    let key = match bytes.strip_prefix(b"\"") {
        Some(rest) => unquote(rest)?,
        None => bytes.to_vec(),
    };
    if key.is_empty() {
        return Err(KeyError::Empty);
    }
    if key.len() > KEY_BYTES_MAX || !key.iter().all(u8::is_ascii_graphic) {
        return Err(KeyError::Invalid);
    }
    String::from_utf8(key).map_err(|_| KeyError::Invalid)
}

/// Unescapes the text after the opening quote. The closing quote must be last. Only `\"` and `\\` are escapes.
fn unquote(rest: &[u8]) -> Result<Vec<u8>, KeyError> {
    let mut key = Vec::with_capacity(rest.len().min(KEY_BYTES_MAX));
    let mut bytes = rest.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'"' if bytes.as_slice().is_empty() => return Ok(key),
            b'"' => return Err(KeyError::Invalid),
            b'\\' => match bytes.next() {
                Some(&escaped @ (b'"' | b'\\')) => key.push(escaped),
                _ => return Err(KeyError::Invalid),
            },
            other => key.push(other),
        }
    }
    Err(KeyError::Invalid)
}

/// Computes a request's storage key: the prefix and `{<64 hexadecimal digits>}`. The braces are a Redis Cluster hash tag.
///
/// Use it to look up a request with `IDEM key INSPECT`. `prefix` is [`STORAGE_PREFIX`](crate::STORAGE_PREFIX) by default, and
/// `key` is the unquoted `Idempotency-Key`.
pub fn storage_key(prefix: &str, namespace: &str, principal: &Principal, scope: &str, key: &str) -> String {
    let principal = [
        principal.authentication_type(),
        principal.issuer(),
        principal.subject(),
    ];
    hash::storage_key(prefix, namespace, principal, scope, key)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::STORAGE_PREFIX;

    fn check(values: &[&[u8]], expected: Result<&str, KeyError>) {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(IDEMPOTENCY_KEY, HeaderValue::from_bytes(value).unwrap());
        }
        let parsed = parse(&headers, &HeaderName::from_static(IDEMPOTENCY_KEY));
        assert_eq!(parsed.as_deref().map_err(|error| *error), expected, "{values:?}");
    }

    #[test]
    fn valid_keys() {
        let longest = "k".repeat(255);
        let quoted_longest = format!("\"{longest}\"");
        for (value, expected) in [
            ("a", "a"),
            (
                "8e03978e-40d5-43e8-bc93-6894a57f9324",
                "8e03978e-40d5-43e8-bc93-6894a57f9324",
            ),
            ("\"8e03\"", "8e03"),
            (r#""a\"b\\c""#, r#"a"b\c"#),
            // Only a leading quote starts a quoted string.
            ("a\"b", "a\"b"),
            ("a\\b", "a\\b"),
            ("!~", "!~"),
            ("a,b;c=d", "a,b;c=d"),
            (longest.as_str(), longest.as_str()),
            (quoted_longest.as_str(), longest.as_str()),
        ] {
            check(&[value.as_bytes()], Ok(expected));
        }
    }

    #[test]
    fn invalid_keys() {
        let long = "k".repeat(256);
        let very_long = "k".repeat(10_000);
        check(&[], Err(KeyError::Missing));
        check(&[b"a", b"a"], Err(KeyError::Repeated));
        check(&[b"a", b"b"], Err(KeyError::Repeated));
        check(&[b"", b"a"], Err(KeyError::Repeated));
        check(&[b""], Err(KeyError::Empty));
        check(&[b"\"\""], Err(KeyError::Empty));
        for value in [
            long.as_bytes(),
            very_long.as_bytes(),
            format!("\"{long}\"").as_bytes(),
            b"a b",
            b" ",
            b"a, b",
            b"\"a b\"",
            b"a\tb",
            b"\"",
            b"\"a",
            b"\"a\"b",
            b"\"a\";q=1",
            b"\"a\" ",
            br#""a\""#,
            br#""a\b""#,
            b"\xc3\xa9",
            b"\"\xff\"",
        ] {
            check(&[value], Err(KeyError::Invalid));
        }
    }

    /// `testdata/vectors.py` computes the expected values independently.
    #[test]
    fn golden_storage_keys() {
        let ada = Principal::new("Bearer", "https://issuer.example", "ada");
        let minimal = Principal::new("", "", "x");
        for (key, expected) in [
            (
                storage_key(STORAGE_PREFIX, "shop", &ada, "acme", "8e03978e"),
                include_str!("../testdata/storage-key-full.txt"),
            ),
            (
                storage_key(STORAGE_PREFIX, "n", &minimal, "\u{e9}", "\"\\"),
                include_str!("../testdata/storage-key-bytes.txt"),
            ),
        ] {
            assert_eq!(key, expected.trim_end());
        }
    }

    #[test]
    fn moving_bytes_between_fields_changes_the_key() {
        let principal = |subject: &str| Principal::new("Bearer", "i", subject);
        let keys = [
            storage_key(STORAGE_PREFIX, "a:b", &principal("s"), "c", "k"),
            storage_key(STORAGE_PREFIX, "a", &principal("s"), "b:c", "k"),
            storage_key(STORAGE_PREFIX, "a", &principal("b:s"), "c", "k"),
            storage_key(STORAGE_PREFIX, "c", &principal("s"), "a:b", "k"),
            storage_key(STORAGE_PREFIX, "a:b", &principal("c"), "s", "k"),
            storage_key(STORAGE_PREFIX, "a:b", &principal("s"), "ck", ""),
            storage_key(
                STORAGE_PREFIX,
                "a:b",
                &Principal::new("i", "Bearer", "s"),
                "c",
                "k",
            ),
        ];
        let distinct: std::collections::HashSet<_> = keys.iter().collect();
        assert_eq!(distinct.len(), keys.len());
    }
}
