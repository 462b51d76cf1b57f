//! The options. Flags, the TOML file, `--help`, the man page and completions all come from this definition.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};
use clap::{ArgAction, Parser, value_parser};
use http::{HeaderName, HeaderValue, StatusCode, Uri};
use idem_client::DeploymentId;
use idem_http::Profile;
use ipnet::IpNet;

use super::origin::Origins;
use super::values::{self, CreatedAt, PrincipalSource, Scope};

const CONNECTIONS: &str = "Clients and backend";
const STORE: &str = "idemd";
const KEYS: &str = "Keys and callers";
const RESPONSES: &str = "Stored responses";
const FAILURES: &str = "Failed requests";
const LIMITS: &str = "Limits";
const TLS: &str = "TLS";

/// The options that `-h` shows: those of the first deployment.
const ESSENTIAL: &[&str] = &[
    "config",
    "listen",
    "upstream",
    "metrics-port",
    "store",
    "store-password-file",
    "cluster-name",
    "namespace",
    "principal",
    "trusted-proxies",
    "scope",
    "key-prefix",
];

/// A reverse proxy that runs each request with an Idempotency-Key once, and replays its response to retries
#[derive(Parser)]
#[command(name = "idem-gateway", version, mut_args = idem_options::short_help(ESSENTIAL))]
pub(crate) struct Options {
    /// Read options from this TOML file; flags override the file
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Accept requests at this address
    #[arg(long, help_heading = CONNECTIONS, value_name = "IP:PORT", default_value = "127.0.0.1:8080")]
    pub(crate) listen: SocketAddr,
    /// The backend: http://HOST:PORT or https://HOST:PORT
    #[arg(long, help_heading = CONNECTIONS, value_name = "URL", value_parser = values::origin)]
    pub(crate) upstream: Uri,
    /// Pages from these origins may read replays and the gateway's errors, also with cookies: https://HOST, or `*` for any page without cookies
    #[arg(long, help_heading = CONNECTIONS, value_name = "LIST", value_delimiter = ',', value_parser = values::browser_origin)]
    pub(crate) cors_origins: Vec<HeaderValue>,
    /// Serve /metrics, /healthz and /readyz on this port, at the IP address of --listen
    #[arg(long, help_heading = CONNECTIONS, value_name = "PORT")]
    pub(crate) metrics_port: Option<u16>,

    /// The idemd server: redis://USER:PASSWORD@HOST:PORT, or rediss:// for TLS. Repeat it for each node of a cluster. Other local users can read flags, so put a password into a file
    #[arg(long, help_heading = STORE, value_name = "URL", required = true)]
    pub(crate) store: Vec<String>,
    /// The first line of this file is the password for each --store
    #[arg(long, help_heading = STORE, value_name = "FILE")]
    pub(crate) store_password_file: Option<PathBuf>,
    /// idemd is the cluster with this name
    #[arg(long, help_heading = STORE, value_name = "NAME")]
    pub(crate) cluster_name: Option<String>,
    /// idemd has shards. Each --store is a node of any shard
    #[arg(long, help_heading = STORE, value_name = "yes|no", default_value = "no", action = ArgAction::Set, num_args = 0..=1,
          default_missing_value = "yes", value_parser = values::switch)]
    pub(crate) store_shards: bool,
    /// Use only the deployment with this id, which idemctl status prints [default: the first id that the gateway sees]
    #[arg(long, help_heading = STORE, value_name = "ID", value_parser = values::deployment)]
    pub(crate) deployment: Option<DeploymentId>,
    /// A request waits this long for idemd before it gets 503
    #[arg(long = "retry-for-ms", help_heading = STORE, value_name = "MS", default_value = "15000", value_parser = milliseconds(0))]
    pub(crate) retry_for: Duration,

    /// The name of this service. After a change, every request can run again
    #[arg(long, help_heading = KEYS, value_name = "NAME")]
    pub(crate) namespace: String,
    /// The source of the caller's identity: auth-url=URL, or header=NAME from a trusted proxy. NAME cannot be Authorization or Cookie
    #[arg(long, help_heading = KEYS, value_name = "SOURCE", value_parser = values::principal)]
    pub(crate) principal: PrincipalSource,
    /// The header of the auth-url's answer that has the principal
    #[arg(long, help_heading = KEYS, value_name = "NAME", default_value = "X-Principal", value_parser = values::identity_header)]
    pub(crate) principal_header: HeaderName,
    /// The proxies that may set the principal and X-Forwarded-* headers: addresses or CIDR ranges
    #[arg(long, help_heading = KEYS, value_name = "LIST", value_delimiter = ',', value_parser = values::network)]
    pub(crate) trusted_proxies: Vec<IpNet>,
    /// The tenant: host, header=NAME of the auth-url's answer, or fixed=TEXT. With host, a retry under another host name runs again
    #[arg(long, help_heading = KEYS, value_name = "SOURCE", value_parser = values::scope)]
    pub(crate) scope: Scope,
    /// Reply 400 to a POST, PUT, PATCH or DELETE without a key. With no, such a request passes through, and its retry runs again
    #[arg(long, help_heading = KEYS, value_name = "yes|no", default_value = "yes", action = ArgAction::Set, num_args = 0..=1,
          default_missing_value = "yes", value_parser = values::switch)]
    pub(crate) require_key: bool,
    /// Pass requests for these paths through, with or without a key, such as a login. `*` matches any text. A path with dot segments or encoded separators is never skipped. May be repeated
    #[arg(long, help_heading = KEYS, value_name = "PATTERN", value_parser = values::pattern)]
    pub(crate) skip: Vec<String>,
    /// The request header that has the key
    #[arg(long, help_heading = KEYS, value_name = "NAME", default_value = "Idempotency-Key")]
    pub(crate) key_header: HeaderName,
    /// The start of each key in idemd. After a change, every request can run again
    #[arg(long, help_heading = KEYS, value_name = "PREFIX", default_value = idem_http::STORAGE_PREFIX)]
    pub(crate) key_prefix: String,
    /// Also send Idempotency-Key and X-Idempotency-Key to the backend. A proxy in Go behind the gateway, such as Caddy, can then run a request twice
    #[arg(long, help_heading = KEYS, value_name = "yes|no", default_value = "no", action = ArgAction::Set, num_args = 0..=1,
          default_missing_value = "yes", value_parser = values::switch)]
    pub(crate) forward_key: bool,

    /// Keep each response this long. More than 7 days needs idemd's idem-max-ttl-ms
    #[arg(long = "retention-ms", help_heading = RESPONSES, value_name = "MS", default_value = "86400000", value_parser = milliseconds(1))]
    pub(crate) retention: Duration,
    /// Also store and replay these response headers. Location is always stored
    #[arg(long, help_heading = RESPONSES, value_name = "LIST", value_delimiter = ',')]
    pub(crate) replay_headers: Vec<HeaderName>,
    /// A key that is reused for another request gets 409 (standard) or 422 (ietf)
    #[arg(long, help_heading = RESPONSES, value_name = "NAME", default_value = "standard", value_parser = profile())]
    pub(crate) profile: Profile,
    /// A duplicate waits this long for the first request's response before it gets 409
    #[arg(long = "wait-ms", help_heading = RESPONSES, value_name = "MS", default_value = "0", value_parser = milliseconds(0))]
    pub(crate) wait: Duration,
    /// Encrypt the stored responses and the fingerprints with the keys in this JSON file. The gateway reads it only at its start
    #[arg(long, help_heading = RESPONSES, value_name = "FILE")]
    pub(crate) encryption_key_file: Option<PathBuf>,
    /// Also accept the records that were written without --encryption-key-file. Set it for one retention, and until no older operation is pending
    #[arg(long, help_heading = RESPONSES, value_name = "yes|no", default_value = "no", action = ArgAction::Set, num_args = 0..=1,
          default_missing_value = "yes", value_parser = values::switch)]
    pub(crate) allow_plaintext: bool,

    /// Free the key after these statuses of the backend (300 to 499, 502 to 504), which must mean that the request had no effect; `none` for no status. Any other 5xx leaves the key pending
    #[arg(long, help_heading = FAILURES, value_name = "LIST", value_delimiter = ',', default_value = "307,308,401,403,429", value_parser = values::release_status)]
    pub(crate) release_status: Vec<Option<StatusCode>>,
    /// An unfinished operation is abandoned after this time [default: twice response-timeout-ms plus 60000]
    #[arg(long = "hold-ms", help_heading = FAILURES, value_name = "MS", value_parser = milliseconds(1))]
    pub(crate) hold: Option<Duration>,
    /// After a failure and its hold, send a retry to the backend again. Each protected route must deduplicate by Idempotency-Operation
    #[arg(long, help_heading = FAILURES, value_name = "yes|no", default_value = "no", action = ArgAction::Set, num_args = 0..=1,
          default_missing_value = "yes", value_parser = values::switch)]
    pub(crate) repeatable: bool,
    /// Repeat only operations younger than this. Keep it at least two holds below the time for which your provider knows a key [default: 82800000]
    #[arg(long = "repeat-for-ms", help_heading = FAILURES, value_name = "MS", value_parser = milliseconds(1))]
    pub(crate) repeat_for: Option<Duration>,
    /// Ask this URL about the outcome of an abandoned operation
    #[arg(long, help_heading = FAILURES, value_name = "URL", value_parser = values::url)]
    pub(crate) resolve_url: Option<Uri>,
    /// With yes, keep an abandoned operation until it is resolved. With no, it expires after retention-ms, and a retry then runs again [default: until 7 days after its last retry, or retention-ms if that is longer]
    #[arg(long, help_heading = FAILURES, value_name = "yes|no", action = ArgAction::Set, num_args = 0..=1,
          default_missing_value = "yes", value_parser = values::switch)]
    pub(crate) keep_unresolved: Option<bool>,
    /// With uuidv7, read each operation's creation time from its key, and reply 400 to any other key. A retry whose record may be lost is then abandoned, and does not run again
    #[arg(long, help_heading = FAILURES, value_name = "SOURCE", value_parser = values::created_at)]
    pub(crate) created_at: Option<CreatedAt>,

    /// The backend has this long for a whole protected response, and for the headers of any other. An upload may stall this long, at most client-timeout-ms
    #[arg(long = "response-timeout-ms", help_heading = LIMITS, value_name = "MS", default_value = "30000", value_parser = milliseconds(1))]
    pub(crate) response_timeout: Duration,
    /// Connecting may take this long, and at most half of response-timeout-ms and of hold-ms
    #[arg(long = "connect-timeout-ms", help_heading = LIMITS, value_name = "MS", default_value = "5000", value_parser = milliseconds(1))]
    connect_timeout: Duration,
    /// Close idle connections to the backend after this time. It must be shorter than the backend's own; 0 opens one for each request
    #[arg(long = "upstream-idle-ms", help_heading = LIMITS, value_name = "MS", default_value = "1000", value_parser = milliseconds(0))]
    pub(crate) upstream_idle: Duration,
    /// A client has this long to send headers or a protected body, and may be idle this long. Keep it above the idle timeout of a load balancer in front
    #[arg(long = "client-timeout-ms", help_heading = LIMITS, value_name = "MS", default_value = "75000", value_parser = milliseconds(1))]
    pub(crate) client_timeout: Duration,
    /// After SIGTERM, wait this long for running requests
    #[arg(long = "shutdown-timeout-ms", help_heading = LIMITS, value_name = "MS", default_value = "60000", value_parser = milliseconds(0))]
    pub(crate) shutdown_timeout: Duration,
    /// The largest protected request body: 1 to 1048576
    #[arg(long, help_heading = LIMITS, value_name = "BYTES", default_value = "65536")]
    pub(crate) max_request_bytes: usize,
    /// The largest protected response body: 1 to 1048576
    #[arg(long, help_heading = LIMITS, value_name = "BYTES", default_value = "65536")]
    pub(crate) max_response_bytes: usize,
    /// The most protected requests in flight; further ones get 503. Lowered to fit ulimit -n
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value = "1024")]
    pub(crate) max_in_flight: usize,
    /// The most client connections; further ones wait. Requests that pass through get up to three quarters, then 503. Lowered to fit ulimit -n
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value = "10000", value_parser = RangedU64ValueParser::<usize>::new().range(1..=1_000_000))]
    pub(crate) max_connections: usize,
    /// The number of threads that serve requests [default: one per core]
    #[arg(long, help_heading = LIMITS, value_name = "N")]
    pub(crate) threads: Option<NonZeroUsize>,

    /// Serve clients over TLS with this certificate chain (PEM)
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "tls_key_file")]
    pub(crate) tls_cert_file: Option<PathBuf>,
    /// The private key of --tls-cert-file (PEM)
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "tls_cert_file")]
    pub(crate) tls_key_file: Option<PathBuf>,
    /// Trust these CAs (PEM) for https:// URLs [default: those of the system]
    #[arg(long, help_heading = TLS, value_name = "FILE")]
    pub(crate) upstream_ca_cert_file: Option<PathBuf>,
    /// Trust these CAs (PEM) for rediss:// URLs [default: those of the system]
    #[arg(long, help_heading = TLS, value_name = "FILE")]
    pub(crate) store_ca_cert_file: Option<PathBuf>,
    /// Present this certificate chain (PEM) to idemd
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "store_key_file")]
    pub(crate) store_cert_file: Option<PathBuf>,
    /// The private key of --store-cert-file (PEM)
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "store_cert_file")]
    pub(crate) store_key_file: Option<PathBuf>,

    /// Print the man page or a completion script, and exit
    #[arg(long, value_name = "WHAT", exclusive = true, value_parser = idem_options::GENERATE_WORDS)]
    generate: Option<String>,

    #[arg(skip)]
    pub(crate) origins: Origins,
}

impl Options {
    /// A connect must fail before the layer gives up. Otherwise a request that was never sent would stay pending.
    pub(crate) fn connect_timeout(&self) -> Duration {
        let backend_timeout = self.response_timeout.min(self.hold.unwrap_or(Duration::MAX));
        self.connect_timeout.min(backend_timeout / 2)
    }
}

/// Up to 90 days, which is the longest retention.
fn milliseconds(min: u64) -> impl TypedValueParser<Value = Duration> {
    value_parser!(u64)
        .range(min..=7_776_000_000)
        .map(Duration::from_millis)
}

fn profile() -> impl TypedValueParser<Value = Profile> {
    PossibleValuesParser::new(["standard", "ietf"]).map(|name| {
        if name == "ietf" {
            Profile::Ietf
        } else {
            Profile::Standard
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_short_help_has_twelve_options() {
        let short = super::Options::command().render_help().to_string();
        assert_eq!(short.matches("\n      --").count(), 12, "{short}");
    }

    #[test]
    fn the_manual_lists_the_options() {
        let command = super::Options::command();
        let mut options = Vec::from_iter(command.get_arguments());
        options.retain(|arg| !["config", "generate"].contains(&arg.get_id().as_str()));
        let names = options.iter().filter_map(|arg| arg.get_long());
        idem_harness::docs::check_chart_options("idem-gateway", names);
        let rows = options.iter().map(|arg| {
            let help = arg.get_help().unwrap().to_string();
            let (help, default) = match (help.split_once(" [default: "), arg.get_default_values()) {
                (Some((help, default)), _) => (help, default.trim_end_matches(']').into()),
                (None, [default, ..]) => (&*help, default.to_string_lossy()),
                (None, []) => (&*help, if arg.is_required_set() { "required" } else { "" }.into()),
            };
            let name = format!("`{}`", arg.get_long().unwrap());
            (
                arg.get_help_heading().unwrap(),
                [name, default.into_owned(), help.to_owned()],
            )
        });
        idem_harness::docs::check_options("idem-gateway", rows);
    }
}
