//! The error types of the executor.

use std::fmt;
use std::time::SystemTime;

use crate::codec::CodecError;
use crate::error::Error;

/// The reason why a call has no [`Outcome`](super::Outcome).
///
/// `Unstorable` and `Complete` carry the value: the work *succeeded*, and the caller must not run it again.
#[derive(thiserror::Error)]
pub enum ExecuteError<T, E> {
    /// An argument is invalid. Nothing was sent, and the work did not run.
    #[error("nothing was sent: {0}")]
    Refused(#[source] Error),
    /// The operation could not be acquired or resolved. The work did not run. If BEGIN
    /// [may have run](Error::may_have_run), the executor removes its record in the background.
    #[error("BEGIN failed, so the work did not run: {0}")]
    Begin(#[source] Error),
    /// The work returned this error. The record stays pending, unless `abort_on_error` removed it.
    #[error("the work failed: {0}")]
    Work(#[source] E),
    /// The executor dropped the work at the end of the hold. The work may have taken effect. The operation is
    /// abandoned, unless `abort_on_error` removed the record.
    #[error("the work was cancelled at the end of its hold; it may have taken effect")]
    HoldExpired,
    /// The work succeeded, but the codec rejects its value or the value exceeds 4 MiB. The record stays pending.
    #[error("the work ran, but its value cannot be stored: {error}")]
    Unstorable {
        /// The return value of the work.
        value: T,
        /// The codec or size error.
        #[source]
        error: CodecError,
    },
    /// The work succeeded, but the server did not accept COMPLETE within `settle_for`. The executor keeps repeating
    /// COMPLETE, unless the server rejected it permanently or the record has expired.
    #[error("the work ran, but its value may not be stored: {error}")]
    Complete {
        /// The return value of the work.
        value: T,
        /// The error of COMPLETE.
        #[source]
        error: Error,
    },
    /// The work ran earlier, but its stored result or the value from `resolve_abandoned` is not a storable `T`.
    #[error("the work ran earlier, but its value cannot be decoded: {error}")]
    Undecodable {
        /// The codec's error.
        #[source]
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
            | ExecuteError::HoldExpired
            | ExecuteError::Undecodable { .. } => None,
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
            ExecuteError::HoldExpired => f.write_str("HoldExpired"),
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

/// The reason why [`run_once`](super::IdempotentExecutor::run_once) has no value. Do not acknowledge the message.
#[derive(thiserror::Error)]
pub enum NotCompleted<T, E> {
    /// Another call is running the work, or a run failed and its hold has not ended. Retry later.
    #[error("the operation is pending; retry later")]
    Pending,
    /// An earlier call did not complete within its hold. Its work may have taken effect.
    #[error("the operation was abandoned; find out whether it took effect, and resolve it")]
    Abandoned {
        /// The owner token of that call.
        owner: Vec<u8>,
        /// The end of its hold, by the server's clock.
        since: SystemTime,
    },
    /// The key was used with another fingerprint. A retry does not help.
    #[error("the key was used with another fingerprint; use a new key")]
    Conflict,
    /// The work or the store failed.
    #[error(transparent)]
    Failed(ExecuteError<T, E>),
}

impl<T, E> NotCompleted<T, E> {
    /// The return value of the work, if it succeeded in this call and may not be stored.
    pub fn into_value(self) -> Option<T> {
        match self {
            NotCompleted::Failed(error) => error.into_value(),
            NotCompleted::Pending | NotCompleted::Abandoned { .. } | NotCompleted::Conflict => None,
        }
    }
}

/// Omits the value and the owner token, because errors are often logged.
impl<T, E: fmt::Debug> fmt::Debug for NotCompleted<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotCompleted::Pending => f.write_str("Pending"),
            NotCompleted::Abandoned { since, .. } => f
                .debug_struct("Abandoned")
                .field("since", since)
                .finish_non_exhaustive(),
            NotCompleted::Conflict => f.write_str("Conflict"),
            NotCompleted::Failed(error) => f.debug_tuple("Failed").field(error).finish(),
        }
    }
}
