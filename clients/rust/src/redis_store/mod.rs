//! The [`Store`] that talks to a server. It connects on first use and reconnects on demand.
//!
//! A caller of BEGIN needs to fail fast and to know whether the command was sent. The `redis` crate's
//! `ConnectionManager` does not offer this. Here:
//! * After a failure to connect, [`may_have_run`](crate::Error::may_have_run) is false.
//! * Concurrent calls share one connection attempt and fail with it. There is no backoff or queue.
//! * Each new connection checks the deployment before any command.
//! * A lost connection is never reused, so the first call after a server restart works. Only a COMPLETE may meet a loss that
//!   the runtime has not noticed yet, because it is safe to repeat.
//! * BEGIN never uses a connection that has been silent for more than 5 s, because a relay may have forgotten it.
//! * A command that may have run is never resent. In a cluster, a command that the old primary rejected is resent once.
//!
//! Each tokio runtime gets its own connection, because a task of that runtime drives it. A shared connection would
//! stall while that runtime is idle, and close when it shuts down.

mod link;
mod scan;
mod send;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use idem_protocol::DeploymentId;
use redis::Client;
use tokio::runtime;

use self::link::{Link, Target};
use crate::commands::AsyncIdempotencyCommands;
use crate::connect::{Options, ServerAddress, with_resp3_and_nodelay};
use crate::error::Error;
use crate::identity::Identity;
use crate::outcome::{Begin, BeginOptions, Inspection};
use crate::routing::{Node, Routing};
use crate::scan::{ScanCursor, ScanPage};
use crate::store::Store;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for a failover with the default timeouts of the server.
const CLUSTER_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Long enough for a slow sync.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
/// By default, a cluster replaces a silent primary after 2 s. A longer wait would only delay the call.
const CLUSTER_RESPONSE_TIMEOUT: Duration = Duration::from_millis(2500);

/// A [`Store`] backed by a server. It opens its own connections, because each new one must check the deployment.
///
/// Clones share one multiplexed connection per tokio runtime. Commands need a runtime; construction does not.
///
/// The store also has the [`AsyncIdempotencyCommands`]. With shards, it routes a command by its first argument.
///
/// ```
/// use std::time::Duration;
/// use idem_client::RedisStore;
///
/// # fn main() -> Result<(), idem_client::Error> {
/// // This does not connect, so the application can start while the server is down.
/// let store = RedisStore::open("redis://127.0.0.1:6379")?.with_response_timeout(Duration::from_secs(2))?;
/// # let _ = store; Ok(()) }
/// ```
#[derive(Clone)]
pub struct RedisStore {
    shared: Arc<Shared>,
}

struct Shared {
    target: Target,
    options: Options,
    /// One link per runtime. Lost links are removed on the next connect.
    links: Mutex<Vec<(runtime::Id, Link)>>,
    /// With shards: the connection to each primary.
    nodes: Mutex<BTreeMap<Node, RedisStore>>,
}

impl fmt::Debug for RedisStore {
    /// Omits the target, because a URL may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore")
            .field("connect_timeout", &self.shared.options.connect_timeout)
            .field("response_timeout", &self.shared.options.response_timeout)
            .finish_non_exhaustive()
    }
}

impl RedisStore {
    /// Creates a store for one server, such as `redis://host:port/database`.
    ///
    /// # Errors
    /// The address is invalid, or it uses `rediss://` without the `tls` feature.
    pub fn open(server: impl ServerAddress) -> Result<RedisStore, Error> {
        let target = Target::Server(Box::new(client(server)?));
        Ok(RedisStore::build(
            target,
            Options::new(CONNECT_TIMEOUT, RESPONSE_TIMEOUT),
        ))
    }

    /// Creates a store that follows the primary of an idemd cluster. `name` is its `cluster-name`; the store never uses a
    /// node with another name. `nodes` are addresses as for [`RedisStore::open`].
    ///
    /// The store searches for the primary again after `READONLY`, `NOREPLICAS`, `LOADING`, a timeout or a closed connection.
    /// Calls wait for that search, at most for the connect timeout. The store resends a command once if the old primary
    /// rejected it. Only [`retry_for`](crate::ExecutorBuilder::retry_for) resends a BEGIN whose reply was lost.
    ///
    /// ```
    /// let nodes = ["redis://a:6379", "redis://b:6379", "redis://c:6379"];
    /// let store = idem_client::RedisStore::open_cluster("payments", nodes)?;
    /// # Ok::<(), idem_client::Error>(())
    /// ```
    ///
    /// # Errors
    /// `nodes` is empty, an address is invalid, or the addresses select different databases.
    pub fn open_cluster(
        name: &str,
        nodes: impl IntoIterator<Item: ServerAddress>,
    ) -> Result<RedisStore, Error> {
        let nodes: Vec<Client> = nodes.into_iter().map(client).collect::<Result<_, _>>()?;
        // With different databases, a failover would hide every record.
        if nodes.is_empty() || nodes.iter().any(|node| database(node) != database(&nodes[0])) {
            return Err(Error::invalid(
                "list at least one node, and the same database for all nodes",
            ));
        }
        let target = Target::Cluster(name.to_owned(), nodes);
        Ok(RedisStore::build(
            target,
            Options::new(CLUSTER_CONNECT_TIMEOUT, CLUSTER_RESPONSE_TIMEOUT),
        ))
    }

    /// Creates a store that sends each key to the primary of its shard. `nodes` are addresses of any nodes, as for
    /// [`RedisStore::open`]. The user needs `+cluster|slots`.
    ///
    /// The store follows `MOVED`. After a failure, it reads the slots again. Only
    /// [`retry_for`](crate::ExecutorBuilder::retry_for) resends a BEGIN whose reply was lost.
    ///
    /// ```
    /// let store = idem_client::RedisStore::open_shards(["redis://a:6379", "redis://d:6379"])?;
    /// # Ok::<(), idem_client::Error>(())
    /// ```
    ///
    /// # Errors
    /// `nodes` is empty, an address is invalid, or it selects another database than 0.
    pub fn open_shards(nodes: impl IntoIterator<Item: ServerAddress>) -> Result<RedisStore, Error> {
        let nodes: Vec<Client> = nodes.into_iter().map(client).collect::<Result<_, _>>()?;
        if nodes.is_empty() || nodes.iter().any(|node| database(node) != 0) {
            return Err(Error::invalid("list at least one node, and only database 0"));
        }
        let target = Target::Shards(Arc::new(Routing::new(nodes)));
        Ok(RedisStore::build(
            target,
            Options::new(CONNECT_TIMEOUT, CLUSTER_RESPONSE_TIMEOUT),
        ))
    }

    fn build(target: Target, options: Options) -> RedisStore {
        RedisStore {
            shared: Arc::new(Shared {
                target,
                options,
                links: Mutex::default(),
                nodes: Mutex::default(),
            }),
        }
    }

    /// Returns a new store with changed options.
    fn with(&self, change: impl FnOnce(&mut Options)) -> RedisStore {
        let mut options = self.shared.options.clone();
        change(&mut options);
        RedisStore::build(self.shared.target.clone(), options)
    }

    /// Sets the connect timeout (default: 2 s, or 5 s for a cluster). Existing clones are not affected.
    ///
    /// # Errors
    /// The timeout is zero.
    pub fn with_connect_timeout(self, timeout: Duration) -> Result<RedisStore, Error> {
        self.with_timeout(timeout, |options| &mut options.connect_timeout)
    }

    /// Sets the response timeout (default: 6 s, or 2.5 s for a cluster or shards).
    /// Existing clones are not affected. A command that times out may have
    /// run. On Linux, this is also the `TCP_USER_TIMEOUT` of the connection.
    ///
    /// # Errors
    /// The timeout is zero.
    pub fn with_response_timeout(self, timeout: Duration) -> Result<RedisStore, Error> {
        self.with_timeout(timeout, |options| &mut options.response_timeout)
    }

    /// Accepts only this deployment, which `idemctl status` prints. By default, the store accepts the first one that it
    /// sees. Existing clones are not affected.
    pub fn with_deployment(self, id: DeploymentId) -> RedisStore {
        self.with_identity(Identity::pinned(id))
    }

    /// Shares the accepted deployment with other stores, for example with the one that this store replaces.
    pub fn with_identity(self, identity: Identity) -> RedisStore {
        self.with(|options| options.identity = identity)
    }

    /// The deployment that this store accepts.
    pub fn identity(&self) -> &Identity {
        &self.shared.options.identity
    }

    fn with_timeout(
        self,
        timeout: Duration,
        field: fn(&mut Options) -> &mut Duration,
    ) -> Result<RedisStore, Error> {
        if timeout.is_zero() {
            return Err(Error::invalid("timeouts must be greater than zero"));
        }
        Ok(self.with(|options| *field(options) = timeout))
    }
}

fn client(address: impl ServerAddress) -> Result<Client, Error> {
    with_resp3_and_nodelay(&address.into_client()?).map_err(Error::from_address)
}

fn database(client: &Client) -> i64 {
    client.get_connection_info().redis_settings().db()
}

impl Store for RedisStore {
    fn is_cluster(&self) -> bool {
        !matches!(self.shared.target, Target::Server(_))
    }

    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        self.addressed()
            .idempotency_begin(key, fingerprint, owner, ttl, options)
            .await
    }

    async fn complete(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        result: &[u8],
    ) -> Result<bool, Error> {
        self.clone()
            .idempotency_complete(key, fingerprint, owner, result)
            .await
    }

    async fn extend(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        hold: Duration,
    ) -> Result<bool, Error> {
        self.clone()
            .idempotency_extend_hold(key, fingerprint, owner, hold)
            .await
    }

    async fn abort(&self, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<bool, Error> {
        self.clone().idempotency_abort(key, fingerprint, owner).await
    }

    async fn inspect(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        self.addressed().idempotency_inspect(key).await
    }

    async fn scan_abandoned(
        &self,
        key_prefix: &[u8],
        name: &[u8],
        cursor: ScanCursor,
    ) -> Result<ScanPage, Error> {
        self.scan(key_prefix, name, cursor).await
    }
}
