//! The connection to idemd.

use std::collections::HashSet;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use idem_client::internal::read_certificates;
use idem_client::redis::{Client, ConnectionInfo};
use idem_client::{
    Begin, BeginOptions, Error, ErrorKind, Identity, Inspection, RETENTION_MAX, RedisStore, ServerAddress,
    Store,
};
use idem_options::file::read_password;
use idem_transport::TlsFiles;
use tokio::sync::Notify;

use crate::config::{Options, WrongOption};
use crate::failure::Failure;
use crate::login;
use crate::tls::Checked;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// A store whose password and certificates can change. The repeats of an unanswered COMPLETE use the new ones too.
#[derive(Clone)]
pub(crate) struct ReloadableStore {
    login: Arc<RwLock<Login>>,
    /// Wakes [`watch`] after a failed command.
    failed: Arc<Notify>,
}

struct Login {
    store: RedisStore,
    nodes: Vec<ConnectionInfo>,
    certificates: Checked,
}

impl ReloadableStore {
    /// Validates the addresses and certificates. Opens no connection.
    pub(crate) fn open(options: &Options) -> Result<ReloadableStore, Failure> {
        let certificates = Checked::read(files(options)).map_err(Failure::Usage)?;
        certificates.publish("store");
        let nodes = nodes(options, &options.store).map_err(Failure::Usage)?;
        let store = open(options, nodes.clone()).map_err(|message| {
            Failure::invalid_value(WrongOption::new(&["store", "store-shards"], message), options)
        })?;
        let identity = options.deployment.map(Identity::pinned).unwrap_or_default();
        let login = Login {
            store: store.with_identity(identity),
            nodes,
            certificates,
        };
        Ok(ReloadableStore {
            login: Arc::new(RwLock::new(login)),
            failed: Arc::default(),
        })
    }

    /// Reads the files again, and takes the users and passwords of `urls`. Keeps the old login until the new one works.
    pub(crate) async fn reload(&self, options: &Options, urls: &[String]) -> Result<(), String> {
        let certificates = Checked::read(files(options))?.valid_now()?;
        let (old, nodes) = (self.login().nodes.clone(), nodes(options, urls)?);
        let place = |node: &ConnectionInfo| (node.addr().to_string(), node.redis_settings().db());
        if !old.iter().map(place).eq(nodes.iter().map(place)) {
            return Err(
                "the addresses or the database of `store` have changed, which needs a restart".to_owned(),
            );
        }
        let store = open(options, nodes.clone())?.with_identity(self.current().identity().clone());
        probe(&store, options).await.map_err(|error| error.to_string())?;
        login::check(&old, &nodes, options).await?;
        certificates.publish("store");
        *self.login.write().unwrap_or_else(PoisonError::into_inner) = Login {
            store,
            nodes,
            certificates,
        };
        Ok(())
    }

    pub(crate) fn current(&self) -> RedisStore {
        self.login().store.clone()
    }

    pub(crate) fn has_expired_certificate(&self) -> bool {
        self.login().certificates.has_expired()
    }

    fn login(&self) -> RwLockReadGuard<'_, Login> {
        self.login.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn note<T>(&self, reply: Result<T, Error>) -> Result<T, Error> {
        reply.inspect_err(|_| self.failed.notify_one())
    }
}

impl Store for ReloadableStore {
    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        self.note(self.current().begin(key, fingerprint, owner, ttl, options).await)
    }

    async fn complete(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        result: &[u8],
    ) -> Result<bool, Error> {
        self.note(self.current().complete(key, fingerprint, owner, result).await)
    }

    async fn extend(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        hold: Duration,
    ) -> Result<bool, Error> {
        self.note(self.current().extend(key, fingerprint, owner, hold).await)
    }

    async fn abort(&self, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<bool, Error> {
        self.note(self.current().abort(key, fingerprint, owner).await)
    }

    async fn inspect(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        self.note(self.current().inspect(key).await)
    }
}

pub(crate) fn files(options: &Options) -> TlsFiles {
    TlsFiles {
        cert: options.store_cert_file.clone(),
        key: options.store_key_file.clone(),
        ca: options.store_ca_cert_file.clone(),
    }
}

/// No error quotes a URL, which may have a password.
fn nodes(options: &Options, urls: &[String]) -> Result<Vec<ConnectionInfo>, String> {
    let certificates = read_certificates([
        &options.store_ca_cert_file,
        &options.store_cert_file,
        &options.store_key_file,
    ])?;
    let password = options
        .store_password_file
        .as_deref()
        .map(read_password)
        .transpose()?;
    let mut nodes = Vec::new();
    for url in urls {
        let mut client = url.into_client().map_err(|error| format!("--store: {error}"))?;
        if certificates.root_cert.is_some() || certificates.client_tls.is_some() {
            client = Client::build_with_tls(client.get_connection_info().clone(), certificates.clone())
                .map_err(|error| format!("--store needs rediss:// and valid certificate files: {error}"))?;
        }
        let node = client.get_connection_info().clone();
        let login = password
            .iter()
            .fold(node.redis_settings().clone(), |login, password| {
                login.set_password(password)
            });
        nodes.push(node.set_redis_settings(login));
    }
    Ok(nodes)
}

fn open(options: &Options, mut nodes: Vec<ConnectionInfo>) -> Result<RedisStore, String> {
    let store = match &options.cluster_name {
        Some(name) => RedisStore::open_cluster(name, nodes),
        None if options.store_shards => RedisStore::open_shards(nodes),
        None => RedisStore::open(nodes.swap_remove(0)),
    };
    store.map_err(|error| format!("--store: {error}"))
}

/// Logs the start and the end of an outage. It probes only after a failed command, and with shards, only one of them.
pub(crate) async fn watch(store: &ReloadableStore, options: &Options) -> ! {
    loop {
        store.failed.notified().await;
        if wait_until_usable(store, options).await {
            tracing::info!("idemd accepts commands again");
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

/// Waits until the store accepts the layer's commands, and logs each new reason why it does not. Returns whether it had to wait.
pub(crate) async fn wait_until_usable(store: &ReloadableStore, options: &Options) -> bool {
    let password_source = match &options.store_password_file {
        Some(path) => path.display().to_string(),
        None => "--store".to_owned(),
    };
    let login = format!(
        "; check the password in {password_source}, and that the user's rules allow --key-prefix {}",
        options.key_prefix
    );
    // Each probe may report another node.
    let mut logged = HashSet::new();
    while let Err(error) = probe(&store.current(), options).await {
        let advice = match error.kind() {
            ErrorKind::Denied => &login,
            ErrorKind::NotWritable if options.cluster_name.is_none() && !options.store_shards => {
                "; if this lasts, set --cluster-name for a pair or a cluster, or --store-shards for shards"
            }
            ErrorKind::InvalidArgument if options.retention > RETENTION_MAX => {
                "; the server's idem-max-ttl-ms must allow --retention-ms"
            }
            _ => "",
        };
        let reason = format!("{}{advice}", error.to_string().trim_end_matches('.'));
        if logged.insert(reason.clone()) {
            tracing::error!("idemd is unusable, so protected requests get 503: {reason}");
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    !logged.is_empty()
}

async fn probe(store: &impl Store, options: &Options) -> Result<(), Error> {
    let (key, retention) = (format!("{}probe", options.key_prefix), options.retention);
    // Only BEGIN shows whether the server allows more than its default. ABORT then removes the record.
    if retention > RETENTION_MAX {
        drop(
            store
                .begin(key.as_bytes(), b"-", b"-", retention, BeginOptions::default())
                .await?,
        );
    }
    // ABORT of a missing key writes nothing, but it needs a primary and the user's permissions.
    store.abort(key.as_bytes(), b"-", b"-").await.map(drop)
}
