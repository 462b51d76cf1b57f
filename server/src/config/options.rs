//! The settings of one server, and their defaults. Names, help and parsing are in [`table`](super::table).

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use idem_engine::{Durability, EvictionPolicy, MemoryLimit};
use idem_replica::Address;
use idem_transport::{ClientAuth, Login, TlsFiles};

use super::secret::Secret;
use idem_wal::thread::Policy;

/// When the server syncs the log. `docs/durability.md` states the guarantee of each policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FsyncPolicy {
    /// Before every reply that reveals a change.
    Always,
    /// At least every 500 ms.
    Everysec,
    /// The kernel decides.
    No,
}

impl From<FsyncPolicy> for Policy {
    fn from(policy: FsyncPolicy) -> Policy {
        match policy {
            FsyncPolicy::Always => Policy::Always,
            FsyncPolicy::Everysec => Policy::Everysec,
            FsyncPolicy::No => Policy::No,
        }
    }
}

impl From<FsyncPolicy> for Durability {
    fn from(policy: FsyncPolicy) -> Durability {
        match policy {
            FsyncPolicy::Always => Durability::Always,
            FsyncPolicy::Everysec => Durability::Everysec,
            FsyncPolicy::No => Durability::No,
        }
    }
}

/// Which clients may use DEBUG.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DebugAccess {
    /// No client.
    No,
    /// Clients on a loopback address.
    Local,
    /// All clients.
    Yes,
}

impl DebugAccess {
    /// Whether a client at `address` may use DEBUG.
    pub fn allows(self, address: IpAddr) -> bool {
        match self {
            DebugAccess::No => false,
            // A local client can have an IPv4-mapped IPv6 address.
            DebugAccess::Local => address.to_canonical().is_loopback(),
            DebugAccess::Yes => true,
        }
    }
}

/// The lowest severity that is logged to stderr.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Failures that need an operator.
    Error,
    /// Also conditions that may lead to failures.
    Warn,
    /// Also starts, stops, snapshots, dropped clients.
    Info,
    /// Also each connection.
    Debug,
    /// Everything.
    Trace,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The monitoring options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// `slowlog-log-slower-than` in microseconds. `None` logs no command, and 0 logs all.
    pub slowlog_usec: Option<u64>,
    /// `slowlog-max-len`.
    pub slowlog_entries: usize,
    /// `latency-monitor-threshold` in milliseconds. 0 disables latency monitoring.
    pub latency_ms: u64,
}

impl Default for Thresholds {
    fn default() -> Self {
        Options::default().thresholds()
    }
}

/// The settings of one server. Each value is valid on its own; [`check`](super::check) validates combinations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Address to listen on.
    pub bind: IpAddr,
    /// Plaintext port; `None` = off; 0 = any free port, printed in the ready line.
    pub port: Option<u16>,
    /// TLS port, with the same special values as `port`.
    pub tls_port: Option<u16>,
    /// The certificate, key and CA files.
    pub tls_files: TlsFiles,
    /// Whether TLS clients need a certificate.
    pub tls_auth_clients: ClientAuth,
    /// Connections to other nodes use TLS.
    pub tls_replication: bool,
    /// The path of the Unix socket.
    pub unixsocket: Option<PathBuf>,
    /// The permission bits of the Unix socket.
    pub unixsocket_mode: u32,
    /// Data directory.
    pub dir: PathBuf,
    /// When the log is synced.
    pub appendfsync: FsyncPolicy,
    /// The primary that a new data directory copies. An existing directory keeps its stored role.
    pub replicaof: Option<Address>,
    /// Sentinel promotes the replica with the lowest priority, and never one with 0.
    pub replica_priority: u32,
    /// The host that the primary lists for this replica; empty = automatic.
    pub replica_announce_ip: String,
    /// The port that the primary lists for this replica; 0 = the listening port.
    pub replica_announce_port: u16,
    /// The user for outgoing links; empty = the default user.
    pub primaryuser: String,
    /// The password for outgoing links; empty = links do not log in.
    pub primaryauth: Secret,
    /// The nodes of the cluster to form or join; empty = none.
    pub cluster_nodes: Vec<Address>,
    /// This node's address in the cluster.
    pub announce: Option<Address>,
    /// The cluster node holds no data.
    pub witness: bool,
    /// The primary removes a member that is late by this many milliseconds.
    pub member_timeout_ms: u64,
    /// A member replaces a primary that is silent for this many milliseconds.
    pub failover_timeout_ms: u64,
    /// The service names that `SENTINEL MASTERS` always lists.
    pub sentinel_names: Vec<String>,
    /// Number of databases, 1 to 256.
    pub databases: u16,
    /// Longest argument in bytes, 1kb to 256mb.
    pub proto_max_bulk_len: usize,
    /// Memory limit for data in bytes; 0 = no limit.
    pub maxmemory: u64,
    /// The behaviour at `maxmemory`.
    pub maxmemory_policy: EvictionPolicy,
    /// Keys sampled per eviction, 1 to 64.
    pub maxmemory_samples: usize,
    /// Whether IDEM records may be evicted.
    pub idem_evictable: bool,
    /// Maximum number of connected clients, at least 1.
    pub maxclients: usize,
    /// Idle time after which a client is closed; zero = never.
    pub timeout: Duration,
    /// Bytes that may wait to be sent to one client.
    pub client_output_buffer_limit: usize,
    /// Bytes of one client's unfinished command.
    pub client_query_buffer_limit: usize,
    /// Bytes of all clients' buffers together.
    pub client_buffers_total: usize,
    /// Length of a new segment file, its header included.
    pub wal_segment_bytes: u64,
    /// Bytes of log to retain before the snapshot.
    pub wal_keep_bytes: u64,
    /// Bytes of new log that trigger a snapshot.
    pub snapshot_wal_bytes: u64,
    /// The HTTP port for metrics and health checks; 0 = any free port.
    pub metrics_port: Option<u16>,
    /// The metrics port uses TLS.
    pub tls_metrics: bool,
    /// A replica with older data is not ready.
    pub ready_max_lag_ms: u64,
    /// The lowest severity that is logged.
    pub log_level: LogLevel,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// Slow log threshold in microseconds; `None` disables the slow log.
    pub slowlog_usec: Option<u64>,
    /// Maximum number of slow log entries.
    pub slowlog_max_len: usize,
    /// Latency monitor threshold in milliseconds; 0 disables the monitor.
    pub latency_monitor_ms: u64,
    /// Refuse to start on an UNPROVEN_TAIL (row E of `docs/recovery.md`).
    pub strict_recovery: bool,
    /// The file with the users.
    pub users_file: Option<PathBuf>,
    /// The default user's password.
    pub requirepass: Secret,
    /// Refuse to serve a non-loopback address without authentication.
    pub protected_mode: bool,
    /// Which clients may use DEBUG.
    pub enable_debug_command: DebugAccess,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            bind: IpAddr::from([127, 0, 0, 1]),
            port: Some(6379),
            tls_port: None,
            tls_files: TlsFiles::default(),
            tls_auth_clients: ClientAuth::Required,
            tls_replication: false,
            unixsocket: None,
            unixsocket_mode: 0o700,
            dir: PathBuf::from("./idem-data"),
            appendfsync: FsyncPolicy::Always,
            replicaof: None,
            replica_priority: 100,
            replica_announce_ip: String::new(),
            replica_announce_port: 0,
            primaryuser: String::new(),
            primaryauth: Secret::default(),
            cluster_nodes: Vec::new(),
            announce: None,
            witness: false,
            member_timeout_ms: 1000,
            failover_timeout_ms: 2000,
            sentinel_names: ["mymaster", "idemd", "idem"].map(str::to_owned).into(),
            databases: 16,
            proto_max_bulk_len: 16 << 20,
            maxmemory: 0,
            maxmemory_policy: EvictionPolicy::NoEviction,
            maxmemory_samples: 5,
            idem_evictable: false,
            maxclients: 10_000,
            timeout: Duration::ZERO,
            client_output_buffer_limit: 64 << 20,
            client_query_buffer_limit: 32 << 20,
            client_buffers_total: 1 << 30,
            wal_segment_bytes: 64 << 20,
            wal_keep_bytes: 1 << 30,
            snapshot_wal_bytes: 256 << 20,
            metrics_port: None,
            tls_metrics: false,
            ready_max_lag_ms: 5000,
            log_level: LogLevel::Info,
            log_format: LogFormat::Text,
            slowlog_usec: Some(10_000),
            slowlog_max_len: 128,
            latency_monitor_ms: 0,
            strict_recovery: false,
            users_file: None,
            requirepass: Secret::default(),
            protected_mode: true,
            enable_debug_command: DebugAccess::No,
        }
    }
}

impl Options {
    /// The address under which this node forms or joins a cluster.
    pub fn cluster_address(&self) -> Address {
        self.announce.clone().unwrap_or_else(|| Address {
            host: self.bind.to_string(),
            port: self
                .tls_port
                .filter(|_| self.tls_replication || self.port.is_none())
                .or(self.port)
                .unwrap_or(0),
        })
    }

    /// Whether clients can connect over TCP. A replica needs that, because its address identifies it.
    pub fn has_tcp_port(&self) -> bool {
        self.port.is_some() || self.tls_port.is_some()
    }

    /// Whether the server needs its certificate files.
    pub fn uses_tls(&self) -> bool {
        self.tls_port.is_some() || self.tls_replication || self.tls_metrics
    }

    /// Whether every TCP client must present a certificate. Encryption alone keeps no client out.
    pub fn requires_client_certificates(&self) -> bool {
        self.port.is_none() && self.tls_auth_clients == ClientAuth::Required
    }

    /// Whether protected mode forbids a default user without a password.
    pub fn needs_password(&self) -> bool {
        self.protected_mode && !self.bind.is_loopback() && !self.requires_client_certificates()
    }

    /// Whether `users-file` or `requirepass` is set. The server checks the file's users when it loads them.
    pub fn has_users(&self) -> bool {
        self.users_file.is_some() || !self.requirepass.expose().is_empty()
    }

    /// The credentials for outgoing links.
    pub fn link_login(&self) -> Login {
        Login {
            user: self.primaryuser.clone(),
            password: self.primaryauth.expose().to_owned(),
        }
    }

    /// The settings of the slow log and the latency monitor.
    pub fn thresholds(&self) -> Thresholds {
        Thresholds {
            slowlog_usec: self.slowlog_usec,
            slowlog_entries: self.slowlog_max_len,
            latency_ms: self.latency_monitor_ms,
        }
    }

    /// The memory options, as the engine's type.
    pub fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit {
            bytes: self.maxmemory,
            policy: self.maxmemory_policy,
            samples: self.maxmemory_samples,
            idem_evictable: self.idem_evictable,
        }
    }
}
