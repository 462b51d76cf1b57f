//! Addresses, connections with the login and TLS, and their errors.

use std::time::Duration;

use idem_cli::ConnectArgs;
use idem_cli::text::escaped;
use idem_client::internal::{diagnose, is_at_maxclients, read_certificates, tls_problem};
use idem_client::redis::aio::MultiplexedConnection;
use idem_client::redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, ErrorKind, FromRedisValue, IntoConnectionInfo,
    RedisConnectionInfo, RedisError, RedisResult, TlsCertificates, cmd,
};
use idem_protocol::Address;

use crate::error::{Error, Result};
use crate::identity::is_foreign;
use crate::port_forward::{self, Pod};

/// The description of an error whose detail comes from kubectl.
const NO_TUNNEL: &str = "no port forward";
const PORT_DEFAULT: u16 = 6379;
/// A silent node delays each survey by this long.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The login and the TLS settings of all connections.
#[derive(Clone)]
pub struct Dialer {
    name: &'static str,
    login: RedisConnectionInfo,
    tls: Option<TlsCertificates>,
    forwards_ports: bool,
}

impl Dialer {
    /// Reads the password and the certificates, and checks that they fit `addresses`.
    pub(crate) fn new(
        name: &'static str,
        args: &ConnectArgs,
        forwards_ports: bool,
        addresses: &[String],
    ) -> Result<Dialer> {
        // The redis crate builds its TLS settings from the default provider.
        let _ = idem_transport::crypto_provider().install_default();
        let mut login = RedisConnectionInfo::default().set_skip_set_lib_name();
        let password = args.password().map_err(Error::new)?;
        if !password.is_empty() {
            login = login.set_password(password);
        }
        if let Some(user) = &args.user {
            login = login.set_username(user);
        }
        let tls = args
            .tls
            .then(|| read_certificates([&args.cacert, &args.cert, &args.key]));
        let dialer = Dialer {
            name,
            login,
            tls: tls.transpose().map_err(Error::new)?,
            forwards_ports,
        };
        if forwards_ports {
            port_forward::close_all_on_signals().map_err(Error::context("handling signals"))?;
        }
        for address in addresses {
            dialer
                .client(address)
                .map_err(Error::context("--tls needs HOST:PORT and valid PEM files"))?;
        }
        Ok(dialer)
    }

    /// Connects and sends `first`, which must be safe to repeat. Only the first reply shows that the server accepts this client.
    pub async fn open<T: FromRedisValue>(
        &self,
        address: &str,
        response_timeout: Duration,
        first: &Cmd,
    ) -> RedisResult<(MultiplexedConnection, T)> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(CONNECT_TIMEOUT))
            .set_response_timeout(Some(response_timeout));
        let Some(pod) = Pod::at(address).filter(|_| self.forwards_ports) else {
            return self.open_with(address, config, first).await;
        };
        let mut may_repeat = true;
        loop {
            let tunnel = pod
                .tunnel()
                .await
                .map_err(|reason| (ErrorKind::Io, NO_TUNNEL, reason))?;
            let opened = self
                .open_with(address, config.clone().set_dns_resolver(tunnel), first)
                .await;
            let Some(error) = opened
                .as_ref()
                .err()
                .filter(|error| error.is_io_error() && !is_denied(error))
            else {
                return opened;
            };
            // kubectl can outlive its pod. It then drops each connection, or is silent.
            pod.close(tunnel);
            if !tunnel.was_open || !may_repeat || error.is_timeout() {
                return opened;
            }
            may_repeat = false;
        }
    }

    async fn open_with<T: FromRedisValue>(
        &self,
        address: &str,
        config: AsyncConnectionConfig,
        first: &Cmd,
    ) -> RedisResult<(MultiplexedConnection, T)> {
        let client = self.client(address)?;
        let opened = async {
            let mut connection = client
                .get_multiplexed_async_connection_with_config(&config)
                .await?;
            // The server logs each write of a connection with idemctl's name. Unlike CLIENT SETNAME, HELLO needs no rule.
            cmd("HELLO")
                .arg(&["2", "SETNAME", self.name])
                .exec_async(&mut connection)
                .await?;
            let reply = first.query_async(&mut connection).await?;
            Ok((connection, reply))
        };
        match opened.await {
            Err(error) => Err(diagnose(&client, config, error).await),
            opened => opened,
        }
    }

    fn client(&self, address: &str) -> RedisResult<Client> {
        let address = match parse(address) {
            Some(Address { host, port }) if self.tls.is_some() => ConnectionAddr::TcpTls {
                host,
                port,
                insecure: false,
                tls_params: None,
            },
            Some(Address { host, port }) => ConnectionAddr::Tcp(host, port),
            None => return Err((ErrorKind::InvalidClientConfig, "the address is not HOST:PORT").into()),
        };
        let info = address
            .into_connection_info()?
            .set_redis_settings(self.login.clone());
        match &self.tls {
            Some(certificates) => Client::build_with_tls(info, certificates.clone()),
            None => Client::open(info),
        }
    }
}

/// Accepts only the usual spelling, so that equal addresses have equal texts. An IPv6 host thus needs brackets.
fn parse(text: &str) -> Option<Address> {
    text.parse()
        .ok()
        .filter(|address: &Address| address.to_string() == text)
}

/// The usual spelling of an address.
pub fn join(host: &str, port: u16) -> String {
    let host = host.to_owned();
    Address { host, port }.to_string()
}

/// Adds the default port. The error does not quote the text, which could be a URL with a password.
pub fn normalize(address: &str, argument: &str) -> Result<String> {
    if parse(address).is_some() {
        return Ok(address.to_owned());
    }
    let with_port = format!("{address}:{PORT_DEFAULT}");
    let is_bare_port = address.parse::<u32>().is_ok();
    if parse(&with_port).is_some() && !is_bare_port {
        return Ok(with_port);
    }
    Err(Error::wrong_flag(format!(
        "{argument} must be HOST:PORT with a port of 1 to 65535, and not a URL; write an IPv6 host in brackets"
    )))
}

/// Whether TLS, the login or the user's rules caused the error. The node runs then, and a retry does not help.
pub fn is_denied(error: &RedisError) -> bool {
    tls_problem(error, "").is_some()
        || error.kind() == ErrorKind::AuthenticationFailed
        || matches!(error.code(), Some("NOAUTH" | "WRONGPASS" | "NOPERM"))
}

/// Whether the node has judged the command and refused it for good. A refusal that can end has a code of its own.
pub fn is_refused(error: &RedisError) -> bool {
    error.code() == Some("ERR") && !is_at_maxclients(error)
}

/// Whether the same command can succeed at the next primary, or at another shard.
pub fn may_end_with_failover(error: &RedisError) -> bool {
    (error.is_io_error() && !is_denied(error))
        // The next survey may find the primary elsewhere.
        || is_foreign(error)
        || error.is_connection_dropped()
        // The connection has ended within a reply.
        || error.kind() == ErrorKind::Parse
        || matches!(error.code(), Some("READONLY" | "NOREPLICAS" | "LOADING" | "MOVED" | "CLUSTERDOWN"))
}

/// Whether the node's memory or disk is too full for the command.
pub fn is_full(error: &RedisError) -> bool {
    matches!(error.code(), Some("OOM" | "MISCONF"))
}

/// The error as safe text, with advice where it is known.
pub fn describe(error: &RedisError) -> String {
    if let Some(problem) = tls_problem(error, "pass --tls and --cacert") {
        return escaped(problem);
    }
    match (error.code(), error.detail()) {
        (_, Some(detail)) if is_foreign(error) => detail.to_owned(),
        (_, Some(detail)) if error.to_string().starts_with(NO_TUNNEL) => escaped(detail),
        (_, Some(detail)) if is_at_maxclients(error) => {
            format!("{detail}; close idle clients, or raise maxclients")
        }
        (Some("NOPERM"), Some(detail)) => escaped(format!(
            "NOPERM {detail}; log in as a user with the rules of `operator` in security.md, or of `editor` for `idemctl replace`"
        )),
        (Some("NOAUTH"), _) => {
            "the server needs a login; pass --user, and set REDISCLI_AUTH or pass --password-file".into()
        }
        _ if error.kind() == ErrorKind::AuthenticationFailed => {
            "the server rejects the user or the password (WRONGPASS); check the password, and --user, whose default is `default`".into()
        }
        _ if error.kind() == ErrorKind::Parse => {
            "the reply is incomplete or not RESP; check the port and --tls".into()
        }
        (Some(code), Some(detail)) => escaped(format!("{code} {detail}")),
        _ if error.is_timeout() => "no reply in time; check the network and the process".into(),
        _ if error.is_connection_refusal() => format!("{error}; start the server, or check the address"),
        _ if error.is_io_error() => escaped(format!("{error}; check the address and the server's log")),
        _ => escaped(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use idem_client::redis::parse_redis_value;

    use super::{is_denied, is_refused, normalize};

    #[test]
    fn a_changed_sentence_changes_no_decision() {
        for (code, expected) in [
            ("ERR", (true, false)),
            ("READONLY", (false, false)),
            ("BUSY", (false, false)),
            ("UNCOMMITTED", (false, false)),
            ("NOPERM", (false, true)),
            ("NOTLS", (false, true)),
        ] {
            for sentence in [
                "this shard takes part in another move",
                "this port requires TLS",
                "other words",
            ] {
                let reply = parse_redis_value(format!("-{code} {sentence}\r\n").as_bytes());
                let error = reply.unwrap().extract_error().unwrap_err();
                assert_eq!(
                    (is_refused(&error), is_denied(&error)),
                    expected,
                    "{code} {sentence}"
                );
            }
        }
    }

    #[test]
    fn addresses_get_the_default_port_and_urls_are_rejected() {
        for (text, expected) in [
            ("a", Some("a:6379")),
            ("a.b:1", Some("a.b:1")),
            ("[::1]", Some("[::1]:6379")),
            ("[::1]:7", Some("[::1]:7")),
            ("", None),
            (":1", None),
            ("7002", None),
            ("a:0", None),
            ("a:65536", None),
            ("::1", None),
            ("redis://a:1", None),
            ("user:secret@a:1", None),
        ] {
            assert_eq!(normalize(text, "ADDR").ok().as_deref(), expected, "{text}");
        }
    }
}
