//! `idemd --dev`: the defaults and the temporary directory of a server for development.
//!
//! The server itself runs as in production, with real syncs. Only its new log differs; see
//! [`Settings::is_development`](crate::lifecycle::Settings::is_development).

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use tracing::level_filters::LevelFilter;

use crate::config::{Flags, Options};
use crate::os::exit::Exit;

/// These flags could lead to real data, or make other nodes rely on a server that forgets everything.
const REFUSED_FLAGS: [&str; 10] = [
    "config",
    "dir",
    "replicaof",
    "shard",
    "cluster-nodes",
    "cluster-name",
    "cluster-secret-file",
    "announce",
    "peer-port",
    "witness",
];

const MIB: u64 = 1 << 20;

/// The set-up of a server for development. Dropping it removes the data.
pub(super) struct DevServer {
    temporary_dir: PathBuf,
}

impl DevServer {
    /// Checks the other flags, and creates the temporary directory. The error has a message for the user.
    pub(super) fn create(flags: &Flags) -> Result<DevServer, (Exit, String)> {
        if let Some(name) = REFUSED_FLAGS.into_iter().find(|name| flags.has(name)) {
            let message = format!(
                "--dev starts a single server with temporary data, so it excludes --{name}; remove one of the two flags"
            );
            return Err((Exit::WrongFlag, message));
        }
        let dir = tempfile::Builder::new()
            .prefix("idemd-dev-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| {
                let message =
                    format!("--dev cannot create its directory: {error}; set TMPDIR to a writable directory");
                (Exit::Usage, message)
            })?;
        Ok(DevServer {
            temporary_dir: dir.keep(),
        })
    }

    /// The options before the flags apply.
    pub(super) fn defaults(&self) -> Options {
        Options {
            dir: self.temporary_dir.join("data"),
            auto_init: true,
            // Many laptops run Redis on 6379.
            port: Some(7379),
            // The largest result fits one segment.
            wal_segment_bytes: 8 * MIB,
            wal_keep_bytes: 16 * MIB,
            snapshot_wal_bytes: 16 * MIB,
            max_downtime: Duration::ZERO,
            log_level: LevelFilter::WARN,
            ..Options::default()
        }
    }
}

impl Drop for DevServer {
    fn drop(&mut self) {
        let removed = loop {
            match fs::remove_dir_all(&self.temporary_dir) {
                // The exit does not wait for background threads, and one of them has just created a file.
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
                result => break result,
            }
        };
        if let Err(error) = removed {
            tracing::warn!("cannot remove {}: {error}", self.temporary_dir.display());
        }
    }
}

/// Writes to stderr, because scripts expect only the ready line on stdout.
pub(super) fn greet(plaintext: Option<SocketAddr>) {
    let warning = "This server is for development only. Its data is temporary: Ctrl-C stops it and deletes all records.";
    let first_steps = plaintext.map(first_steps).unwrap_or_default();
    idem_stderr::write(format!("\n{warning}\n\n{first_steps}").as_bytes());
}

fn first_steps(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    let (host, port) = (address.ip(), address.port());
    format!(
        "URL:                 redis://{address}\n\
         Check the server:    idemctl status {address}\n\
         Begin an operation:  redis-cli -h {host} -p {port} IDEM order:1 BEGIN cents=500 worker-1 86400000 HOLD 60000\n\n"
    )
}
