//! Reports the server's state to systemd, and feeds its watchdog. Without `NOTIFY_SOCKET`, the server sends nothing.

use std::io;
use std::net::SocketAddr;
use std::sync::Once;

use sd_notify::NotifyState::{self, Ready, Status, Stopping, Watchdog};

use crate::os::liveness::Liveness;

/// Feeds the watchdog until the process exits, except while the core loop is silent for half of `WatchdogSec`.
pub(crate) fn feed_watchdog(liveness: Liveness) -> io::Result<()> {
    let Some(timeout) = sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero()) else {
        return Ok(());
    };
    let thread = std::thread::Builder::new().name("idem-watchdog".to_owned());
    thread.spawn(move || {
        loop {
            if liveness.silent_for() < timeout / 2 {
                notify(&[Watchdog]);
            }
            std::thread::sleep(timeout / 4);
        }
    })?;
    Ok(())
}

/// The server starts, or restarts inside its process.
pub(crate) fn loading() {
    notify(&[Status("Loading the log, or copying it from the primary")]);
}

/// The log is open. A cluster node does not wait for its cluster, because the other nodes may start later.
pub(crate) fn ready(address: SocketAddr) {
    notify(&[Ready, Status(&format!("Listening on {address}"))]);
}

/// The process is about to exit. A restart inside the process must not send this: systemd would start its stop timeout.
pub(crate) fn stopping() {
    notify(&[Stopping, Status("Stopping")]);
}

fn notify(states: &[NotifyState<'_>]) {
    static WARNING: Once = Once::new();
    if let Err(error) = sd_notify::notify(states) {
        WARNING.call_once(|| tracing::warn!("cannot notify systemd through NOTIFY_SOCKET: {error}"));
    }
}
