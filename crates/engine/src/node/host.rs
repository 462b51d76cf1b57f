//! The interface through which the node runs commands that are not about data.

use idem_protocol::Lsn;
use idem_protocol::command::{Route, errors};
use idem_protocol::resp::encode::Reply;

use super::Node;
use crate::keyspace::KeyExcerpt;
use crate::request::Request;
use crate::session::Session;

/// The server around a node. It implements CLIENT, CONFIG, INFO, Pub/Sub and similar commands.
///
/// These commands pass through the node, so that MULTI can queue them and EXEC can run them in order.
pub trait Host {
    /// Runs a command. Returns its reply and the lsn that the reply depends on.
    ///
    /// The node never retries or undoes this call, so the host may change its own state immediately. Inside EXEC:
    ///
    /// * The transaction's record is not appended yet. Effects that reveal it, such as messages, must wait until
    ///   [`Node::execute`] returns.
    /// * The host must not change `session.db`, because the log reservation depends on it.
    /// * A reply over 1 KiB may be replaced with an error, so only read-only commands may have one.
    fn execute<'a>(
        &'a mut self,
        request: Request<'a>,
        session: &mut Session,
        node: &Node,
    ) -> (Reply<'a>, Lsn);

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

    /// Reports that the client's COMPLETE or ABORT has ended an abandoned operation. The record is not on disk yet.
    fn note_resolved(&mut self, _action: Route, _key: KeyExcerpt) {}
}

/// A host without commands, for running a node on its own.
#[derive(Clone, Copy, Debug)]
pub struct NoHost;

impl Host for NoHost {
    fn execute<'a>(&'a mut self, request: Request<'a>, _: &mut Session, _: &Node) -> (Reply<'a>, Lsn) {
        (Reply::Error(errors::unknown_command(request.args)), Lsn::ZERO)
    }
}
