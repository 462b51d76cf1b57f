//! The request fingerprint: SHA-256, as 64 hexadecimal digits.
//!
//! Each field is length-prefixed, so `("a:b", "c")` and `("a", "b:c")` differ. Golden vectors pin the order and
//! encoding. A change would turn every retry of a stored request into a conflict.
//!
//! The only hashed headers are `Content-Type` and the method overrides. Other headers that affect the response belong in
//! the scope. The namespace replaces the host.

use http::{HeaderMap, Uri};
use idem_http_format::hash::FieldHash;
use idem_http_format::limits::FIELD_BYTES_MAX;

use crate::principal::Principal;

/// With these headers, frameworks run a POST as another method.
const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// The parts of a fingerprint.
pub(crate) struct Fingerprint<'a> {
    pub(crate) method: &'a str,
    /// The raw path, including the prefix of a nested router.
    pub(crate) path: &'a str,
    /// The raw query; `None` if the URI has no question mark.
    pub(crate) query: Option<&'a str>,
    pub(crate) content_type: Option<&'a [u8]>,
    pub(crate) body: &'a [u8],
    pub(crate) namespace: &'a str,
    pub(crate) principal: &'a Principal,
    pub(crate) scope: &'a str,
}

impl Fingerprint<'_> {
    /// Appends the name and the value of each method override in `headers`.
    pub(crate) fn hex(&self, headers: &HeaderMap) -> String {
        let mut hash = FieldHash::default()
            .field(self.method.as_bytes())
            .field(self.path.as_bytes())
            .optional(self.query.map(str::as_bytes))
            .optional(self.content_type)
            .field(self.body)
            .field(self.namespace.as_bytes());
        hash = self.principal.append_to(hash).field(self.scope.as_bytes());
        for name in METHOD_OVERRIDES {
            for value in headers.get_all(name) {
                hash = hash.field(name.as_bytes()).field(value.as_bytes());
            }
        }
        hash.hex()
    }
}

/// The URI as the client sent it. A nested axum router strips its prefix and saves the original in an extension.
pub(crate) fn original_uri(parts: &http::request::Parts) -> &Uri {
    #[cfg(feature = "axum")]
    if let Some(original) = parts.extensions.get::<axum::extract::OriginalUri>() {
        return &original.0;
    }
    &parts.uri
}

/// A hashed field whose length the client controls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Path,
    Query,
    ContentType,
}

/// The first request field that exceeds [`FIELD_BYTES_MAX`].
pub(crate) fn too_long(uri: &Uri, content_type: Option<&[u8]>) -> Option<Field> {
    if uri.path().len() > FIELD_BYTES_MAX {
        Some(Field::Path)
    } else if uri.query().is_some_and(|query| query.len() > FIELD_BYTES_MAX) {
        Some(Field::Query)
    } else if content_type.is_some_and(|value| value.len() > FIELD_BYTES_MAX) {
        Some(Field::ContentType)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ada() -> Principal {
        Principal::new("Bearer", "https://issuer.example", "ada")
    }

    fn base(principal: &Principal) -> Fingerprint<'_> {
        Fingerprint {
            method: "POST",
            path: "/payments",
            query: Some("dry=1"),
            content_type: Some(b"application/json"),
            body: br#"{"amount":5}"#,
            namespace: "shop",
            principal,
            scope: "acme",
        }
    }

    /// `testdata/vectors.py` computes the expected values independently.
    #[test]
    fn golden_fingerprints() {
        let ada = ada();
        let minimal = Principal::new("", "", "x");
        for (request, expected) in [
            (base(&ada), include_str!("../testdata/fingerprint-full.hex")),
            (
                Fingerprint {
                    query: None,
                    content_type: None,
                    body: b"",
                    ..base(&ada)
                },
                include_str!("../testdata/fingerprint-bare.hex"),
            ),
            (
                Fingerprint {
                    method: "DELETE",
                    path: "/a%2Fb/",
                    query: Some(""),
                    content_type: Some(b""),
                    body: &[0, 255, 13, 10],
                    namespace: "n",
                    principal: &minimal,
                    scope: "\u{e9}",
                },
                include_str!("../testdata/fingerprint-bytes.hex"),
            ),
        ] {
            assert_eq!(request.hex(&HeaderMap::new()), expected.trim_end());
        }
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-method-override", ""),
            ("x-http-method", "put"),
            ("x-http-method-override", "DELETE"),
            ("x-http-method-override", "PATCH"),
            ("x-other", "PUT"),
        ] {
            headers.append(name, value.parse().unwrap());
        }
        let expected = include_str!("../testdata/fingerprint-overrides.hex");
        assert_eq!(base(&ada).hex(&headers), expected.trim_end());
    }

    /// Changes each field, and also moves bytes between neighbouring fields.
    #[test]
    fn different_requests_have_different_fingerprints() {
        let ada = ada();
        let shifted = Principal::new("Bearer", "https://issuer.exampl", "eada");
        let eve = Principal::new("Bearer", "https://issuer.example", "eve");
        let mut seen = std::collections::HashSet::new();
        for request in [
            base(&ada),
            Fingerprint {
                method: "PUT",
                ..base(&ada)
            },
            Fingerprint {
                path: "/payments/",
                ..base(&ada)
            },
            Fingerprint {
                path: "/payments/1/cancel",
                ..base(&ada)
            },
            Fingerprint {
                path: "/pay%6Dents",
                ..base(&ada)
            },
            Fingerprint {
                query: None,
                ..base(&ada)
            },
            Fingerprint {
                query: Some(""),
                ..base(&ada)
            },
            Fingerprint {
                query: Some("dry=1&a=2"),
                ..base(&ada)
            },
            Fingerprint {
                query: Some("a=2&dry=1"),
                ..base(&ada)
            },
            Fingerprint {
                content_type: None,
                ..base(&ada)
            },
            Fingerprint {
                content_type: Some(b""),
                ..base(&ada)
            },
            Fingerprint {
                content_type: Some(b"application/json; charset=utf-8"),
                ..base(&ada)
            },
            Fingerprint {
                body: b"",
                ..base(&ada)
            },
            Fingerprint {
                body: br#"{"amount":5} "#,
                ..base(&ada)
            },
            Fingerprint {
                namespace: "shop2",
                ..base(&ada)
            },
            Fingerprint {
                scope: "acme2",
                ..base(&ada)
            },
            Fingerprint {
                namespace: "acme",
                scope: "shop",
                ..base(&ada)
            },
            Fingerprint {
                path: "/payment",
                query: Some("sdry=1"),
                ..base(&ada)
            },
            base(&shifted),
            base(&eve),
        ] {
            assert!(
                seen.insert(request.hex(&HeaderMap::new())),
                "{} {}",
                request.method,
                request.path
            );
        }
    }
}
