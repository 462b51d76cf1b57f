//! The questions that the node asks the server about the client of a command.

use idem_protocol::command::errors;

use crate::request::Request;
use crate::session::Session;

/// The server around a node. It knows the client's user.
pub trait Host {
    /// Checks a queued command again, right before EXEC runs it.
    ///
    /// # Errors
    /// The reply that replaces the command, because the client has lost a permission.
    fn authorize(&mut self, _request: Request<'_>, _session: &Session) -> Result<(), errors::Text> {
        Ok(())
    }

    /// Whether the client may read `key`. IDEMSCAN omits the other keys.
    fn may_read(&self, _key: &[u8]) -> bool {
        true
    }

    /// Reports a write for the audit trail. Its record is not on disk yet.
    fn audit(&mut self, _write: AuditedWrite<'_>) {}
}

/// One write for the audit trail.
#[derive(Clone, Copy, Debug)]
pub struct AuditedWrite<'a> {
    /// The command.
    pub request: Request<'a>,
    /// The selected database.
    pub db: u8,
    /// The operation's key, or `None` for a flush or a change of the horizon.
    pub key: Option<&'a [u8]>,
    /// The operations that can run again, or earlier than before, because the write removes or weakens their records.
    pub destroyed: u64,
    /// The write completes or aborts an abandoned operation.
    pub is_resolution: bool,
}

/// A host that permits everything, for running a node on its own.
#[derive(Clone, Copy, Debug)]
pub struct NoHost;

impl Host for NoHost {}
