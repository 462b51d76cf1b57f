//! Sends each command to the primary of its shard, on one [`LazyConnection`] per primary.

use std::sync::{Arc, PoisonError};

use idem_protocol::slot::slot;
use redis::{Arg, Client, Cmd, ErrorKind, RedisResult, Value};

use super::{CONNECT_TIMEOUT, LazyConnection, Target, database, may_be_demoted};
use crate::connect::{Options, with_resp3_and_nodelay};
use crate::routing::{Node, Routing, redirect};

/// A replica redirects to its primary, and a stale hint costs one more redirect.
const REDIRECTS_MAX: usize = 5;

impl LazyConnection {
    /// A connection to all shards of a deployment. Does not connect yet. It routes a command by its first argument, and
    /// rejects pipelines. [`RedisStore::open_shards`](crate::RedisStore::open_shards) describes a failover.
    ///
    /// # Errors
    /// `nodes` is empty, or a client selects another database than 0.
    pub fn shards(nodes: &[Client]) -> RedisResult<LazyConnection> {
        if nodes.is_empty() || nodes.iter().any(|node| database(node) != 0) {
            return Err((
                ErrorKind::InvalidClientConfig,
                "list at least one node, and only database 0",
            )
                .into());
        }
        let seeds = nodes
            .iter()
            .map(with_resp3_and_nodelay)
            .collect::<RedisResult<_>>()?;
        let target = Target::Shards(Arc::new(Routing::new(seeds)));
        Ok(LazyConnection::build(target, Options::new(CONNECT_TIMEOUT)))
    }

    /// Resends a command only after `MOVED`, which proves that it has not run.
    pub(super) async fn send_to_shard(&self, routing: &Routing, cmd: &Cmd) -> RedisResult<Value> {
        let key = match cmd.args_iter().nth(1) {
            Some(Arg::Simple(key)) => key,
            _ => &[],
        };
        let (mut node, mut redirects) = (routing.primary(slot(key), self.identity()).await?, 0);
        loop {
            let result = self.to_node(routing, &node)?.send(cmd).await;
            let next = match &result {
                Ok(Value::ServerError(error)) if error.code() == "MOVED" => {
                    error.details().and_then(redirect)
                }
                Ok(Value::ServerError(error)) if error.code() == "CLUSTERDOWN" || may_be_demoted(error) => {
                    None
                }
                Ok(_) => return result,
                Err(_) => None,
            };
            routing.suspect(&node);
            // A node never redirects to itself, so the name has moved since this connection was opened.
            if next.as_ref() == Some(&node) {
                let mut connections = self.shared.nodes.lock().unwrap_or_else(PoisonError::into_inner);
                connections.remove(&node);
            }
            match next.filter(|_| redirects < REDIRECTS_MAX) {
                Some(next) => (node, redirects) = (next, redirects + 1),
                None => return result.map_err(|error| routing.judge(error)),
            }
        }
    }

    fn to_node(&self, routing: &Routing, node: &Node) -> RedisResult<LazyConnection> {
        let mut connections = self.shared.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(connection) = connections.get(node) {
            return Ok(connection.clone());
        }
        connections.retain(|node, _| routing.has(node));
        let target = Target::Server(Box::new(routing.client(node)?));
        let connection = LazyConnection::build(target, self.shared.options.clone());
        connections.insert(Arc::clone(node), connection.clone());
        Ok(connection)
    }
}
