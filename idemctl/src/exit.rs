//! Exit codes, and the errors that end a command.

use idem_tool_client::ErrorKind;
pub(crate) use idem_tool_client::{Error, Result};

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

impl From<ErrorKind> for Exit {
    fn from(kind: ErrorKind) -> Exit {
        match kind {
            ErrorKind::Failed => Exit::Failed,
            ErrorKind::Unresolved => Exit::Unresolved,
            ErrorKind::WrongFlag => Exit::WrongFlag,
        }
    }
}
