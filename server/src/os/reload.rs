//! Reloads the certificates and the cluster secret when their files change, and at once on SIGHUP.
//!
//! Log rotation, `systemctl reload` and a closed terminal send that signal, so it never ends the server. A separate thread
//! does the work, because reading the files can block.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use idem_options::watch::{Contents, POLL_INTERVAL, Watch};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

type Load = Box<dyn Fn() -> io::Result<()> + Send>;

/// A global, like the signal. The thread starts before the options are read.
static FILES: Mutex<Vec<(Watch, Load)>> = Mutex::new(Vec::new());

/// The names of the watches that have failed. A scrape must not wait for the lock of [`FILES`].
static FAILED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());

/// Makes a change of the files and SIGHUP call `load`, which must change nothing if it fails.
pub(crate) fn register(watch: Watch, load: impl Fn() -> io::Result<()> + Send + 'static) {
    lock(&FILES).push((watch, Box::new(load)));
}

/// Polls the files and handles SIGHUP from now until the process exits.
///
/// # Errors
/// The operating system rejects the handler or the thread.
pub fn start() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut hangups = runtime.block_on(async { signal(SignalKind::hangup()) })?;
    let thread = std::thread::Builder::new().name("idem-reload".to_owned());
    thread.spawn(move || {
        loop {
            let hangup = runtime.block_on(async { timeout(POLL_INTERVAL, hangups.recv()).await });
            poll(hangup.is_ok());
        }
    })?;
    Ok(())
}

fn poll(is_hangup: bool) {
    if is_hangup {
        tracing::info!("received SIGHUP");
    }
    for (watch, load) in &mut *lock(&FILES) {
        let contents = Contents::read(watch.paths());
        let Some(checked) = watch.poll_or_force(contents, is_hangup) else {
            publish(watch);
            continue;
        };
        finish(
            watch,
            checked.and_then(|()| load().map_err(|error| error.to_string())),
        );
    }
}

/// Records and logs the outcome of a load.
pub(crate) fn finish(watch: &mut Watch, result: Result<(), String>) {
    let line = watch.finish(result);
    publish(watch);
    match line {
        Some(Ok(line)) => tracing::info!("{line}"),
        Some(Err(line)) => tracing::error!("{line}"),
        None => {}
    }
}

/// Makes [`has_failed`] follow this watch.
pub(crate) fn publish(watch: &Watch) {
    if watch.has_failed() {
        lock(&FAILED).insert(watch.name());
    } else {
        lock(&FAILED).remove(watch.name());
    }
}

/// Whether the server uses old settings in place of any replaced file.
pub(crate) fn has_failed() -> bool {
    !lock(&FAILED).is_empty()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
