//! The hash behind storage keys, fingerprints and derived keys.

use std::fmt::Write;

use sha2::{Digest, Sha256};

/// The default prefix of storage keys. Reserve it for the HTTP layer.
pub const STORAGE_PREFIX: &str = "idem:http:v1:";
/// The name of the derived key in idem-gateway's header `Idempotency-Operation`. Backends store that header, so it must never change.
pub const GATEWAY_NAME: &str = "gateway";

/// SHA-256 over fields with an 8-byte big-endian length prefix. An absent field is eight `ff` bytes, so it differs from
/// an empty field.
#[derive(Default)]
pub struct FieldHash(Sha256);

impl FieldHash {
    /// Appends a field.
    #[must_use]
    pub fn field(mut self, bytes: &[u8]) -> FieldHash {
        let length = u64::try_from(bytes.len()).expect("a length in memory fits 64 bits");
        self.0.update(length.to_be_bytes());
        self.0.update(bytes);
        self
    }

    /// Appends a field that may be absent.
    #[must_use]
    pub fn optional(mut self, bytes: Option<&[u8]>) -> FieldHash {
        match bytes {
            Some(bytes) => self.field(bytes),
            None => {
                self.0.update([0xff; 8]);
                self
            }
        }
    }

    /// The digest as 64 lower-case hexadecimal digits.
    pub fn hex(self) -> String {
        let mut text = String::with_capacity(64);
        for byte in self.0.finalize() {
            write!(text, "{byte:02x}").expect("a string accepts every write");
        }
        text
    }
}

/// The key of a request's record: the prefix and `{<64 hexadecimal digits>}`. The braces are a Redis Cluster hash tag.
///
/// `principal` is the authentication type, the issuer and the subject. `key` is the unquoted `Idempotency-Key`.
pub fn storage_key(prefix: &str, namespace: &str, principal: [&str; 3], scope: &str, key: &str) -> String {
    let fields = [namespace].into_iter().chain(principal).chain([scope, key]);
    let hash = fields.fold(FieldHash::default(), |hash, field| hash.field(field.as_bytes()));
    format!("{prefix}{{{}}}", hash.hex())
}
