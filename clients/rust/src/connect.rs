//! The address of a server, and the settings of one connection to it.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, ProtocolVersion, RedisResult};

use crate::diagnosis::dial;
use crate::error::Error;
use crate::identity::Identity;

/// The address of a server: a URL (`redis://user:password@host:port/database`) or a
/// `redis::ConnectionInfo`. A URL's user and password must be percent-encoded.
pub trait ServerAddress {
    /// Validates the address. Opens no connection.
    ///
    /// # Errors
    /// The address is invalid. The error does not quote it.
    fn into_client(self) -> Result<Client, Error>;
}

impl ServerAddress for &str {
    fn into_client(self) -> Result<Client, Error> {
        // Such a URL can be valid, with a part of the credentials as its host. Later errors would name that host.
        let rest = self.split_once("://").map_or(self, |(_, rest)| rest);
        let after_authority = rest.split_once(['/', '?', '#']).map_or("", |(_, after)| after);
        if !rest.starts_with('/') && after_authority.contains('@') {
            return Err(Error::invalid(
                "invalid server address: `@` follows `/`, `?` or `#`; percent-encode the user and the password",
            ));
        }
        let client = Client::open(self).map_err(Error::from_address)?;
        // The parser takes `host,password=…` or a URL whose `@` is percent-encoded for a host name.
        if let ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } = address(&client)
            && !host
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte))
        {
            return Err(Error::invalid(
                "invalid server address: the host has an invalid character (expected redis://user:password@host:port/database)",
            ));
        }
        Ok(client)
    }
}

impl ServerAddress for String {
    fn into_client(self) -> Result<Client, Error> {
        self.as_str().into_client()
    }
}

impl ServerAddress for &String {
    fn into_client(self) -> Result<Client, Error> {
        self.as_str().into_client()
    }
}

impl ServerAddress for ConnectionInfo {
    fn into_client(self) -> Result<Client, Error> {
        Client::open(self).map_err(Error::from_address)
    }
}

/// The host and the port, without credentials.
pub(crate) fn address(client: &Client) -> &ConnectionAddr {
    client.get_connection_info().addr()
}

#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
    pub(crate) identity: Identity,
}

impl Options {
    pub(crate) fn new(connect_timeout: Duration, response_timeout: Duration) -> Options {
        Options {
            connect_timeout,
            response_timeout,
            identity: Identity::default(),
        }
    }
}

/// Connects, and checks the deployment.
pub(crate) async fn open(
    client: &Client,
    config: &AsyncConnectionConfig,
    options: &Options,
) -> Result<MultiplexedConnection, Error> {
    let mut connection = dial(
        &with_user_timeout(client.clone(), options.response_timeout)?,
        config,
    )
    .await?;
    options.identity.check(&mut connection).await?;
    Ok(connection)
}

/// Without `TCP_NODELAY`, a command waits until the server has acknowledged the previous segment, for up to 40 ms.
pub(crate) fn with_resp3_and_nodelay(client: &Client) -> RedisResult<Client> {
    let info = client.get_connection_info().clone();
    let redis = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let tcp = info.tcp_settings().clone().set_nodelay(true);
    Client::open(info.set_redis_settings(redis).set_tcp_settings(tcp))
}

/// Stops retransmissions after `timeout`. Otherwise the kernel could deliver a BEGIN after the last ABORT for it.
#[cfg(target_os = "linux")]
fn with_user_timeout(client: Client, timeout: Duration) -> RedisResult<Client> {
    // The kernel takes a positive `int` of milliseconds.
    let timeout = timeout.clamp(Duration::from_millis(1), Duration::from_millis(0x7fff_ffff));
    let info = client.get_connection_info().clone();
    let tcp = info.tcp_settings().clone().set_user_timeout(timeout);
    Client::open(info.set_tcp_settings(tcp))
}

#[cfg(not(target_os = "linux"))]
fn with_user_timeout(client: Client, _timeout: Duration) -> RedisResult<Client> {
    Ok(client)
}

/// Reads the PEM files of a client for the `redis` crate.
///
/// # Errors
/// A file is unreadable, or not in PEM format. The message names it.
#[cfg(feature = "tls")]
pub fn read_certificates(
    [ca, cert, key]: [&Option<std::path::PathBuf>; 3],
) -> Result<redis::TlsCertificates, String> {
    let read = |path: &std::path::PathBuf| {
        let bytes = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let pem = idem_protocol::text::decode_pem(&bytes);
        // The `redis` crate takes any other file for an empty list, and the server then gets the blame.
        if !String::from_utf8_lossy(&pem).contains("-----BEGIN ") {
            return Err(format!("{}: the file is not in PEM format", path.display()));
        }
        Ok(pem)
    };
    let [ca, cert, key] = [ca, cert, key].map(|path| path.as_ref().map(read).transpose());
    Ok(redis::TlsCertificates {
        root_cert: ca?,
        client_tls: cert?
            .zip(key?)
            .map(|(client_cert, client_key)| redis::ClientTlsConfig {
                client_cert,
                client_key,
            }),
    })
}
