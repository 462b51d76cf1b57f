//! Exit codes, and the errors that end a command.

use std::fmt::{self, Display};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Fine = 0,
    /// A refusal or a connection error.
    Failed = 1,
    /// The deployment is degraded, or the command has not reached its goal.
    Unresolved = 2,
    WrongFlag = idem_options::WRONG_FLAG as isize,
}

impl Exit {
    pub(crate) fn fine_if(is_fine: bool) -> Exit {
        if is_fine { Exit::Fine } else { Exit::Unresolved }
    }
}

#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) exit: Exit,
    message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn new(message: impl Into<String>) -> Error {
        Error {
            exit: Exit::Failed,
            message: message.into(),
        }
    }

    pub(crate) fn unresolved(message: impl Into<String>) -> Error {
        Error {
            exit: Exit::Unresolved,
            message: message.into(),
        }
    }

    pub(crate) fn wrong_flag(message: impl Into<String>) -> Error {
        Error {
            exit: Exit::WrongFlag,
            message: message.into(),
        }
    }

    /// Appends a sentence.
    pub(crate) fn and(mut self, sentence: impl Display) -> Error {
        self.message = format!("{}. {sentence}", self.message.trim_end_matches('.'));
        self
    }

    /// For `map_err`: puts `action` before another error.
    pub(crate) fn context<E: Display>(action: impl Display) -> impl FnOnce(E) -> Error {
        move |error| Error::new(format!("{action}: {error}"))
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
