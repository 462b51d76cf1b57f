//! A client that records each request. A library would hide its retries from the history.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use idem_harness::nodes::{redirect, text};
use idem_harness::process::{Client as Connection, ClientError};
use idem_harness::rng::Rng;

use crate::command::{Action, Attempt, Command};
use crate::history::History;
use crate::keys::Keys;

const REDIRECTS_MAX: usize = 2;

/// The state that all clients share.
pub(crate) struct Shared {
    /// The listening address of each node, by its announced address. The proxy at the announced address accepts
    /// connections for a dead node too, which would leave needlessly many commands open.
    pub(crate) nodes: BTreeMap<SocketAddr, SocketAddr>,
    pub(crate) history: History,
    pub(crate) keys: Keys,
}

pub(crate) struct Client {
    id: u64,
    shared: Arc<Shared>,
    timeout: Duration,
    pub(crate) rng: Rng,
    connections: BTreeMap<SocketAddr, Connection>,
    /// `None` selects a random node.
    next_node: Option<SocketAddr>,
    attempts: u64,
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
            attempts: 0,
        }
    }

    /// An attempt with an owner that is unique in the run.
    pub(crate) fn new_attempt(&mut self, fingerprint: &'static str) -> Attempt {
        self.attempts += 1;
        Attempt {
            fingerprint,
            owner: format!("o{}.{}", self.id, self.attempts),
        }
    }

    /// Sends the next command to a random node.
    pub(crate) fn forget_node(&mut self) {
        self.next_node = None;
    }

    /// Sends a command to the node that has answered last, and follows redirects. `None` after an error or no reply.
    pub(crate) fn call(&mut self, command: &Command) -> Option<String> {
        let mut node = self.next_node.take().unwrap_or_else(|| self.random_node());
        for _ in 0..=REDIRECTS_MAX {
            let reply = self.send(node, command)?;
            let Some(error) = reply.strip_prefix('-') else {
                self.next_node = Some(node);
                return Some(reply);
            };
            node = *self
                .shared
                .nodes
                .get(&redirect(error)?)
                .expect("a redirect names an announced address");
        }
        None
    }

    fn random_node(&mut self) -> SocketAddr {
        *self.rng.pick(&Vec::from_iter(self.shared.nodes.values()))
    }

    fn send(&mut self, node: SocketAddr, command: &Command) -> Option<String> {
        let mut connection = match self.connections.remove(&node) {
            Some(connection) => connection,
            None => Connection::connect(node).ok()?,
        };
        connection.set_timeout(self.timeout);
        let request = command.encode();
        let reply = self.shared.history.record(self.id, node, command, || {
            match connection.send_raw(&request).and_then(|()| connection.receive()) {
                Ok(reply) => Some(text(&reply)),
                Err(ClientError::Protocol(error)) => panic!("{node} sent a malformed reply: {error}"),
                Err(ClientError::Closed | ClientError::Timeout | ClientError::Io(_)) => None,
            }
        });
        // After a timeout, the next command on this connection would get the late reply.
        if reply.is_some() {
            self.connections.insert(node, connection);
        }
        if let (Action::Begin { .. }, None | Some("[acquired]")) = (&command.action, reply.as_deref()) {
            self.shared.keys.add_possible_owner(command.key, &command.attempt);
        }
        reply
    }
}
