//! Finds the reason for a failed connect. idemctl shares this module.

use std::time::Duration;

use idem_protocol::command::errors::MAX_CLIENTS;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ErrorKind, ProtocolVersion, RedisConnectionInfo, RedisError, RedisResult,
};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Connects, with the real reason for a failure.
pub(crate) async fn dial(
    client: &Client,
    config: &AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    // The `redis` crate would drop the code of a failed SELECT, so it connects to database 0.
    let info = client.get_connection_info().clone();
    let login = info.redis_settings().clone();
    let (db, client) = (
        login.db(),
        Client::open(info.set_redis_settings(login.set_db(0)))?,
    );
    let mut connection = match client.get_multiplexed_async_connection_with_config(config).await {
        Ok(connection) => connection,
        Err(error) => return Err(diagnose(&client, AsyncConnectionConfig::new(), error).await),
    };
    if db == 0 {
        return Ok(connection);
    }
    match redis::cmd("SELECT").arg(db).exec_async(&mut connection).await {
        Err(error) if error.code() == Some("ERR") => Err((
            ErrorKind::InvalidClientConfig,
            "cannot select the database",
            error.to_string(),
        )
            .into()),
        selected => selected.map(|()| connection),
    }
}

/// Replaces the `error` of a connect with the reason that the server gives for closing connections, if there is one.
///
/// The `redis` crate loses that reason. It reports any reply to AUTH as a wrong password, a single reply to several
/// commands as a broken pipe, and drops a TLS alert that arrives between two commands. It does return the reply to a
/// lone HELLO, so a second connection sends only that. It uses `config` with its own timeout.
pub async fn diagnose(client: &Client, config: AsyncConnectionConfig, error: RedisError) -> RedisError {
    let is_vague = error.kind() == ErrorKind::AuthenticationFailed
        || (error.is_connection_dropped() && !error.is_connection_refusal());
    if !is_vague {
        return error;
    }
    let hello = RedisConnectionInfo::default()
        .set_protocol(ProtocolVersion::RESP3)
        .set_skip_set_lib_name();
    let Ok(client) = Client::open(client.get_connection_info().clone().set_redis_settings(hello)) else {
        return error;
    };
    let config = config.set_connection_timeout(Some(TIMEOUT));
    match client.get_multiplexed_async_connection_with_config(&config).await {
        Err(reason) if reason.code() == Some("ERR") || tls_problem(&reason, "").is_some() => reason,
        _ => error,
    }
}

/// The sentence for a TLS failure. `use_tls` tells the operator how to turn TLS on.
pub fn tls_problem(error: &RedisError, use_tls: &str) -> Option<String> {
    #[cfg(feature = "tls")]
    if let Some(source) = std::error::Error::source(error)
        && let Some(source) = source.downcast_ref::<std::sync::Arc<dyn std::error::Error + Send + Sync>>()
    {
        return idem_tls_errors::client_error(source.downcast_ref()?);
    }
    (error.code() == Some("NOTLS")).then(|| format!("this port requires TLS; {use_tls}"))
}

/// Whether the node has refused the connection at `maxclients`.
pub fn is_at_maxclients(error: &RedisError) -> bool {
    error.code().zip(error.detail()) == MAX_CLIENTS.split_once(' ')
}
