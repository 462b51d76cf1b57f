//! The error of a failed start.

use std::path::Path;

use idem_wal::recovery::OpenError;

use crate::config::ConfigError;
use crate::os::exit::Exit;

/// The reason why the server did not start.
#[derive(Debug)]
pub struct StartError {
    /// The exit code.
    pub exit: Exit,
    /// The text for stderr. It has several lines if recovery refused the directory.
    pub message: String,
}

impl StartError {
    pub(super) fn failure(message: String) -> StartError {
        StartError {
            exit: Exit::Failure,
            message,
        }
    }

    pub(super) fn signals(error: std::io::Error) -> StartError {
        StartError::failure(format!("cannot register signal handlers: {error}"))
    }

    pub(super) fn rewind(dir: &Path, error: &OpenError) -> StartError {
        StartError::failure(format!(
            "cannot truncate the diverged log in {}: {error}. Check the disk and start the node again, or start it with \
             an empty directory",
            dir.display()
        ))
    }

    pub(super) fn usage(message: String) -> StartError {
        StartError {
            exit: Exit::Usage,
            message,
        }
    }
}

impl From<ConfigError> for StartError {
    fn from(error: ConfigError) -> StartError {
        StartError::usage(error.to_string())
    }
}
