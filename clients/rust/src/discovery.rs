//! Finds the primary of an idemd cluster or pair.
//!
//! Each listed node begins its own [`Search`] again and again, so that a silent node delays no repeat. A node counts only if
//! it confirms that it serves commands.
//!
//! A replaced primary cannot acknowledge a command, so an outdated result is safe. A node of another cluster would grant
//! every key again, so each node must report the cluster's name and the pinned id.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_ok;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ConnectionAddr, InfoDict, RedisResult};
use tokio::time::{sleep, timeout};

use crate::connect::address;
use crate::diagnosis::dial;
use crate::error::{Error, ErrorKind};
use crate::identity::{Identity, other_deployment};
use crate::search::{Search, is_working};

/// The limit for each connect and each reply. A node may name a primary that has stopped responding.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The cluster that a search looks for.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) name: &'a str,
    pub(crate) identity: &'a Identity,
}

/// One node's view of the primary.
enum Primary {
    This(Box<Client>),
    At(String, u16),
    Unknown,
}

/// Waits at most `limit` for a primary, but fails as soon as all `nodes` have refused. `nodes` must not be empty.
pub(crate) async fn find_primary(
    wanted: Wanted<'_>,
    nodes: &[Client],
    limit: Duration,
) -> Result<Client, Error> {
    let mut failures = vec![None; nodes.len()];
    let searches = nodes
        .iter()
        .zip(&mut failures)
        .map(|(node, failure)| poll(wanted, node, failure).boxed());
    if let Ok(found) = timeout(limit, select_ok(searches)).await {
        return found.map(|(primary, _)| primary);
    }
    let addresses = Vec::from_iter(nodes.iter().map(|node| address(node).to_string()));
    let mut text = format!(
        "found no primary that accepts commands in the cluster `{}` at {}; check the addresses, and run `idemctl status`",
        wanted.name,
        addresses.join(", ")
    );
    // The causes come first. A rejected certificate or password would otherwise look like a slow failover.
    for failure in failures.iter().flatten().collect::<BTreeSet<_>>() {
        text = format!("{failure}; {text}");
    }
    Err(Error::not_sent(ErrorKind::Timeout, text))
}

/// Ends only with a primary, or with an error that a failover cannot end. Keeps the message of the last error in `failure`.
async fn poll(wanted: Wanted<'_>, node: &Client, failure: &mut Option<String>) -> Result<Client, Error> {
    loop {
        match resolve(wanted, node).await {
            Ok(Some(primary)) => return Ok(primary),
            Ok(None) => *failure = None,
            Err(error) => {
                *failure = Some(error.to_string());
                if !error.may_end_with_failover() {
                    return Err(error);
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Asks `seed`, and then the primary that it names.
async fn resolve(wanted: Wanted<'_>, seed: &Client) -> Result<Option<Client>, Error> {
    let mut search = Search::new([address(seed).clone()], |at| probe(wanted, seed, at));
    while let Some((at, view)) = search.fastest().await {
        match view {
            Ok(Primary::This(node)) => return Ok(Some(*node)),
            Ok(Primary::At(host, port)) => search.add([address(&with_address(seed, host, port)?).clone()]),
            Ok(Primary::Unknown) => {}
            Err(error) if at == *address(seed) => return Err(error),
            Err(error) => return Err(error.at_one_node()),
        }
    }
    Ok(None)
}

async fn probe(wanted: Wanted<'_>, seed: &Client, at: ConnectionAddr) -> Result<Primary, Error> {
    let node = Client::open(seed.get_connection_info().clone().set_addr(at))?;
    let view = ask(wanted, &node).await;
    view.map_err(|error| error.while_connecting(address(&node)))
}

/// Connects for a question about the nodes.
pub(crate) async fn dial_briefly(node: &Client) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PROBE_TIMEOUT))
        .set_response_timeout(Some(PROBE_TIMEOUT));
    dial(node, &config).await
}

async fn ask(wanted: Wanted<'_>, node: &Client) -> Result<Primary, Error> {
    let Wanted { name, identity } = wanted;
    let mut connection = dial_briefly(node).await?;
    let info: InfoDict = redis::cmd("INFO")
        .arg(&["persistence", "replication"])
        .query_async(&mut connection)
        .await?;
    // Neither a loading node nor the first server of a new pair reports a name yet.
    if info.get("loading") == Some(1) || info.get("awaits_first_replica") == Some(1) {
        return Ok(Primary::Unknown);
    }
    // Independent servers would each admit the same operation.
    let Some(other) = info.get::<String>("cluster_name") else {
        let text = "a listed server is not a cluster node, and not a server of a pair that names its primary; \
                    connect to a single server without a cluster name";
        return Err(Error::invalid(text));
    };
    if other != name {
        let text = format!("the node belongs to the cluster `{other}`, not to `{name}`");
        return Err(other_deployment(text));
    }
    // The name comes first, so that a node of another cluster is not pinned.
    identity.check(&mut connection).await?;
    if info.get::<String>("role").as_deref() == Some("master") {
        let can_serve = match info.get::<String>("cluster_state") {
            Some(state) => is_working(&state),
            None => info.get("sync_replicas_missing") == Some(0),
        };
        return Ok(if can_serve {
            Primary::This(Box::new(node.clone()))
        } else {
            Primary::Unknown
        });
    }
    let address: Option<(String, u16)> = redis::cmd("SENTINEL")
        .arg(("get-master-addr-by-name", name))
        .query_async(&mut connection)
        .await?;
    Ok(address.map_or(Primary::Unknown, |(host, port)| Primary::At(host, port)))
}

/// Keeps the database, the credentials and the TLS settings of `node`.
pub(crate) fn with_address(node: &Client, new_host: String, new_port: u16) -> RedisResult<Client> {
    let info = node.get_connection_info().clone();
    let mut address = info.addr().clone();
    match &mut address {
        ConnectionAddr::TcpTls { host, port, .. } => (*host, *port) = (new_host, new_port),
        other => *other = ConnectionAddr::Tcp(new_host, new_port),
    }
    Client::open(info.set_addr(address))
}
