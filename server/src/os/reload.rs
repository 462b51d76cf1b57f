//! SIGHUP. Log rotation, `systemctl reload` and a closed terminal send it, so it never ends the server.
//!
//! A separate thread handles the signal, because reading the files can block.

use std::io;
use std::sync::{Mutex, PoisonError};

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

type Reload = Box<dyn Fn() -> io::Result<()> + Send>;

/// A global, like the signal. The thread starts before the options are read.
static FILES: Mutex<Vec<(&str, Reload)>> = Mutex::new(Vec::new());

/// Makes SIGHUP call `reload`, which must change nothing if it fails. `name` is for the log.
pub(crate) fn register(name: &'static str, reload: impl Fn() -> io::Result<()> + Send + 'static) {
    FILES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push((name, Box::new(reload)));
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
    let files = FILES.lock().unwrap_or_else(PoisonError::into_inner);
    if files.is_empty() {
        tracing::info!("received SIGHUP; the server has nothing to reload and keeps running");
    }
    for (name, reload) in &*files {
        match reload() {
            Ok(()) => tracing::info!("received SIGHUP; reloaded {name}"),
            Err(error) => {
                tracing::error!("received SIGHUP; cannot reload {name}: {error}. Nothing was changed")
            }
        }
    }
}
