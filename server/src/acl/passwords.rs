//! A user's passwords, as SHA-256 digests.

use std::fmt;

use sha2::{Digest as _, Sha256};
use subtle::{Choice, ConstantTimeEq};

/// Each login compares all passwords of its user.
const PASSWORDS_MAX: usize = 64;

/// Lower-case hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Digest([u8; 32]);

impl Digest {
    pub(super) fn of(password: &[u8]) -> Digest {
        Digest(Sha256::digest(password).into())
    }

    pub(super) fn parse(digits: &[u8]) -> Result<Digest, &'static str> {
        if digits.len() != 64
            || !digits
                .iter()
                .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        {
            return Err(
                "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters",
            );
        }
        let value = |digit: u8| {
            if digit <= b'9' {
                digit - b'0'
            } else {
                digit - b'a' + 10
            }
        };
        Ok(Digest(std::array::from_fn(|at| {
            value(digits[2 * at]) << 4 | value(digits[2 * at + 1])
        })))
    }
}

/// A digest lets an attacker guess the password offline.
impl fmt::Debug for Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("(redacted)")
    }
}

#[derive(Clone, Debug)]
pub(super) struct Passwords {
    /// `nopass`.
    pub(super) accepts_any: bool,
    digests: Vec<Digest>,
}

impl Passwords {
    /// `nopass` or `resetpass`.
    pub(super) fn new(accepts_any: bool) -> Passwords {
        Passwords {
            accepts_any,
            digests: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, digest: Digest) -> Result<(), &'static str> {
        if !self.digests.contains(&digest) {
            if self.digests.len() == PASSWORDS_MAX {
                return Err("A user can have at most 64 passwords");
            }
            self.digests.push(digest);
        }
        self.accepts_any = false;
        Ok(())
    }

    pub(super) fn remove(&mut self, digest: Digest) -> Result<(), &'static str> {
        let at = self.digests.iter().position(|known| *known == digest);
        self.digests
            .remove(at.ok_or("The password you are trying to remove from the user does not exist")?);
        Ok(())
    }

    /// Compares in constant time.
    pub(super) fn accepts(&self, digest: Digest) -> bool {
        let matches = self.digests.iter().map(|known| known.0.ct_eq(&digest.0));
        self.accepts_any || matches.fold(Choice::from(0), |any, one| any | one).into()
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = String> {
        self.digests.iter().map(|digest| hex(&digest.0))
    }
}
