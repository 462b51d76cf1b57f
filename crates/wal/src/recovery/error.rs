//! The errors of opening a log for writing.

use std::io;

use super::report::Verdict;
use crate::control::CONTROL_FILE_BYTES;
use crate::error::{FatalError, WriteError, is_no_space};

/// Why a log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The verdict forbids a start. The directory is unchanged.
    #[error("the verdict is {}", .0.word())]
    Refused(Verdict),
    /// The disk is full.
    #[error("no space for {what}: {bytes} bytes are needed ({source})")]
    NoSpace {
        /// The file or step that needs the space.
        what: String,
        /// The space needed.
        bytes: u64,
        /// The operating system's error.
        source: io::Error,
    },
    /// Any other I/O error.
    #[error("{what}: {source}")]
    Io {
        /// The operation and the file.
        what: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// A sync failed.
    #[error(transparent)]
    Fatal(#[from] FatalError),
}

impl OpenError {
    /// Whether the step may succeed after disk space is freed.
    pub fn is_no_space(&self) -> bool {
        match self {
            OpenError::NoSpace { .. } => true,
            OpenError::Io { source, .. } => is_no_space(source),
            OpenError::Refused(_) | OpenError::Fatal(_) => false,
        }
    }

    pub(crate) fn io(what: impl Into<String>, source: io::Error) -> Self {
        OpenError::Io {
            what: what.into(),
            source,
        }
    }

    /// Classifies the error of a step that needs `bytes` of disk space.
    pub(crate) fn space(what: impl Into<String>, bytes: u64, source: io::Error) -> Self {
        let what = what.into();
        if is_no_space(&source) || source.kind() == io::ErrorKind::WriteZero {
            OpenError::NoSpace { what, bytes, source }
        } else {
            OpenError::Io { what, source }
        }
    }

    pub(super) fn control(error: WriteError) -> Self {
        OpenError::write("the control file", CONTROL_FILE_BYTES, error)
    }

    pub(super) fn write(what: impl Into<String>, bytes: u64, error: WriteError) -> Self {
        match error {
            WriteError::Retry(source) => OpenError::space(what, bytes, source),
            WriteError::Fatal(fatal) => OpenError::Fatal(fatal),
        }
    }
}
