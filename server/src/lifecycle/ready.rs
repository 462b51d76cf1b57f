//! The ready line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use idem_protocol::{Epoch, Lsn};

/// The line that the server prints on stdout when its log is open.
#[derive(Clone, Debug)]
pub struct Ready {
    /// The plaintext address, or the TLS address with `port off`. Without either, its port is 0.
    pub address: SocketAddr,
    /// The TLS address.
    pub tls: Option<SocketAddr>,
    /// The path of the Unix socket.
    pub unixsocket: Option<PathBuf>,
    /// `primary`, `replica` or `witness`. A data node of a cluster always starts as a replica.
    pub role: &'static str,
    /// The epoch of the last EpochStart.
    pub epoch: Epoch,
    /// The end of the log.
    pub lsn: Lsn,
    /// Records recovered.
    pub records: u64,
    /// The duration of the start.
    pub took: Duration,
    /// The address of the metrics port.
    pub metrics: Option<SocketAddr>,
    /// The data directory.
    pub dir: String,
}

impl std::fmt::Display for Ready {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Ready {
            address,
            tls,
            unixsocket,
            role,
            epoch,
            lsn,
            records,
            took,
            metrics,
            dir,
        } = self;
        write!(
            out,
            "ready addr={address} role={role} epoch={} lsn={lsn} records={records} seconds={:.2}",
            epoch.number,
            took.as_secs_f64()
        )?;
        if let Some(address) = metrics {
            write!(out, " metrics={address}")?;
        }
        if let Some(address) = tls {
            write!(out, " tls={address}")?;
        }
        if let Some(path) = unixsocket {
            write!(out, " unixsocket={}", path.display())?;
        }
        // The directory comes last because it may contain spaces.
        write!(out, " dir={dir}")
    }
}
