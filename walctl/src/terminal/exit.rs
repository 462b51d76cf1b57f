//! Exit codes and errors.

use std::fmt::Display;

use idem_tool_client::ErrorKind;
use idem_wal::recovery::Verdict;

/// The exit codes. Scripts depend on these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exit {
    Clean = 0,
    /// A refusal or an I/O error.
    Failed = 1,
    TornTail = 2,
    Rot = 4,
    Hole = 5,
    Foreign = 6,
    Differs = 7,
    Bug = 8,
    ReadError = 9,
    /// `verify --max-age` has rejected a directory on which a server could start.
    BadBackup = 10,
    /// After `merge`, no record is missing, but it has found a second attempt of an operation.
    MayHaveRunTwice = 11,
    /// After `merge`, records can still be missing.
    Incomplete = 12,
    WrongFlag = idem_options::WRONG_FLAG as isize,
}

impl From<Verdict> for Exit {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Clean => Exit::Clean,
            // The directory may be a volume that is not mounted.
            Verdict::New => Exit::Failed,
            Verdict::TornTail => Exit::TornTail,
            Verdict::Rot => Exit::Rot,
            Verdict::Hole => Exit::Hole,
            Verdict::Foreign => Exit::Foreign,
            Verdict::Bug => Exit::Bug,
            Verdict::IoError => Exit::ReadError,
        }
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a command stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An exit code and a message for stderr.
    #[error("{1}")]
    Failed(Exit, String),
    /// The server removed a file that the command still needed. See [`retry_if_overtaken`].
    #[error("the server removes files faster than walctl reads them; retry, or raise wal-keep-bytes")]
    Overtaken,
}

impl Error {
    pub(crate) fn failed(message: impl Into<String>) -> Error {
        Error::Failed(Exit::Failed, message.into())
    }

    pub(crate) fn wrong_flag(message: impl Into<String>) -> Error {
        Error::Failed(Exit::WrongFlag, message.into())
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            Error::Failed(exit, _) => *exit,
            Error::Overtaken => Exit::Failed,
        }
    }
}

impl From<idem_tool_client::Error> for Error {
    fn from(error: idem_tool_client::Error) -> Error {
        match error.kind {
            ErrorKind::WrongFlag => Error::wrong_flag(error.to_string()),
            ErrorKind::Failed | ErrorKind::Unresolved => Error::failed(error.to_string()),
        }
    }
}

/// Runs `read` up to five times while it fails with [`Error::Overtaken`].
pub(crate) fn retry_if_overtaken<T>(mut read: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 0..5 {
        match read() {
            Err(Error::Overtaken) => {}
            result => return result,
        }
    }
    Err(Error::Overtaken)
}

/// Converts a library error to exit code 1 and prefixes it with the file or operation.
pub(crate) trait Context<T> {
    fn context(self, what: impl Display) -> Result<T>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context(self, what: impl Display) -> Result<T> {
        self.map_err(|error| Error::Failed(Exit::Failed, format!("{what}: {error}")))
    }
}
