//! The types of option values, and the settings that follow from several options.

use std::net::IpAddr;

use idem_engine::{Durability, MemoryLimit};
use idem_transport::{ClientAuth, Login};
use idem_wal::thread::Policy;
use tracing::level_filters::LevelFilter;

use super::table::Options;

/// The values of `appendfsync`. `docs/reference/durability.md` states the guarantee of each one.
pub(super) const DURABILITIES: &[(&str, Durability)] =
    &[("always", Durability::Always), ("everysec", Durability::Everysec)];

/// The wal thread's policy for an `appendfsync`.
pub(crate) fn sync_policy(appendfsync: Durability) -> Policy {
    match appendfsync {
        Durability::Always => Policy::Always,
        Durability::Everysec => Policy::Everysec,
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
    pub(super) const ALL: &[(&str, Self)] = &[("no", Self::No), ("local", Self::Local), ("yes", Self::Yes)];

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

impl From<LogLevel> for LevelFilter {
    fn from(level: LogLevel) -> LevelFilter {
        match level {
            LogLevel::Error => LevelFilter::ERROR,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Info => LevelFilter::INFO,
            LogLevel::Debug => LevelFilter::DEBUG,
            LogLevel::Trace => LevelFilter::TRACE,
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

impl LogLevel {
    pub(super) const ALL: &[(&str, Self)] = &[
        ("error", Self::Error),
        ("warn", Self::Warn),
        ("info", Self::Info),
        ("debug", Self::Debug),
        ("trace", Self::Trace),
    ];
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    pub(super) const ALL: &[(&str, Self)] = &[("text", Self::Text), ("json", Self::Json)];
}

pub(super) const CLIENT_AUTHS: &[(&str, ClientAuth)] = &[
    ("yes", ClientAuth::Required),
    ("no", ClientAuth::Off),
    ("optional", ClientAuth::Optional),
];

impl Options {
    /// Whether clients can connect over TCP. A replica needs that, because its address identifies it.
    pub fn has_tcp_port(&self) -> bool {
        self.port.is_some() || self.tls_port.is_some()
    }

    /// The mode in INFO and HELLO. Some clients choose their behavior by it.
    pub fn redis_mode(&self) -> &'static str {
        if self.cluster_enabled {
            "cluster"
        } else {
            "standalone"
        }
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

    /// The memory options, as the engine's type.
    pub fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit {
            bytes: self.maxmemory,
            policy: self.maxmemory_policy,
            samples: self.maxmemory_samples,
            idem_evictable: self.idem_evictable,
        }
    }

    /// `result-memory-bytes`, but at most a quarter of `maxmemory`. 0 means no limit.
    pub fn result_limit_bytes(&self) -> u64 {
        match self.maxmemory {
            0 => self.result_memory_bytes,
            bytes => self.result_memory_bytes.min(bytes.div_ceil(4)),
        }
    }
}
