//! The servers that a command talks to: their addresses, the login and TLS.

use std::path::Path;
use std::time::Duration;

use idem_cli::{ConnectArgs, parse};
use idem_client::redis::aio::MultiplexedConnection;
use idem_client::redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, ErrorKind, IntoConnectionInfo,
    RedisConnectionInfo, RedisError, RedisResult, TlsCertificates,
};

use crate::exit::{Error, Result};
use crate::output::{escaped, shell_word};
use crate::survey::{self, Survey};

const PORT_DEFAULT: u16 = 6379;
/// A silent node delays each survey by this long.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of every command.
#[derive(Debug, clap::Args)]
#[command(about = None, long_about = None)]
pub(crate) struct Target {
    /// Any node as HOST:PORT, several with commas, or the path of a Unix socket.
    addr: String,
    /// Give up after this long, such as 90s or 5m. The default is 15s, but no limit for `status --wait` and `nodes add`.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms, help_heading = "Connection")]
    timeout: Option<u64>,
    #[command(flatten, next_help_heading = "Connection")]
    connect: ConnectArgs,
}

/// One server, a primary with its replicas, or a cluster.
#[derive(Clone)]
pub(crate) struct Deployment {
    /// The addresses in ADDR.
    seeds: Vec<String>,
    /// The nodes of the last survey. They let a long command continue after its seed has died.
    known: Vec<String>,
    login: RedisConnectionInfo,
    tls: Option<TlsCertificates>,
    /// The connection flags, for the commands that idemctl suggests.
    flags: String,
    /// `--timeout`.
    pub(crate) timeout: Option<Duration>,
}

impl Deployment {
    /// Validates the arguments and reads the files. Opens no connection.
    pub(crate) fn new(target: &Target) -> Result<Deployment> {
        let seeds = target.addr.split(',').map(|address| normalize(address, "ADDR"));
        let (args, mut login) = (
            &target.connect,
            RedisConnectionInfo::default().set_skip_set_lib_name(),
        );
        let password = args.password().map_err(Error::new)?;
        if !password.is_empty() {
            login = login.set_password(password);
        }
        if let Some(user) = &args.user {
            login = login.set_username(user);
        }
        let deployment = Deployment {
            seeds: seeds.collect::<Result<_>>()?,
            known: Vec::new(),
            login,
            tls: args.tls.then(|| certificates(args)).transpose()?,
            flags: flags(args),
            timeout: target.timeout.map(Duration::from_millis),
        };
        for seed in &deployment.seeds {
            deployment
                .client(seed)
                .map_err(Error::context("--tls needs HOST:PORT and valid PEM files"))?;
        }
        Ok(deployment)
    }

    /// The limit for finding a primary and for a change.
    pub(crate) fn patience(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    pub(crate) async fn connect(
        &self,
        address: &str,
        response_timeout: Duration,
    ) -> RedisResult<MultiplexedConnection> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(CONNECT_TIMEOUT))
            .set_response_timeout(Some(response_timeout));
        self.client(address)?
            .get_multiplexed_async_connection_with_config(&config)
            .await
    }

    fn client(&self, address: &str) -> RedisResult<Client> {
        let address = match split(address) {
            _ if address.starts_with('/') => ConnectionAddr::Unix(address.into()),
            Some((host, port)) if self.tls.is_some() => ConnectionAddr::TcpTls {
                host: host.to_owned(),
                port,
                insecure: false,
                tls_params: None,
            },
            Some((host, port)) => ConnectionAddr::Tcp(host.to_owned(), port),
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

    /// Asks every node for its state. At least one node of the result has answered.
    pub(crate) async fn survey(&mut self) -> std::result::Result<Survey, survey::Unreachable> {
        let survey = survey::take(self, self.seeds.iter().chain(&self.known).cloned().collect()).await?;
        // A loading node does not name the others, so it must not replace them.
        if survey.primary().is_some() {
            self.known.clear();
        }
        for node in &survey.nodes {
            if !self.known.contains(&node.dialed) {
                self.known.push(node.dialed.clone());
            }
        }
        Ok(survey)
    }

    /// Repeats the survey until `check` accepts one, or returns its last objection after `limit`.
    pub(crate) async fn wait_for<T>(
        &mut self,
        limit: Option<Duration>,
        mut check: impl FnMut(Survey) -> Result<T>,
    ) -> Result<T> {
        let began = tokio::time::Instant::now();
        loop {
            let objection = match self.survey().await {
                Ok(survey) => match check(survey) {
                    Ok(value) => return Ok(value),
                    Err(objection) => objection,
                },
                Err(unreachable) if unreachable.is_permanent => return Err(unreachable.into()),
                Err(unreachable) => unreachable.into(),
            };
            if limit.is_some_and(|limit| began.elapsed() >= limit) {
                return Err(objection);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// ADDR and the connection flags, for a command that the operator can copy.
    pub(crate) fn arguments(&self, survey: &Survey) -> String {
        let answering = || survey.nodes.iter().filter(|node| node.info.is_ok());
        let address = match answering().next() {
            Some(other) if !answering().any(|node| self.seeds.contains(&node.dialed)) => other.dialed.clone(),
            _ => self.seeds.join(","),
        };
        shell_word(&address) + &self.flags
    }
}

fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None => Some(host).filter(|host| !host.contains(':'))?,
    };
    let is_host = |letter: char| letter.is_ascii_alphanumeric() || ".-_:%".contains(letter);
    let port = port.parse().ok().filter(|port| *port > 0)?;
    (!host.is_empty() && host.chars().all(is_host)).then_some((host, port))
}

pub(crate) fn join(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Adds the default port. The error does not quote the text, which could be a URL with a password.
pub(crate) fn normalize(address: &str, argument: &str) -> Result<String> {
    if address.starts_with('/') {
        return Ok(address.to_owned());
    }
    let with_port = format!("{address}:{PORT_DEFAULT}");
    let (host, port) = split(address).or_else(|| split(&with_port)).ok_or_else(|| {
        Error::new(format!("{argument} must be HOST:PORT with a port of 1 to 65535, and not a URL; write an IPv6 host in brackets"))
    })?;
    Ok(join(host, port))
}

/// The host and the port of an address from a server.
pub(crate) fn host_and_port(address: &str) -> Result<(&str, u16)> {
    split(address).ok_or_else(|| Error::new(format!("{address} is not HOST:PORT")))
}

fn certificates(args: &ConnectArgs) -> Result<TlsCertificates> {
    let read = |path: Option<&Path>| {
        let bytes = path.map(|path| std::fs::read(path).map_err(Error::context(path.display())));
        bytes.transpose()
    };
    let identity = read(args.cert.as_deref())?.zip(read(args.key.as_deref())?);
    Ok(TlsCertificates {
        root_cert: read(args.cacert.as_deref())?,
        client_tls: identity.map(|(client_cert, client_key)| ClientTlsConfig {
            client_cert,
            client_key,
        }),
    })
}

fn flags(args: &ConnectArgs) -> String {
    let mut flags = args
        .user
        .iter()
        .map(|user| format!(" --user {}", shell_word(user)))
        .collect::<String>();
    flags += if args.tls { " --tls" } else { "" };
    let files = [
        ("password-file", &args.password_file),
        ("cacert", &args.cacert),
        ("cert", &args.cert),
        ("key", &args.key),
    ];
    for (flag, path) in files {
        // The operator may paste the command in another directory.
        if let Some(path) = path.as_ref().and_then(|path| std::path::absolute(path).ok()) {
            flags += &format!(" --{flag} {}", shell_word(&path.to_string_lossy()));
        }
    }
    flags
}

/// Whether the login or the user's rules caused the error. A retry does not help then.
pub(crate) fn is_denied(error: &RedisError) -> bool {
    error.kind() == ErrorKind::AuthenticationFailed
        || matches!(error.code(), Some("NOAUTH" | "WRONGPASS" | "NOPERM"))
}

/// The error as safe text, with advice where it is known.
pub(crate) fn describe(error: &RedisError) -> String {
    match (error.code(), error.detail()) {
        (Some("NOAUTH"), _) => {
            "the server needs a login; pass --user, and set REDISCLI_AUTH or pass --password-file".into()
        }
        _ if error.kind() == ErrorKind::AuthenticationFailed => {
            "the server rejects the user or the password".into()
        }
        (Some(code), Some(detail)) => escaped(format!("{code} {detail}")),
        _ if error.is_timeout() => "no reply in time".into(),
        _ => escaped(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::normalize;

    #[test]
    fn addresses_get_the_default_port_and_urls_are_rejected() {
        for (text, expected) in [
            ("a", Some("a:6379")),
            ("a.b:1", Some("a.b:1")),
            ("[::1]", Some("[::1]:6379")),
            ("[::1]:7", Some("[::1]:7")),
            ("/run/idemd.sock", Some("/run/idemd.sock")),
            ("", None),
            (":1", None),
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
