//! The reasons for an unsuccessful exit.

use crate::config::{Options, Origin, WrongOption};

/// A message for the operator, by exit code.
pub(crate) enum Failure {
    Runtime(String),
    /// The configuration, or a file that it names, is invalid. A restart does not help.
    Usage(String),
    WrongFlag(String),
}

impl Failure {
    pub(crate) fn invalid_value(wrong: WrongOption, options: &Options) -> Failure {
        match options.origins.of(&wrong) {
            Origin::CommandLine => Failure::WrongFlag(wrong.message),
            Origin::File(line) => Failure::Usage(format!("{line}: {}", wrong.message)),
        }
    }
}
