//! Owner tokens.

use std::io::Write;

use crate::error::{Error, ErrorKind};

const RANDOM_BYTES: usize = 16;
pub(crate) const RING_MARK_BYTES: usize = 8;
const REPEATABLE_MARK: &[u8] = b"repeatable-";

/// Identifies one attempt: 128 random bits, as 32 hexadecimal digits.
///
/// **Create a new token for each BEGIN.** If two attempts shared a token, a late COMPLETE or ABORT from the first would
/// change the record of the second.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct OwnerToken([u8; 2 * RANDOM_BYTES]);

impl OwnerToken {
    /// Creates a token.
    ///
    /// # Errors
    /// The operating system cannot supply random bytes.
    pub fn random() -> Result<OwnerToken, Error> {
        let mut random = [0; RANDOM_BYTES];
        getrandom::fill(&mut random).map_err(|error| {
            Error::new(
                ErrorKind::Randomness,
                format!("cannot get random bytes for an owner token: {error}"),
                false,
            )
        })?;
        let mut token = [0; 2 * RANDOM_BYTES];
        write!(&mut token[..], "{:032x}", u128::from_be_bytes(random)).expect("32 digits fill the token");
        Ok(OwnerToken(token))
    }

    /// The token as 32 ASCII bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for OwnerToken {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Hides the token, because it allows completing the record.
impl std::fmt::Debug for OwnerToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnerToken(…)")
    }
}

/// The facts that an executor writes before its random token. A pending record has no other place for them, and idemctl needs them
/// to resolve it correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerMarks<'a> {
    /// [`Encryption::mark`](crate::Encryption::mark), if the attempt encrypts its result.
    pub ring: Option<&'a [u8]>,
    /// What has begun the attempt.
    pub kind: OwnerKind,
    /// The whole work is safe to run again, so a repeatable retry may take the attempt over.
    pub is_repeatable: bool,
}

/// What has begun an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerKind {
    /// An ordinary call, or a client without one of our libraries.
    Plain,
    /// An HTTP adapter. The key contains a hash, and the result is an envelope.
    Http,
    /// The gateway, which is an HTTP adapter with one known derived key.
    Gateway,
}

impl OwnerKind {
    fn mark(self) -> &'static [u8] {
        match self {
            OwnerKind::Plain => b"",
            OwnerKind::Http => b"http-",
            OwnerKind::Gateway => b"http-gateway-",
        }
    }
}

impl<'a> OwnerMarks<'a> {
    /// Any other owner has no marks.
    pub fn of(owner: &'a [u8]) -> OwnerMarks<'a> {
        let ring = owner.strip_prefix(b"enc-").and_then(|rest| {
            let (ring, rest) = rest.split_at_checked(RING_MARK_BYTES)?;
            Some((Some(ring), rest.strip_prefix(b"-")?))
        });
        let (ring, rest) = ring.unwrap_or((None, owner));
        // The gateway's mark begins with that of `Http`, so it comes first.
        let kind = [OwnerKind::Gateway, OwnerKind::Http]
            .into_iter()
            .find(|kind| rest.starts_with(kind.mark()))
            .unwrap_or(OwnerKind::Plain);
        OwnerMarks {
            ring,
            kind,
            is_repeatable: rest[kind.mark().len()..].starts_with(REPEATABLE_MARK),
        }
    }

    /// The owner that has these marks, and then `token`.
    pub fn before(self, token: impl AsRef<[u8]>) -> Vec<u8> {
        let mut owner = self
            .ring
            .map_or(Vec::new(), |ring| [b"enc-", ring, b"-"].concat());
        owner.extend(self.kind.mark());
        if self.is_repeatable {
            owner.extend(REPEATABLE_MARK);
        }
        owner.extend(token.as_ref());
        owner
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::OwnerToken;

    #[test]
    fn tokens_are_hexadecimal_and_differ() {
        let tokens: HashSet<OwnerToken> = (0..1000).map(|_| OwnerToken::random().unwrap()).collect();
        assert_eq!(tokens.len(), 1000);
        for token in tokens {
            assert_eq!(token.as_bytes().len(), 32);
            assert!(
                token
                    .as_bytes()
                    .iter()
                    .all(|digit| b"0123456789abcdef".contains(digit))
            );
            assert_eq!(format!("{token:?}"), "OwnerToken(…)");
        }
    }
}
