//! Starts, restarts and stops the server. An existing data directory does not change until every check has passed.
//!
//! ```text
//!   check dir ─▶ lock it ─▶ bind the port ─▶ (create and lock dir) ─▶ listen ─▶ verify ─▶ open ─▶ serve
//!       2           4             1                    1                 1        3, 2       1
//! ```
//!
//! Each number is the exit code when that step fails. Verification only reads. Opening is the first write to the log.
//! Both run on another thread, so that clients get `LOADING` meanwhile.
//!
//! `process.rs` repeats the steps from "verify" for a restart inside the process, and `load.rs` says what they write.

mod cases;
mod catch_up;
mod clock;
mod copy;
mod directory;
mod error;
mod first_log;
mod load;
mod peer;
mod process;
mod ready;
mod recopy;
mod recover;
mod settings;
mod shutdown;
mod sockets;
mod stored_role;
mod users;
mod voter;

use std::net::SocketAddr;

use idem_wal::lock::DirLock;

pub use self::error::StartError;
use self::load::Loader;
use self::process::Process;
pub use self::settings::Settings;
use self::sockets::Sockets;
use crate::acl::{Acl, hex};
use crate::clients::clients_allowed;
use crate::config::{Configuration, Options};
use crate::core::{Phase, State};
use crate::metrics::MetricsPort;
use crate::os::entropy::random;
use crate::os::exit::Exit;
use crate::os::liveness::Liveness;
use crate::os::signals::Signals;
use crate::os::systemd;
use crate::stats::Identity;

/// Runs the server until a signal or SHUTDOWN, inside a local runtime. Prints the ready line when the log is first open.
///
/// # Errors
/// Returns the error of the first start step that fails.
pub async fn run(mut options: Options, settings: Settings) -> Result<Exit, StartError> {
    let acl = Acl::at_start(&options).map_err(StartError::usage)?;
    options.maxclients = clients_allowed(&options);
    let tls = sockets::load_tls(&options)?;
    let liveness = Liveness::default();
    let open_metrics = |port| {
        let address = SocketAddr::new(options.bind, port);
        MetricsPort::open(address, &options, tls.clone(), liveness.clone()).map_err(|error| {
            StartError::failure(format!(
                "cannot listen on {address}: {error}; check --metrics-port"
            ))
        })
    };
    let (lock, (bound, metrics)) = lock_and_bind(&options, || {
        Ok((
            Sockets::bind(&options)?,
            options.metrics_port.map(open_metrics).transpose()?,
        ))
    })?;
    let signals = Signals::register().map_err(StartError::signals)?;
    systemd::feed_watchdog(liveness.clone())
        .map_err(|error| StartError::failure(format!("cannot start the watchdog thread: {error}")))?;

    let addresses = bound.addresses();
    let identity = Identity {
        run_id: hex(&random::<20>()),
        tcp_port: addresses.for_links(&options).port(),
        ..Identity::default()
    };
    let listeners = bound.listen(tls.as_ref())?;
    let config = Configuration::new(options, settings.config_file.clone())
        .with_tls(tls)
        .with_port(identity.tcp_port);
    if let Err(reason) = config.pair_address()
        && config.options().is_meant_for_pair()
    {
        tracing::warn!("clients cannot ask this server for the primary: {reason}");
    }
    let mut state = State::new(Phase::Loading, config, acl, identity);
    state.levels = settings.levels.clone();
    let loader = Loader::new(lock, &state, settings.clone());
    let process = Process {
        sabotage: settings.sabotage,
        addresses,
        listeners: listeners.into(),
        metrics,
        on_ready: settings.on_ready,
    };
    process.serve(state, loader, signals, liveness).await
}

/// Locks the data directory and binds the port.
fn lock_and_bind<T>(
    options: &Options,
    bind: impl FnOnce() -> Result<T, StartError>,
) -> Result<(DirLock, T), StartError> {
    let existing = directory::lock_existing(&options.dir)?;
    if existing.is_none() && options.cluster_nodes.is_empty() {
        voter::reject_cluster_options(options)?;
        if !first_log::may_be_empty(options) {
            return Err(first_log::refuse_empty(options));
        }
    }
    let bound = bind()?;
    if let Some(lock) = existing {
        return Ok((lock, bound));
    }
    // Binding comes first so that a port in use leaves no empty directory behind.
    directory::create(&options.dir)?;
    Ok((directory::lock(&options.dir)?, bound))
}
