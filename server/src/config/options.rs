//! The settings that follow from several options.

use idem_transport::{ClientAuth, Login};

use super::table::Options;

impl Options {
    /// The mode in INFO and HELLO. Some clients choose their behavior by it.
    pub fn redis_mode(&self) -> &'static str {
        if self.shard { "cluster" } else { "standalone" }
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

    /// `result-memory-bytes`, but at most a quarter of `maxmemory`. 0 means no limit.
    pub fn result_limit_bytes(&self) -> u64 {
        match self.maxmemory {
            0 => self.result_memory_bytes,
            bytes => self.result_memory_bytes.min(bytes.div_ceil(4)),
        }
    }
}
