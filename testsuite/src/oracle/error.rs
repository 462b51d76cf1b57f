//! The ways in which a writer's work ends.

use idem_protocol::resp::value::Value;

use crate::process::ClientError;

/// Whether the reply says that the server cannot write its log or read a result.
pub(super) fn is_disk_error(reply: &Value) -> bool {
    reply
        .as_error()
        .is_some_and(|text| text.starts_with("MISCONF") || text.starts_with("IOERR"))
}

/// Why a writer stops.
#[derive(Debug)]
pub(super) enum WorkError {
    Broken(ClientError),
    Refused,
    Violation(String),
}

impl From<ClientError> for WorkError {
    fn from(error: ClientError) -> WorkError {
        WorkError::Broken(error)
    }
}
