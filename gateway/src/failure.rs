//! The reasons for an unsuccessful exit.

use crate::config::{self, Options};

/// A message for the operator, by exit code.
pub(crate) enum Failure {
    Runtime(String),
    /// The configuration, or a file that it names, is invalid. A restart does not help.
    Usage(String),
    WrongFlag(String),
}

impl Failure {
    /// `message` names an option whose value is invalid.
    pub(crate) fn invalid_value(message: String, options: &Options) -> Failure {
        match config::is_error_of_flags(&message, options) {
            true => Failure::WrongFlag(message),
            false => Failure::Usage(message),
        }
    }
}
