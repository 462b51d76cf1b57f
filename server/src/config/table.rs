//! The declaration of every option, in the groups and the order of the help.
//!
//! [`Options`], its defaults, the flags, the file, CONFIG, `--help`, completions and the man page derive from this list.
//!
//! ```text
//! /// The text for --help
//! "name" "PLACEHOLDER", default "as on the command line", MUTABLE or IMMUTABLE for CONFIG SET
//!     => field: Type as Syntax;
//! ```
//!
//! `syntax.rs` has the syntaxes. An entry without `: Type` adds no field, but sets a part of a shared one.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use idem_cluster::role::REPLICAS_MAX;
use idem_engine::EvictionPolicy;
use idem_engine::prefixes::KeyPrefixes;
use idem_protocol::idem::TTL_MS_CEILING;
use idem_transport::{Address, ClientAuth, NodeAddress, TlsFiles};
use jiff::civil::Date;
use tracing::level_filters::LevelFilter;

use super::row::{IMMUTABLE, MUTABLE, Row, choices, kind, options};
use super::secret::Secret;
pub use super::syntax::Kind;
use super::syntax::{
    Choice, List, NormalClass, Number, Or, Password, Path, Seconds, Size, Switch, Syntax, Text, address,
    date, host, ip_address, not_empty, printable, user_name,
};
use super::values::{Announced, CLIENT_AUTHS, LOG_LEVELS, LogFormat, parse_name, parse_nodes};

const KB: u64 = 1 << 10;
const MB: u64 = 1 << 20;

/// A bound for sums of buffer sizes, so that they never overflow.
const BUFFER_BYTES_MAX: u64 = 1 << 40;

/// A timeout must span at least two heartbeats.
const CLUSTER_TIMEOUT_MS: Number<u64> = Number(200, 600_000);

/// The definition of one option.
pub type OptionRow = Row<Options>;

options! {
    shared {
        /// The certificate, key and CA files.
        tls_files: TlsFiles,
        /// The memory limit of the process's cgroup at the start.
        cgroup_limit_bytes: Option<u64>,
    }

    group "Addresses" {
        /// IP address to listen on; :: means all addresses of IPv6 and IPv4. A non-loopback address needs authentication or --protected-mode no
        "bind" "ADDRESS", default "127.0.0.1", IMMUTABLE
            => bind: IpAddr as Text(ip_address);

        /// Plaintext TCP port, or off. Beside tls-port, 0 also means off; otherwise it picks a free port, and prints it in the ready line
        "port" "PORT", default "6379", IMMUTABLE
            => port: Option<u16> as Or("off", Number(0, u16::MAX));
    }

    group "Storage" {
        /// Data directory, which `walctl init` prepares; locked while the server runs
        "dir" "DIR", default "./idem-data", IMMUTABLE
            => dir: PathBuf as Path(not_empty);

        /// For tests: let an empty directory begin a new log without `walctl init`. A wrong path or a volume that is not
        /// mounted then lets every operation run again
        "auto-init" "YES|NO", default "no", IMMUTABLE
            => auto_init: bool as Switch;

        /// Size of new log segments, including the header (1mb to 4gb)
        "wal-segment-bytes" "SIZE", default "64mb", MUTABLE
            => wal_segment_bytes: u64 as Size(MB, 4096 * MB);

        /// Amount of log older than the snapshots to retain, for history and point-in-time recovery
        "wal-keep-bytes" "SIZE", default "1gb", MUTABLE
            => wal_keep_bytes: u64 as Size(0, 1 << 50);

        /// Seal the result files and start a snapshot after this much log; a larger snapshot waits for its own size
        "snapshot-wal-bytes" "SIZE", default "256mb", MUTABLE
            => snapshot_wal_bytes: u64 as Size(4 * KB, 1 << 50);

        /// Read and check all segments, snapshots, result files and indexes once in this time; 0 turns it off
        "scrub-interval-seconds" "SECONDS", default "86400", MUTABLE
            => scrub_interval_seconds: u64 as Number(0, 366 * 86_400);
    }

    group "Keys and time" {
        /// Longest ttl_ms that BEGIN and EXTEND accept (at most 7776000000, which is 90 days)
        "idem-max-ttl-ms" "MS", default "604800000", MUTABLE
            => idem_max_ttl_ms: u64 as Number(1, TTL_MS_CEILING);

        /// Key prefixes that get their own metrics, each with an optional limit on pending operations per shard, such as
        /// payments:=10000,search:. A * stands for all other keys. CONFIG SET can change only the limits
        "key-prefixes" "PREFIX[=LIMIT],...", default "", MUTABLE
            => key_prefixes: KeyPrefixes as Text(str::parse::<KeyPrefixes>);

        /// Number of databases (1 to 256); startup fails if the log uses more
        "databases" "COUNT", default "16", IMMUTABLE
            => databases: u16 as Number(1, 256);

        /// If the clock is more than this many seconds after the log's time, a cluster sets the horizon. Any other server
        /// with IDEM records refuses its start or its promotion. 0 turns the check off, for development
        "max-downtime-seconds" "SECONDS", default "43200", MUTABLE
            => max_downtime: Duration as Seconds;

        /// Today's date in UTC. It confirms a clock that max-downtime-seconds has refused, and has no effect on any other day
        "confirm-date" "YYYY-MM-DD", default "", MUTABLE
            => confirm_date: Option<Date> as Or("", Text(date));
    }

    group "Memory" {
        /// Memory limit for data, excluding client buffers; 0 = no limit. A cgroup's limit sets the default and the maximum
        "maxmemory" "SIZE", default "0", MUTABLE
            => maxmemory: u64 as Size(0, 1 << 50);

        /// Memory for completed records, at most a quarter of maxmemory; older ones move to disk. 0 means no limit
        "result-memory-bytes" "SIZE", default "256mb", MUTABLE
            => result_memory_bytes: u64 as Size(0, 1 << 50);

        /// Behaviour at maxmemory: noeviction rejects writes; volatile-ttl evicts the keys that expire first
        "maxmemory-policy" "POLICY", default "noeviction", MUTABLE
            => maxmemory_policy: EvictionPolicy as Choice(&EvictionPolicy::ALL);

        /// Allow eviction of pending IDEM records; an operation whose record was evicted can run again
        "idem-evictable" "YES|NO", default "no", MUTABLE
            => idem_evictable: bool as Switch;
    }

    group "Cluster" {
        /// Form or join a cluster of these nodes. Each also listens on PORT + 10000, or on the PEERPORT of
        /// HOST:PORT@PEERPORT. Once the node belongs to a cluster, the stored addresses win
        "cluster-nodes" "HOST:PORT,...", default "", IMMUTABLE
            => cluster_nodes: Vec<NodeAddress> as List(parse_nodes);

        /// The name that clients ask a cluster or a pair for. On loopback, the default is idem. Elsewhere, a cluster node does not start
        /// without it, and a server of a pair starts, but names no primary to clients
        "cluster-name" "NAME", default "", IMMUTABLE
            => given_cluster_name: String as Text(parse_name);

        /// This node's entry in cluster-nodes, or the address by which a server of a pair names itself. Clients and the other
        /// nodes connect to it. Without it, the node uses bind and port
        "announce" "HOST:PORT", default "", IMMUTABLE
            => announce: Option<Announced> as Or("", Text(Announced::parse));

        /// TCP port for the other cluster nodes. Without it, the node uses the peer port of its address: the client port
        /// plus 10000, or the number after @
        "peer-port" "PORT", default "", IMMUTABLE
            => peer_port: Option<u16> as Or("", Number(1, u16::MAX));

        /// File with the secret that cluster nodes prove to each other: one line, or two during a rotation.
        /// Required if clients need a password
        "cluster-secret-file" "FILE", default "", IMMUTABLE
            => cluster_secret_file: Option<PathBuf> as Or("", Path(printable));

        /// Vote in the cluster, but hold no data
        "witness" "YES|NO", default "no", IMMUTABLE
            => witness: bool as Switch;

        /// Make this node or cluster a shard, which owns a part of the keys. This does not turn on failover, for which there is
        /// cluster-nodes. Redis Cluster clients can use the shard after `idemctl shards create` or `add`
        "shard" "YES|NO", default "no", IMMUTABLE
            => shard: bool as Switch;

        /// The primary of a cluster removes a member that is late by this many milliseconds (200 to 600000)
        "member-timeout-ms" "MS", default "1000", MUTABLE
            => member_timeout_ms: u64 as CLUSTER_TIMEOUT_MS;

        /// A member replaces a primary that is silent for this many milliseconds; must be above member-timeout-ms. Also limits
        /// the wait for sync-replicas
        "failover-timeout-ms" "MS", default "2000", MUTABLE
            => failover_timeout_ms: u64 as CLUSTER_TIMEOUT_MS;

        /// The primary removes a member whose acks take twice as long as the fastest ones, plus this many milliseconds (at most 600000); 0 turns this off
        "member-lag-ms" "MS", default "25", MUTABLE
            => member_lag_ms: u64 as Number(0, 600_000);

        /// A slow or late node must keep up for this many milliseconds before it is a member again (at most 600000); each removal doubles the time
        "member-rejoin-ms" "MS", default "10000", MUTABLE
            => member_rejoin_ms: u64 as Number(0, 600_000);
    }

    group "Replicas without a cluster" {
        /// For a quick trial: create a new data directory as a replica of this primary. After a promotion, the server refuses
        /// to start with this option, so a lasting pair uses `walctl init --replicaof` instead
        "replicaof" "HOST:PORT", default "", IMMUTABLE
            => replicaof: Option<Address> as Or("", Text(address));

        /// On a primary, each reply waits until this many replicas have synced what it reveals (0 to 10). With fewer, data
        /// commands get NOREPLICAS. With auto, the number rises when a replica has caught up, and the directory stores it.
        /// With 0, replicas are asynchronous, and a promotion can lose the last records
        "sync-replicas" "COUNT", default "auto", MUTABLE
            => sync_replicas: Option<u8> as Or("auto", Number(0, REPLICAS_MAX));

        /// User for a replica's link to its primary; it needs +idemrepl. Without it, the link uses the default user
        "primaryuser" "NAME", default "", MUTABLE
            => primaryuser: String as Text(user_name);

        /// Password of --primaryuser. Other local users can read flags, so prefer the --config file
        "primaryauth" "PASSWORD", default "", MUTABLE
            => primaryauth: Secret as Password;

        /// Host that the primary lists for this replica. Without it, the primary lists the bind address or the link's
        /// source address
        "replica-announce-ip" "HOST", default "", MUTABLE
            => replica_announce_ip: String as Text(host);

        /// Port that the primary lists for this replica; 0 means the listening port
        "replica-announce-port" "PORT", default "0", MUTABLE
            => replica_announce_port: u16 as Number(0, u16::MAX);
    }

    group "Access" {
        /// Users, passwords and permissions, in the format of Redis's ACL file. The user default is off unless the file names it
        "users-file" "FILE", default "", IMMUTABLE
            => users_file: Option<PathBuf> as Or("", Path(not_empty));

        /// Password of the default user, for a server without --users-file. Other local users can read flags, so prefer
        /// the --config file
        "requirepass" "PASSWORD", default "", MUTABLE
            => requirepass: Secret as Password;

        /// Refuse to serve a non-loopback address without authentication
        "protected-mode" "YES|NO", default "yes", IMMUTABLE
            => protected_mode: bool as Switch;

        /// Allow DEBUG, which can block the server for 30 s
        "enable-debug-command" "YES|NO", default "no", IMMUTABLE
            => enable_debug_command: bool as Switch;
    }

    group "TLS" {
        /// TCP port for TLS, or off; 0 picks a free port and prints it in the ready line
        "tls-port" "PORT", default "off", IMMUTABLE
            => tls_port: Option<u16> as Or("off", Number(0, u16::MAX));

        /// PEM file with this server's certificate, followed by its intermediates
        "tls-cert-file" "FILE", default "", IMMUTABLE
            => tls_files.cert as Or("", Path(printable));

        /// PEM file with the certificate's unencrypted private key
        "tls-key-file" "FILE", default "", IMMUTABLE
            => tls_files.key as Or("", Path(printable));

        /// PEM file with the CAs that sign the certificates of clients and other nodes
        "tls-ca-cert-file" "FILE", default "", IMMUTABLE
            => tls_files.ca as Or("", Path(printable));

        /// Whether a TLS client needs a certificate; optional verifies one only if the client sends it
        "tls-auth-clients" "MODE", default "yes", IMMUTABLE
            => tls_auth_clients: ClientAuth as Choice(CLIENT_AUTHS);

        /// Connect to the primary with TLS, require mutual TLS on the peer port, and announce tls-port
        "tls-replication" "YES|NO", default "no", IMMUTABLE
            => tls_replication: bool as Switch;

        /// Serve HTTPS on metrics-port; tls-auth-clients applies to it too
        "tls-metrics" "YES|NO", default "no", IMMUTABLE
            => tls_metrics: bool as Switch;
    }

    group "Clients" {
        /// Maximum number of connected clients; beyond it, only operators, replicas and backups can connect
        "maxclients" "COUNT", default "10000", MUTABLE
            => maxclients: usize as Number(1, 1_000_000);

        /// Close clients that are idle for this many seconds; 0 = never. A client with a partial command older than 60 s
        /// is always closed
        "timeout" "SECONDS", default "0", MUTABLE
            => timeout: Duration as Seconds;

        /// Maximum size of a command argument (1kb to 256mb); IDEM results are also limited to 4 MiB
        "proto-max-bulk-len" "SIZE", default "16mb", MUTABLE
            => proto_max_bulk_len: usize as Size(KB, 256 * MB);

        /// Size of unsent replies at which a client's commands wait; 10 s without reading then disconnect it
        "client-output-buffer-limit" "SIZE", default "64mb", MUTABLE
            => client_output_buffer_limit: usize as NormalClass(Size(16 * KB, BUFFER_BYTES_MAX));

        /// Maximum size of a partial command per client; a client that exceeds it is disconnected
        "client-query-buffer-limit" "SIZE", default "32mb", MUTABLE
            => client_query_buffer_limit: usize as Size(16 * KB, BUFFER_BYTES_MAX);

        /// Maximum size of all client buffers; above it, the client that uses the most is disconnected
        "client-buffers-total" "SIZE", default "1gb", MUTABLE
            => client_buffers_total: usize as Size(MB, BUFFER_BYTES_MAX);
    }

    group "Monitoring" {
        /// HTTP port for /metrics, /healthz and /readyz; 0 picks a free port and prints it in the ready line
        "metrics-port" "PORT", default "", IMMUTABLE
            => metrics_port: Option<u16> as Or("", Number(0, u16::MAX));

        /// /readyz fails on a replica whose data is older than this (500 to 86400000)
        "ready-max-lag-ms" "MILLISECONDS", default "5000", MUTABLE
            => ready_max_lag_ms: u64 as Number(500, 86_400_000);

        /// Lowest severity to log
        "log-level" "LEVEL", default "info", MUTABLE
            => log_level: LevelFilter as Choice(LOG_LEVELS);

        /// Format of log lines on stderr
        "log-format" "FORMAT", default "text", IMMUTABLE
            => log_format: LogFormat as Choice(LogFormat::ALL);
    }
}

/// The row of the option called `name`.
pub fn option(name: &str) -> Option<&'static OptionRow> {
    OPTIONS.iter().find(|row| row.name == name)
}

/// The option that the unknown `name` probably means, as the end of an error message.
pub(super) fn suggestion(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let likeness = |row: &OptionRow| {
        // A name without its prefix or its unit is as likely as a typing error.
        let is_part = name.len() >= 6 && row.name.contains(&name);
        strsim::normalized_damerau_levenshtein(&name, row.name) + if is_part { 0.3 } else { 0.0 }
    };
    let best = OPTIONS
        .iter()
        .max_by(|a, b| likeness(a).total_cmp(&likeness(b)))?;
    (likeness(best) >= 0.6).then(|| format!("; did you mean {}?", best.name))
}

#[cfg(test)]
mod tests {
    use super::{OPTIONS, option};
    use crate::config::Options;

    #[test]
    fn documented_defaults_match_the_real_defaults() {
        for row in OPTIONS {
            let mut options = Options::default();
            (row.set)(&mut options, row.default).unwrap();
            assert_eq!(options, Options::default(), "{}", row.name);
        }
    }

    #[test]
    fn values_round_trip() {
        for row in OPTIONS {
            let values = [
                row.default,
                "yes",
                "no",
                "volatile-ttl",
                "debug",
                "json",
                "::1",
                "12mb",
                "7",
            ];
            for value in values {
                let mut options = Options::default();
                if (row.set)(&mut options, value).is_ok() {
                    let mut again = Options::default();
                    (row.set)(&mut again, &(row.get)(&options)).unwrap();
                    assert_eq!(again, options, "{}: {value}", row.name);
                }
            }
        }
    }

    #[test]
    fn suggested_choices_match_the_accepted_values() {
        for row in OPTIONS {
            let mut options = Options::default();
            // `dir` accepts any name, so there may be no error.
            let refused = (row.set)(&mut options, "neither").err().unwrap_or_default();
            let offered = (row.choices)();
            let expected = match refused.split_once(" is not one of ") {
                Some((_, all)) => all.split(", ").collect(),
                None if refused.contains("neither yes nor no") => vec!["yes", "no"],
                None => Vec::new(),
            };
            assert_eq!(offered, expected, "{}", row.name);
            for word in offered {
                (row.set)(&mut options, word).unwrap();
            }
        }
    }

    #[test]
    fn option_names_are_unique() {
        let mut names: Vec<&str> = OPTIONS.iter().map(|row| row.name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        assert!(option("no-such-option").is_none());
    }
}
