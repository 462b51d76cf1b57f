//! The error with which work can say that it had no effect.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::mem::take;

use super::error::ExecuteError;

/// The failure of work. `?` converts any error into it. Work needs this type only for [`no_effect`](Self::no_effect).
#[derive(Debug)]
pub struct WorkError {
    error: Box<dyn Error + Send + Sync>,
    has_no_effect: bool,
}

impl WorkError {
    /// The work certainly had no effect. The executor aborts this call, so that a retry can run it.
    ///
    /// A timeout is not such an error. A definite answer, such as a declined card, is a value and not an error.
    pub fn no_effect(error: impl Into<Box<dyn Error + Send + Sync>>) -> WorkError {
        WorkError {
            error: error.into(),
            has_no_effect: true,
        }
    }

    /// The application's error. `downcast` recovers its type.
    pub fn into_inner(self) -> Box<dyn Error + Send + Sync> {
        self.error
    }

    /// Only the innermost call sees the mark, so that passing the error on aborts nothing else.
    fn take_no_effect(&mut self) -> bool {
        take(&mut self.has_no_effect)
    }
}

/// The work has its own error type, which can be [`WorkError`].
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
            error: error.into(),
            has_no_effect: false,
        }
    }
}
