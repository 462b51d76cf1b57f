//! The random token of an attempt, and the host and the process that its [owner](idem_protocol::idem::owner) names.

use std::sync::LazyLock;
use std::{env, fs, process};

pub(crate) use idem_protocol::idem::owner::RING_MARK_BYTES;
use idem_protocol::idem::owner::TOKEN_DIGITS;
pub use idem_protocol::idem::owner::{OwnerKind, OwnerMarks};

use crate::error::{Error, ErrorKind};

const HEX_DIGITS: &[u8] = b"0123456789abcdef";
const RANDOM_BYTES: usize = TOKEN_DIGITS / 2;

/// The standard library has no call for the host's name. Linux has it in a file, and Windows and many shells in a variable.
static HOST: LazyLock<Vec<u8>> = LazyLock::new(|| match fs::read("/proc/sys/kernel/hostname") {
    Ok(line) => line.trim_ascii_end().to_vec(),
    Err(_) => {
        let name = env::var_os("COMPUTERNAME").or_else(|| env::var_os("HOSTNAME"));
        name.unwrap_or_default().into_encoded_bytes()
    }
});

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
        for (digits, byte) in token.as_chunks_mut::<2>().0.iter_mut().zip(random) {
            digits[0] = HEX_DIGITS[usize::from(byte >> 4)];
            digits[1] = HEX_DIGITS[usize::from(byte & 0xf)];
        }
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

/// The owner of an attempt of this process.
pub(crate) fn owner_here(marks: OwnerMarks<'_>, token: OwnerToken) -> Vec<u8> {
    marks.owner(token.as_bytes(), &HOST, process::id())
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
