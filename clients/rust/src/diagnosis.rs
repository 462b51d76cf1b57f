//! Finds the reason for a failed connect. idemctl shares this module.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ErrorKind, ProtocolVersion, RedisConnectionInfo, RedisError, RedisResult,
};

/// The reply of a TLS port to a client without TLS. A build without the feature `tls` needs it too.
pub(crate) const TLS_REQUIRED: &str = "this port requires TLS";
const TIMEOUT: Duration = Duration::from_secs(1);

/// Connects, with the real reason for a failure.
pub(crate) async fn dial(
    client: &Client,
    config: &AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    match client.get_multiplexed_async_connection_with_config(config).await {
        Err(error) => Err(diagnose(client, error).await),
        connected => connected,
    }
}

/// Replaces the `error` of a connect with the reason that the server gives for closing connections, if there is one.
///
/// The `redis` crate loses that reason. It reports any reply to AUTH as a wrong password, a single reply to several
/// commands as a broken pipe, and drops a TLS alert that arrives between two commands. It does return the reply to a
/// lone HELLO, so a second connection sends only that.
pub async fn diagnose(client: &Client, error: RedisError) -> RedisError {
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
    let config = AsyncConnectionConfig::new().set_connection_timeout(Some(TIMEOUT));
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
    (error.detail() == Some(TLS_REQUIRED)).then(|| format!("{TLS_REQUIRED}; {use_tls}"))
}
