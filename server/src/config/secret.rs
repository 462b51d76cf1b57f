//! Option values that the server never prints.

use std::fmt;

/// The text that replaces a password in CONFIG GET and in the server's log.
pub(super) const REDACTED: &str = "(redacted)";

/// A password; empty if unset. `Debug` hides it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The password in clear text.
    pub fn expose(&self) -> &str {
        &self.0
    }

    pub(super) fn parse(text: &str) -> Result<Secret, String> {
        // A tool that copies CONFIG GET into CONFIG SET would install a publicly known password.
        if text == REDACTED {
            return Err(format!("`{REDACTED}` is a placeholder; pass the real password"));
        }
        Ok(Secret(text.to_owned()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(REDACTED)
    }
}
