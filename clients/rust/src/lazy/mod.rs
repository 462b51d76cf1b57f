//! A connection that connects on first use and reconnects on demand.
//!
//! A caller of BEGIN needs to fail fast and to know whether the command was sent. The `redis` crate's
//! `ConnectionManager` does not offer this. Here:
//! * After a failure to connect, [`may_have_run`](crate::Error::may_have_run) is false.
//! * Concurrent calls share one connection attempt and fail with it. There is no backoff or queue.
//! * Each new connection checks the deployment before any command.
//! * A lost connection is never reused, so the first call after a server restart works.
//! * A command that may have run is never resent. In a cluster, a command that the old primary rejected is resent once.
//!
//! Each tokio runtime gets its own connection, because a task of that runtime drives it. A shared connection would
//! stall while that runtime is idle, and close when it shuts down.
//!
//! The connection always uses RESP3. With RESP2, the `redis` crate does not report the loss of an idle connection.

mod shards;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{
    AsyncConnectionConfig, Client, Cmd, ErrorKind, Pipeline, PushInfo, PushKind, RedisError, RedisFuture,
    RedisResult, ServerError, Value,
};
use tokio::runtime::{self, Handle, RuntimeFlavor};
use tokio::task;

use crate::classify::{NotSent, with_address};
use crate::connect::{Options, address, open, with_resp3_and_nodelay};
use crate::discovery::{Wanted, find_primary};
use crate::identity::Identity;
use crate::routing::{Node, Routing};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for a failover with the default timeouts of the server.
const CLUSTER_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one server, to the primary of a cluster, or to shards. It connects on the first command, and again on the first
/// command after a disconnect.
///
/// Clones share one multiplexed connection per tokio runtime. Commands need a runtime; construction does not. Pub/Sub
/// is not supported.
#[derive(Clone)]
pub struct LazyConnection {
    shared: Arc<Settings>,
}

#[derive(Clone)]
enum Target {
    Server(Box<Client>),
    /// The cluster's name, and at least one node.
    Cluster(String, Vec<Client>),
    Shards(Arc<Routing>),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Server(client) => write!(f, "{}", address(client)),
            Target::Cluster(name, nodes) => {
                let nodes = Vec::from_iter(nodes.iter().map(|node| address(node).to_string()));
                write!(f, "the cluster `{name}` at {}", nodes.join(", "))
            }
            Target::Shards(routing) => write!(f, "the shards at {}", address(&routing.seeds[0])),
        }
    }
}

struct Settings {
    target: Target,
    options: Options,
    /// One link per runtime. Lost links are removed on the next connect.
    links: Mutex<Vec<(runtime::Id, Link)>>,
    /// With shards: the connection to each primary.
    nodes: Mutex<BTreeMap<Node, LazyConnection>>,
}

/// Owned by the connection's reader task. Marks the link as lost when that task ends, also on runtime shutdown.
struct LostOnDrop(Arc<AtomicBool>);

impl Drop for LostOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// A connection, and the address of its server for error messages.
type Connected = (MultiplexedConnection, Arc<str>);

/// An established connection, or a connection attempt in progress.
#[derive(Clone)]
struct Link {
    attempt: Shared<BoxFuture<'static, RedisResult<Connected>>>,
    /// Set by the reader task or by a failed command. Never cleared.
    is_lost: Arc<AtomicBool>,
}

impl fmt::Debug for LazyConnection {
    /// Omits the target, because a URL may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyConnection")
            .field("connect_timeout", &self.shared.options.connect_timeout)
            .field("response_timeout", &self.shared.options.response_timeout)
            .finish_non_exhaustive()
    }
}

impl LazyConnection {
    /// Uses a connect timeout of 2 s and a response timeout of 6 s. Does not connect yet.
    ///
    /// # Errors
    /// The client's configuration is invalid.
    pub fn new(client: &Client) -> RedisResult<LazyConnection> {
        let target = Target::Server(Box::new(with_resp3_and_nodelay(client)?));
        Ok(LazyConnection::build(target, Options::new(CONNECT_TIMEOUT)))
    }

    /// A connection that follows the primary of an idemd cluster. Does not connect yet.
    /// [`RedisStore::open_cluster`](crate::RedisStore::open_cluster) describes a failover. Pipelines are never resent.
    ///
    /// # Errors
    /// `nodes` is empty, or the clients select different databases.
    pub fn cluster(name: &str, nodes: &[Client]) -> RedisResult<LazyConnection> {
        // With different databases, a failover would hide every record.
        if nodes.is_empty() || nodes.iter().any(|node| database(node) != database(&nodes[0])) {
            let error = "list at least one node, and the same database for all nodes";
            return Err((ErrorKind::InvalidClientConfig, error).into());
        }
        let target = Target::Cluster(
            name.to_owned(),
            nodes
                .iter()
                .map(with_resp3_and_nodelay)
                .collect::<RedisResult<_>>()?,
        );
        Ok(LazyConnection::build(
            target,
            Options::new(CLUSTER_CONNECT_TIMEOUT),
        ))
    }

    fn build(target: Target, options: Options) -> LazyConnection {
        LazyConnection {
            shared: Arc::new(Settings {
                target,
                options,
                links: Mutex::default(),
                nodes: Mutex::default(),
            }),
        }
    }

    /// Returns a new connection that accepts only the deployment of `identity`.
    pub fn with_identity(&self, identity: Identity) -> LazyConnection {
        self.with(|options| options.identity = identity)
    }

    /// The deployment that this connection accepts.
    pub fn identity(&self) -> &Identity {
        &self.shared.options.identity
    }

    /// Whether another node takes over after a failure.
    pub(crate) fn is_cluster(&self) -> bool {
        !matches!(self.shared.target, Target::Server(_))
    }

    /// Returns a new connection with changed options.
    pub(crate) fn with(&self, change: impl FnOnce(&mut Options)) -> LazyConnection {
        let mut options = self.shared.options.clone();
        change(&mut options);
        LazyConnection::build(self.shared.target.clone(), options)
    }

    /// Returns the current runtime's link. Starts connecting if the link is missing or lost.
    fn link(&self) -> Link {
        let runtime_id = Handle::current().id();
        let mut links = self.shared.links.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, link)) = links
            .iter()
            .find(|(id, link)| *id == runtime_id && !link.is_lost())
        {
            return link.clone();
        }
        // This also removes the links of runtimes that have shut down.
        links.retain(|(_, link)| !link.is_lost());
        let link = self.shared.connect();
        links.push((runtime_id, link.clone()));
        link
    }

    async fn connected(&self) -> RedisResult<(Connected, Link)> {
        // Let the reader task run first, so that it can report a closed connection.
        if task::try_id().is_none() && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
            // `block_on` polls this future outside the worker threads, where yielding does not wait for other tasks.
            // The spawned task fails only when the runtime shuts down.
            drop(tokio::spawn(yield_to_reader()).await);
        } else {
            yield_to_reader().await;
        }
        let link = self.link();
        match link.attempt.clone().await {
            Ok(connection) => Ok((connection, link)),
            Err(error) => {
                link.mark_lost();
                Err(NotSent::wrap(error, &self.shared.target))
            }
        }
    }

    async fn send(&self, cmd: &Cmd) -> RedisResult<Value> {
        let ((mut connection, address), link) = self.connected().await?;
        let result = connection.req_packed_command(cmd).await;
        link.check_result(result.as_ref().map(std::slice::from_ref));
        result.map_err(|error| with_address(error, address))
    }
}

fn database(client: &Client) -> i64 {
    client.get_connection_info().redis_settings().db()
}

/// Yields twice: once to poll the sockets, and once more because `block_on` polls its future before other tasks.
async fn yield_to_reader() {
    for _ in 0..2 {
        task::yield_now().await;
    }
}

impl Settings {
    /// Connects in a task, so that cancelling the first caller does not affect other waiting callers.
    fn connect(&self) -> Link {
        let is_lost = Arc::new(AtomicBool::new(false));
        let guard = LostOnDrop(Arc::clone(&is_lost));
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(self.options.connect_timeout))
            .set_response_timeout(Some(self.options.response_timeout))
            .set_push_sender(move |push: PushInfo| {
                if push.kind == PushKind::Disconnection {
                    guard.0.store(true, Ordering::Release);
                }
                Ok::<(), redis::aio::SendError>(())
            });
        let (target, options) = (self.target.clone(), self.options.clone());
        let task = tokio::spawn(async move {
            let identity = &options.identity;
            let client = match target {
                Target::Server(client) => *client,
                Target::Cluster(ref name, ref nodes) => {
                    find_primary(Wanted { name, identity }, nodes, options.connect_timeout, &target).await?
                }
                // Single commands use the connection of their node.
                Target::Shards(_) => {
                    return Err((
                        ErrorKind::InvalidClientConfig,
                        "a connection to shards takes no pipeline",
                    )
                        .into());
                }
            };
            let address = Arc::from(address(&client).to_string());
            match open(&client, &config, &options).await {
                Ok(connection) => Ok((connection, address)),
                Err(error) => Err(NotSent::wrap(error, address)),
            }
        });
        let attempt = task.map(|joined| match joined {
            Ok(connected) => connected,
            // Not transient. The only known cause is TLS without a rustls crypto provider.
            Err(joined) if joined.is_panic() => Err((
                ErrorKind::InvalidClientConfig,
                "connecting panicked; for TLS, install a rustls crypto provider (CryptoProvider::install_default)",
            )
                .into()),
            // The runtime has shut down.
            Err(_) => Err(io::Error::from(io::ErrorKind::NotConnected).into()),
        });
        Link {
            attempt: attempt.boxed().shared(),
            is_lost,
        }
    }
}

impl Link {
    fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Acquire)
    }

    fn mark_lost(&self) {
        self.is_lost.store(true, Ordering::Release);
    }

    /// Marks the link as lost after a connection error. This includes timeouts, because TCP can take 15 minutes to
    /// detect a dead peer.
    fn check_result(&self, result: Result<&[Value], &RedisError>) {
        let is_lost = match result {
            // The `redis` crate returns most error replies as values.
            Ok(replies) => replies.iter().any(
                |reply| matches!(reply, Value::ServerError(error) if needs_reconnect(&error.clone().into())),
            ),
            Err(error) => needs_reconnect(error),
        };
        if is_lost {
            self.mark_lost();
        }
    }
}

fn needs_reconnect(error: &RedisError) -> bool {
    let replies = error.clone().into_server_errors();
    error.is_io_error()
        || error.is_unrecoverable_error()
        || replies.is_some_and(|replies| replies.iter().any(|(_, reply)| may_be_demoted(reply)))
}

/// Another node may be the primary now. The host name of a single server may resolve to that node.
/// Each of these codes proves that the command has not run.
fn may_be_demoted(reply: &ServerError) -> bool {
    matches!(reply.code(), "READONLY" | "NOREPLICAS" | "LOADING")
}

impl ConnectionLike for LazyConnection {
    fn req_packed_command<'a>(&'a mut self, cmd: &'a Cmd) -> RedisFuture<'a, Value> {
        async move {
            if let Target::Shards(routing) = &self.shared.target {
                return self.send_to_shard(routing, cmd).await;
            }
            let reply = self.send(cmd).await?;
            // Otherwise a planned switchover would reject COMPLETE and leave finished operations pending.
            if let (Target::Cluster(..), Value::ServerError(error)) = (&self.shared.target, &reply)
                && may_be_demoted(error)
            {
                return self.send(cmd).await;
            }
            Ok(reply)
        }
        .boxed()
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        async move {
            let ((mut connection, address), link) = self.connected().await?;
            let result = connection.req_packed_commands(pipeline, offset, count).await;
            link.check_result(result.as_deref());
            result.map_err(|error| with_address(error, address))
        }
        .boxed()
    }

    fn get_db(&self) -> i64 {
        match &self.shared.target {
            Target::Server(client) => database(client),
            Target::Cluster(_, nodes) => database(&nodes[0]),
            Target::Shards(_) => 0,
        }
    }
}
