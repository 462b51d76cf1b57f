//! The two kinds of write errors: retryable and fatal.
//!
//! A failed *write* can be retried with the same bytes at the same offset. A failed *sync* must end the process. The
//! kernel may have marked the unwritten pages clean, so a second sync would succeed without writing them.

use std::io;

/// A failed sync, or a log that was removed under the server. The process must exit.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {source}")]
pub struct FatalError {
    /// The operation and the file.
    pub what: String,
    /// The operating system's error.
    pub source: io::Error,
}

impl FatalError {
    /// `what` names the operation and the file, such as `sync of wal/…`.
    pub fn new(what: impl Into<String>, source: io::Error) -> FatalError {
        FatalError {
            what: what.into(),
            source,
        }
    }
}

/// The storage rejects a call because a sync has failed, maybe on another thread. It travels inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("an earlier sync failed: {cause}")]
pub(crate) struct EarlierSyncFailed {
    pub(crate) cause: String,
}

impl EarlierSyncFailed {
    pub(crate) fn is_in(error: &io::Error) -> bool {
        error
            .get_ref()
            .is_some_and(|inner| inner.is::<EarlierSyncFailed>())
    }
}

/// Why data did not become durable.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// No acknowledged data is lost. The caller may retry the same call.
    #[error("{0}")]
    Retry(io::Error),
    /// The process must exit.
    #[error(transparent)]
    Fatal(#[from] FatalError),
}

/// Whether the error means that the file system or the quota is full.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}
