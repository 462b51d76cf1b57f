//! Sends a command on the link of the current runtime, or to the primary of its shard.

use std::sync::{Arc, PoisonError};
use std::time::SystemTime;

use idem_protocol::slot::slot;
use redis::aio::ConnectionLike;
use redis::{Arg, Cmd, Value};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task;

use super::RedisStore;
use super::link::{Connected, Link, Target, may_be_demoted};
use crate::classify::with_address;
use crate::commands::AsyncIdempotencyCommands;
use crate::error::Error;
use crate::routing::{Node, Routing, redirect};

/// A replica redirects to its primary, and a stale hint costs one more redirect.
const REDIRECTS_MAX: usize = 5;

/// A reply, and the address of the server that has sent it.
pub(super) struct Answer {
    value: Value,
    address: Arc<str>,
}

impl Answer {
    /// Turns an error reply into an error. If it stands for an outage, the error names the server for the log.
    pub(super) fn into_value(self) -> Result<Value, Error> {
        let Value::ServerError(reply) = self.value else {
            return Ok(self.value);
        };
        match Error::from_command(reply.into()) {
            error if error.may_end_with_failover() => Err(error.replied_by(&self.address)),
            error => Err(error),
        }
    }
}

impl RedisStore {
    /// Returns the current runtime's link. Starts connecting if the link is missing or lost.
    ///
    /// A lost BEGIN fails its call, so BEGIN also replaces a silent link. The other commands of an operation are repeated anyway.
    fn link(&self, cmd: &Cmd) -> Link {
        let runtime_id = Handle::current().id();
        let mut links = self.shared.links.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, link)) = links
            .iter()
            .find(|(id, link)| *id == runtime_id && !link.is_lost())
        {
            if !(has_action(cmd, b"BEGIN") && link.is_silent()) {
                return link.clone();
            }
            // A command in flight keeps the old connection open until its reply.
            link.mark_lost();
        }
        // This also removes the links of runtimes that have shut down.
        links.retain(|(_, link)| !link.is_lost());
        let link = Link::connect(self.shared.target.clone(), self.shared.options.clone());
        links.push((runtime_id, link.clone()));
        link
    }

    async fn connected(&self, cmd: &Cmd) -> Result<(Connected, Link), Error> {
        // This takes several system calls, and a COMPLETE that meets a closed connection is safe to repeat.
        if !has_action(cmd, b"COMPLETE") {
            let_reader_run().await;
        }
        let link = self.link(cmd);
        let connection = link.attempt.clone().await.inspect_err(|_| link.mark_lost())?;
        Ok((connection, link))
    }

    async fn send(&self, cmd: &Cmd) -> Result<Answer, Error> {
        let ((mut connection, address), link) = self.connected(cmd).await?;
        let sent_at = SystemTime::now();
        let result = connection.req_packed_command(cmd).await;
        link.check_result(&result, sent_at);
        match result {
            Ok(value) => Ok(Answer { value, address }),
            Err(error) => Err(Error::from_command(with_address(error, address))),
        }
    }

    /// The typed commands, with the errors of [`Answer::into_value`].
    pub(super) fn addressed(&self) -> impl AsyncIdempotencyCommands {
        Addressed(self)
    }

    /// Sends a command to the primary. With shards, its first argument is its key.
    pub(super) async fn route(&self, cmd: &Cmd) -> Result<Answer, Error> {
        if let Target::Shards(routing) = &self.shared.target {
            let key = match cmd.args_iter().nth(1) {
                Some(Arg::Simple(key)) => key,
                _ => &[],
            };
            return self.send_to_shard(routing, slot(key), cmd).await;
        }
        let answer = self.send(cmd).await?;
        // Otherwise a planned switchover would reject COMPLETE and leave finished operations pending.
        if let (Target::Cluster(..), Value::ServerError(error)) = (&self.shared.target, &answer.value)
            && may_be_demoted(error)
        {
            return self.send(cmd).await;
        }
        Ok(answer)
    }

    /// Resends a command only after `MOVED`, which proves that it has not run.
    pub(super) async fn send_to_shard(
        &self,
        routing: &Routing,
        slot: u16,
        cmd: &Cmd,
    ) -> Result<Answer, Error> {
        let (mut node, mut redirects) = (routing.primary(slot, self.identity()).await?, 0);
        loop {
            let result = self.to_node(routing, &node)?.send(cmd).await;
            let next = match result.as_ref().map(|answer| &answer.value) {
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

    fn to_node(&self, routing: &Routing, node: &Node) -> Result<RedisStore, Error> {
        let mut connections = self.shared.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(connection) = connections.get(node) {
            return Ok(connection.clone());
        }
        connections.retain(|node, _| routing.has(node));
        let target = Target::Server(Box::new(routing.client(node)?));
        let connection = RedisStore::build(target, self.shared.options.clone());
        connections.insert(Arc::clone(node), connection.clone());
        Ok(connection)
    }
}

/// Whether `cmd` is `IDEM key action …`.
fn has_action(cmd: &Cmd, action: &[u8]) -> bool {
    matches!(cmd.args_iter().nth(2), Some(Arg::Simple(found)) if found == action)
}

/// Lets the reader task report a closed connection.
async fn let_reader_run() {
    if task::try_id().is_none() && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        // `block_on` polls this future outside the worker threads, where yielding does not wait for other tasks.
        // The spawned task fails only when the runtime shuts down.
        drop(tokio::spawn(yield_to_reader()).await);
    } else {
        yield_to_reader().await;
    }
}

/// Yields twice: once to poll the sockets, and once more because `block_on` polls its future before other tasks.
async fn yield_to_reader() {
    for _ in 0..2 {
        task::yield_now().await;
    }
}

impl AsyncIdempotencyCommands for RedisStore {
    async fn send_command(&mut self, cmd: &Cmd) -> Result<Value, Error> {
        self.route(cmd).await.map(|answer| answer.value)
    }
}

struct Addressed<'a>(&'a RedisStore);

impl AsyncIdempotencyCommands for Addressed<'_> {
    async fn send_command(&mut self, cmd: &Cmd) -> Result<Value, Error> {
        self.0.route(cmd).await?.into_value()
    }
}
