//! A client that records each request. A library would hide its retries from the history.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use idem_harness::ledger::Recorder;
use idem_harness::model::{Command, Outcome};
use idem_harness::nodes::redirect;
use idem_harness::process::Client as Connection;
use idem_harness::progress::Progress;
use idem_harness::rng::Rng;
use idem_protocol::resp::value::Value;

use crate::history::History;

const REDIRECTS_MAX: usize = 2;

/// The state that all clients share.
pub(crate) struct Shared {
    /// The listening address of each node, by its announced address. The proxy at the announced address accepts
    /// connections for a dead node too, which would leave needlessly many commands open.
    pub(crate) nodes: BTreeMap<SocketAddr, SocketAddr>,
    pub(crate) history: History,
    pub(crate) recorder: Recorder,
    /// Counts the random commands that a node has executed.
    pub(crate) answers: Progress,
}

pub(crate) struct Client {
    id: u64,
    shared: Arc<Shared>,
    timeout: Duration,
    pub(crate) rng: Rng,
    connections: BTreeMap<SocketAddr, Connection>,
    /// `None` selects a random node.
    next_node: Option<SocketAddr>,
}

impl Client {
    pub(crate) fn new(id: u64, shared: &Arc<Shared>, timeout: Duration, seed: u64) -> Client {
        Client {
            id,
            shared: Arc::clone(shared),
            timeout,
            rng: Rng::new(seed).part(id),
            connections: BTreeMap::new(),
            next_node: None,
        }
    }

    /// Sends the next command to a random node.
    pub(crate) fn forget_node(&mut self) {
        self.next_node = None;
    }

    /// Sends a command to the node that has answered last, and follows redirects. `None` unless a node has executed it.
    pub(crate) fn call(&mut self, command: &Command) -> Option<Value> {
        let mut node = self.next_node.take().unwrap_or_else(|| self.random_node());
        for _ in 0..=REDIRECTS_MAX {
            let error = match self.send(node, command)? {
                Outcome::Answered(reply) => {
                    self.next_node = Some(node);
                    return Some(reply);
                }
                Outcome::Refused(error) => error,
                _ => return None,
            };
            node = *self
                .shared
                .nodes
                .get(&redirect(&error)?)
                .expect("a redirect names an announced address");
        }
        None
    }

    fn random_node(&mut self) -> SocketAddr {
        *self.rng.pick(&Vec::from_iter(self.shared.nodes.values()))
    }

    fn send(&mut self, node: SocketAddr, command: &Command) -> Option<Outcome> {
        let mut connection = match self.connections.remove(&node) {
            Some(connection) => connection,
            None => Connection::connect(node).ok()?,
        };
        connection.set_timeout(self.timeout);
        let call = self
            .shared
            .recorder
            .send(&mut connection, self.id, vec![command.clone()]);
        self.shared.history.write(&call);
        // After a timeout, the next command on this connection would get the late reply.
        if matches!(call.outcome, Outcome::Answered(_) | Outcome::Refused(_)) {
            self.connections.insert(node, connection);
        }
        Some(call.outcome)
    }
}
