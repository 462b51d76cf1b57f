//! SIGHUP. Log rotation, `systemctl reload` and a closed terminal send it, so it never ends the server.
//!
//! A separate thread handles the signal, because recovery and a first copy block the shard's runtime.

use std::io;

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// Handles SIGHUP from now until the process exits.
///
/// # Errors
/// The operating system rejects the handler or the thread.
pub fn on_sighup() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let mut hangups = runtime.block_on(async { signal(SignalKind::hangup()) })?;
    let thread = std::thread::Builder::new().name("idem-reload".to_owned());
    thread.spawn(move || {
        while runtime.block_on(hangups.recv()).is_some() {
            reload();
        }
    })?;
    Ok(())
}

/// All work that SIGHUP triggers belongs here. It may block on files without delaying a client.
fn reload() {
    tracing::info!("received SIGHUP; the server has nothing to reload and keeps running");
}
