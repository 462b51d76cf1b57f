//! The [`Store`] that talks to a server.

use std::time::Duration;

use idem_protocol::DeploymentId;
use redis::Client;

use crate::commands::AsyncIdempotencyCommands;
use crate::connect::{Options, ServerAddress};
use crate::error::Error;
use crate::identity::Identity;
use crate::lazy::LazyConnection;
use crate::outcome::{Begin, BeginOptions, Inspection};
use crate::store::Store;

/// A [`Store`] backed by a server. It opens its own connections, because each new one must check the deployment.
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
#[derive(Clone, Debug)]
pub struct RedisStore(LazyConnection);

impl RedisStore {
    /// Creates a store for one server, such as `redis://host:port/database`.
    ///
    /// # Errors
    /// The address is invalid, or it uses `rediss://` without the `tls` feature.
    pub fn open(server: impl ServerAddress) -> Result<RedisStore, Error> {
        RedisStore::from_client(&server.into_client()?)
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
        let nodes: Result<Vec<Client>, _> = nodes.into_iter().map(ServerAddress::into_client).collect();
        Ok(RedisStore(LazyConnection::cluster(name, &nodes?)?))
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
        let nodes: Result<Vec<Client>, _> = nodes.into_iter().map(ServerAddress::into_client).collect();
        Ok(RedisStore(LazyConnection::shards(&nodes?)?))
    }

    /// Creates a store with the address and settings of `client`.
    ///
    /// # Errors
    /// See [`RedisStore::open`].
    pub fn from_client(client: &Client) -> Result<RedisStore, Error> {
        Ok(RedisStore(
            LazyConnection::new(client).map_err(Error::from_address)?,
        ))
    }

    /// Sets the connect timeout (default: 2 s, or 5 s for a cluster). Existing clones are not affected.
    ///
    /// # Errors
    /// The timeout is zero.
    pub fn with_connect_timeout(self, timeout: Duration) -> Result<RedisStore, Error> {
        self.with_timeout(timeout, |options| &mut options.connect_timeout)
    }

    /// Sets the response timeout (default: 6 s). Existing clones are not affected. A command that times out may have
    /// run. On Linux, this is also the `TCP_USER_TIMEOUT` of the connection.
    ///
    /// # Errors
    /// The timeout is zero.
    pub fn with_response_timeout(self, timeout: Duration) -> Result<RedisStore, Error> {
        self.with_timeout(timeout, |options| &mut options.response_timeout)
    }

    /// Makes each reply wait until this many replicas have synced its data (default: 0). With too few replicas, calls
    /// time out and may have run. Existing clones are not affected.
    pub fn with_replicas(self, replicas: u8) -> RedisStore {
        RedisStore(self.0.with(|options| options.replicas = replicas))
    }

    /// Accepts only this deployment, which `idemctl status` prints. By default, the store accepts the first one that it
    /// sees. Existing clones are not affected.
    pub fn with_deployment(self, id: DeploymentId) -> RedisStore {
        self.with_identity(Identity::pinned(id))
    }

    /// Shares the accepted deployment with other stores, for example with the one that this store replaces.
    pub fn with_identity(self, identity: Identity) -> RedisStore {
        RedisStore(self.0.with_identity(identity))
    }

    /// The deployment that this store accepts.
    pub fn identity(&self) -> &Identity {
        self.0.identity()
    }

    fn with_timeout(
        self,
        timeout: Duration,
        field: fn(&mut Options) -> &mut Duration,
    ) -> Result<RedisStore, Error> {
        if timeout.is_zero() {
            return Err(Error::invalid("timeouts must be greater than zero"));
        }
        Ok(RedisStore(self.0.with(|options| *field(options) = timeout)))
    }

    /// `IDEM key INSPECT`: describes the key's live record, if any.
    ///
    /// # Errors
    /// The server replies with an error, or the connection fails.
    pub async fn inspect(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        self.0.clone().idempotency_inspect(key).await
    }
}

impl Store for RedisStore {
    fn is_cluster(&self) -> bool {
        self.0.is_cluster()
    }

    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        self.0
            .clone()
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
        self.0
            .clone()
            .idempotency_complete(key, fingerprint, owner, result)
            .await
    }

    async fn abort(&self, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<bool, Error> {
        self.0.clone().idempotency_abort(key, fingerprint, owner).await
    }
}
