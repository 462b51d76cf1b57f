//! The ready line.

use std::net::SocketAddr;
use std::time::Duration;

use idem_protocol::{Epoch, Lsn};

/// The line that the server prints on stdout when its log is open.
#[derive(Clone, Debug)]
pub(super) struct Ready {
    /// The plaintext address, or the TLS address with `port off`.
    pub(super) address: SocketAddr,
    pub(super) tls: Option<SocketAddr>,
    /// `primary`, `replica` or `witness`. A data node of a cluster always starts as a replica.
    pub(super) role: &'static str,
    /// The epoch of the last EpochStart.
    pub(super) epoch: Epoch,
    /// The end of the log.
    pub(super) lsn: Lsn,
    /// Records recovered.
    pub(super) records: u64,
    pub(super) took: Duration,
    pub(super) metrics: Option<SocketAddr>,
    pub(super) dir: String,
}

impl std::fmt::Display for Ready {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Ready {
            address,
            tls,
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
        // The directory comes last because it may contain spaces.
        write!(out, " dir={dir}")
    }
}
