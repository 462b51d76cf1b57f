//! The error type of the executor.

use std::fmt;

use crate::codec::CodecError;
use crate::error::Error;

/// The reason why a call has no [`Outcome`](super::Outcome).
///
/// `Unstorable` and `Complete` carry the value: the work *succeeded*, and the caller must not run it again.
pub enum ExecuteError<T, E> {
    /// An argument is invalid, or creating the owner token failed. Nothing was sent, and the work did not run.
    Refused(Error),
    /// BEGIN failed or its reply was lost. The work did not run. If BEGIN [may have run](Error::may_have_run), the key
    /// may stay pending until it expires.
    Begin(Error),
    /// The work returned this error. The record stays pending until it expires, unless `abort_on_error` removed it.
    Work(E),
    /// The work succeeded, but the codec rejects its value or the value exceeds 4 MiB. The record stays pending.
    Unstorable {
        /// The return value of the work.
        value: T,
        /// The codec or size error.
        error: CodecError,
    },
    /// The work succeeded, but COMPLETE failed or its reply was lost. A later call returns `Replayed` if the value was
    /// stored, and `Pending` otherwise. The executor does not retry or abort.
    Complete {
        /// The return value of the work.
        value: T,
        /// The error of COMPLETE.
        error: Error,
    },
    /// The work ran earlier, but its stored result is not a valid `T`.
    Undecodable {
        /// The codec's error.
        error: CodecError,
    },
}

impl<T, E> ExecuteError<T, E> {
    /// The return value of the work, if it succeeded in this call.
    pub fn into_value(self) -> Option<T> {
        match self {
            ExecuteError::Unstorable { value, .. } | ExecuteError::Complete { value, .. } => Some(value),
            ExecuteError::Refused(_)
            | ExecuteError::Begin(_)
            | ExecuteError::Work(_)
            | ExecuteError::Undecodable { .. } => None,
        }
    }

    /// The underlying store error, if any.
    pub fn store_error(&self) -> Option<&Error> {
        match self {
            ExecuteError::Refused(error)
            | ExecuteError::Begin(error)
            | ExecuteError::Complete { error, .. } => Some(error),
            ExecuteError::Work(_) | ExecuteError::Unstorable { .. } | ExecuteError::Undecodable { .. } => {
                None
            }
        }
    }
}

/// Omits the value, because errors are often logged.
impl<T, E: fmt::Debug> fmt::Debug for ExecuteError<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExecuteError::Refused(error) => f.debug_tuple("Refused").field(error).finish(),
            ExecuteError::Begin(error) => f.debug_tuple("Begin").field(error).finish(),
            ExecuteError::Work(error) => f.debug_tuple("Work").field(error).finish(),
            ExecuteError::Unstorable { error, .. } => f
                .debug_struct("Unstorable")
                .field("error", error)
                .finish_non_exhaustive(),
            ExecuteError::Complete { error, .. } => f
                .debug_struct("Complete")
                .field("error", error)
                .finish_non_exhaustive(),
            ExecuteError::Undecodable { error } => {
                f.debug_struct("Undecodable").field("error", error).finish()
            }
        }
    }
}

impl<T, E: fmt::Display> fmt::Display for ExecuteError<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExecuteError::Refused(error) => write!(f, "nothing was sent: {error}"),
            ExecuteError::Begin(error) => write!(f, "BEGIN failed, so the work did not run: {error}"),
            ExecuteError::Work(error) => write!(f, "the work failed: {error}"),
            ExecuteError::Unstorable { error, .. } => {
                write!(f, "the work ran, but its value cannot be stored: {error}")
            }
            ExecuteError::Complete { error, .. } => {
                write!(f, "the work ran, but its value may not be stored: {error}")
            }
            ExecuteError::Undecodable { error } => {
                write!(
                    f,
                    "the work ran earlier, but its stored value cannot be decoded: {error}"
                )
            }
        }
    }
}

impl<T, E: std::error::Error + 'static> std::error::Error for ExecuteError<T, E> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            ExecuteError::Refused(error)
            | ExecuteError::Begin(error)
            | ExecuteError::Complete { error, .. } => Some(error),
            ExecuteError::Work(error) => Some(error),
            ExecuteError::Unstorable { error, .. } | ExecuteError::Undecodable { error } => Some(&**error),
        }
    }
}
