//! The errors that end a command.

use std::fmt::{self, Display};

/// Each tool derives its exit code from this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A refusal or a connection error.
    Failed,
    /// The command has not reached its goal.
    Unresolved,
    /// The command line is wrong.
    WrongFlag,
}

/// A message for the operator.
#[derive(Debug)]
pub struct Error {
    /// Why the command has ended.
    pub kind: ErrorKind,
    message: String,
}

/// The result of a step that can end a command.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// An error of the kind [`ErrorKind::Failed`].
    pub fn new(message: impl Into<String>) -> Error {
        Error {
            kind: ErrorKind::Failed,
            message: message.into(),
        }
    }

    /// An error of the kind [`ErrorKind::Unresolved`].
    pub fn unresolved(message: impl Into<String>) -> Error {
        Error {
            kind: ErrorKind::Unresolved,
            message: message.into(),
        }
    }

    /// An error of the kind [`ErrorKind::WrongFlag`].
    pub fn wrong_flag(message: impl Into<String>) -> Error {
        Error {
            kind: ErrorKind::WrongFlag,
            message: message.into(),
        }
    }

    /// Appends a sentence.
    pub fn and(mut self, sentence: impl Display) -> Error {
        self.message = format!("{}. {sentence}", self.message.trim_end_matches('.'));
        self
    }

    /// For `map_err`: puts `action` before another error.
    pub fn context<E: Display>(action: impl Display) -> impl FnOnce(E) -> Error {
        move |error| Error::new(format!("{action}: {error}"))
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
