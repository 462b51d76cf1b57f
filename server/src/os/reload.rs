//! SIGHUP. Log rotation, `systemctl reload` and a closed terminal send it, so it never ends the server.
//!
//! A separate thread handles the signal, because reading the files can block.

use std::io;
use std::sync::OnceLock;

use idem_transport::Tls;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// A global, like the signal. The thread starts before the options are read.
static CERTIFICATES: OnceLock<Tls> = OnceLock::new();

/// Makes SIGHUP reload `tls`. Only the first call has an effect.
pub(crate) fn register_certificates(tls: Tls) {
    CERTIFICATES.get_or_init(|| tls);
}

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
    match CERTIFICATES.get().map(Tls::reload) {
        None => tracing::info!("received SIGHUP; the server has nothing to reload and keeps running"),
        Some(Ok(())) => tracing::info!("received SIGHUP; reloaded the TLS certificates"),
        Some(Err(error)) => tracing::error!(
            "received SIGHUP; cannot reload the TLS certificates: {error}. The old ones stay in use"
        ),
    }
}
