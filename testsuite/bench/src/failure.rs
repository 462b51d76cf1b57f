//! The error type of the benchmark.

use std::fmt::Display;
use std::io;

/// A one-line error message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Failure(String);

impl Failure {
    /// A failure with this message.
    pub(crate) fn new(message: impl Into<String>) -> Failure {
        Failure(message.into())
    }

    /// For `map_err`: prefixes an I/O error with `what`.
    pub(crate) fn io(what: impl Display) -> impl FnOnce(io::Error) -> Failure {
        move |error| Failure(format!("{what}: {error}"))
    }

    /// Like [`Failure::io`], for `rustix` errors.
    pub(crate) fn errno(what: impl Display) -> impl FnOnce(rustix::io::Errno) -> Failure {
        move |error| Failure(format!("{what}: {error}"))
    }
}
