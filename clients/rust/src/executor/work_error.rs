//! The errors that the work of an operation returns and receives.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::mem::take;

use super::error::{ExecuteError, SharedError};

/// The failure of work. `?` converts any error into it. An operation's work must return this type, and other work may.
#[derive(Clone, Debug)]
pub struct WorkError {
    error: SharedError,
    has_no_effect: bool,
}

impl WorkError {
    /// The work certainly had no effect. The executor aborts this step or call, so that a retry can run it.
    /// After an aborted step, that retry follows the operation's hold.
    ///
    /// A timeout is not such an error. A definite answer, such as a declined card, is a value and not an error.
    pub fn no_effect(error: impl Into<Box<dyn Error + Send + Sync>>) -> WorkError {
        WorkError {
            error: error.into().into(),
            has_no_effect: true,
        }
    }

    /// The application's error.
    pub fn into_inner(self) -> SharedError {
        self.error
    }

    /// Only the innermost step or call sees the mark, so that passing the error on aborts nothing else.
    fn take_no_effect(&mut self) -> bool {
        take(&mut self.has_no_effect)
    }

    pub(super) fn into_execute_error<T>(mut self) -> ExecuteError<T, SharedError> {
        if self.take_no_effect() {
            ExecuteError::NoEffect(self.error)
        } else {
            ExecuteError::Work(self.error)
        }
    }
}

/// Work without an operation has its own error type, which can be [`WorkError`].
pub(super) fn classify<T, E: 'static>(mut error: E) -> ExecuteError<T, E> {
    let any: &mut dyn Any = &mut error;
    if any.downcast_mut().is_some_and(WorkError::take_no_effect) {
        ExecuteError::NoEffect(error)
    } else {
        ExecuteError::Work(error)
    }
}

impl fmt::Display for WorkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for WorkError {
    fn from(error: E) -> WorkError {
        WorkError {
            error: error.into().into(),
            has_no_effect: false,
        }
    }
}

/// The reason why a step has no value. The attempt has ended: no further step runs, the operation stays pending, and the
/// call fails with [`ExecuteError::Step`], whatever the work returns.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StepError {
    /// The step's work failed. Its record stays pending.
    #[error("the step `{0}` failed: {1}")]
    Work(String, #[source] SharedError),
    /// The step's work returned [`WorkError::no_effect`], and its record is aborted.
    #[error("the step `{0}` had no effect: {1}")]
    NoEffect(String, #[source] SharedError),
    /// The step could not run or could not store its value. The error of the call has the reason.
    #[error("the attempt has ended; the error of the call has the reason")]
    AttemptEnded,
}
