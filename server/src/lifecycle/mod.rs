//! Starts the server. An existing data directory does not change until every check has passed.
//!
//! ```text
//!   check dir ─▶ lock it ─▶ bind the port ─▶ (create and lock dir) ─▶ verify ─▶ open ─▶ spawn threads ─▶ listen
//!       2           4             1                    1               3, 2       1
//! ```
//!
//! Each number is the exit code when that step fails. Verification only reads. Opening is the first write to the log.
//!
//! A replica that has made a new copy shuts down and repeats the steps from "verify". It keeps the lock, the port and the
//! options. A cluster node does the same to truncate a diverged tail, and also keeps its Raft thread.

mod cluster;
mod copy;
mod directory;
mod error;
mod ready;
mod recover;
mod settings;
mod shard;
mod sockets;

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use idem_wal::lock::DirLock;

pub use self::error::StartError;
pub use self::ready::Ready;
#[cfg(feature = "sabotage")]
pub use self::settings::Sabotage;
pub use self::settings::Settings;
use self::shard::Process;
use self::sockets::Sockets;
use crate::acl::Acl;
use crate::config::{Configuration, Options};
use crate::core::CoreLoop;
use crate::clients::descriptors::clients_allowed;
use crate::os::entropy::random;
use crate::os::exit::Exit;
use super::listener;
use crate::os::liveness::Liveness;
use crate::metrics::{MetricsPort, Phase};
use crate::replication::Replication;
use crate::shutdown::{self, Signals};
use crate::stats::run_id;
use crate::os::systemd;

/// Runs the server until a signal or SHUTDOWN, inside the shard's runtime. Calls `on_ready` when clients can first connect.
///
/// # Errors
/// Returns the error of the first start step that fails.
pub async fn run(
    mut options: Options,
    mut settings: Settings,
    on_ready: impl FnOnce(&Ready),
) -> Result<Exit, StartError> {
    let acl = Acl::at_start(&options).map_err(StartError::usage)?;
    options.maxclients = clients_allowed(&options);
    settings.tls = sockets::load_tls(&options)?;
    let liveness = Liveness::default();
    let (lock, (bound, metrics), existed) = lock_and_bind(&options, || {
        let bound = Sockets::bind(&options)?;
        Ok((bound, open_metrics(&options, &settings, &liveness)?))
    })?;
    let addresses = bound.addresses();
    let address = addresses.for_links(&options);
    let signals = Signals::register().map_err(StartError::signals)?;
    let config = Configuration::new(options, settings.config_file.clone()).with_tls(settings.tls.clone());
    let process = Process {
        settings,
        lock,
        existed,
        address,
        addresses,
        run_id: run_id(&random()),
        liveness,
        metrics,
        acl,
        cluster: None,
    };
    systemd::feed_watchdog(process.liveness.clone())
        .map_err(|error| StartError::failure(format!("cannot start the watchdog thread: {error}")))?;
    serve(process, config, signals, bound, on_ready).await
}

/// Runs the shard, and starts it again after each restart inside the process.
async fn serve(
    mut process: Process,
    config: Configuration,
    signals: Signals,
    bound: Sockets,
    on_ready: impl FnOnce(&Ready),
) -> Result<Exit, StartError> {
    systemd::loading();
    let (mut core_loop, mut ready) = process.start_shard(config, signals)?;
    let mut listener = bound.listen(process.settings.tls.as_ref())?;
    on_ready(&ready);
    loop {
        let shard = Rc::clone(&core_loop.shard);
        let subscribers = tokio::task::spawn_local(Rc::clone(&shard).wake_subscribers());
        let acceptor = tokio::task::spawn_local(listener::accept(Rc::clone(&shard), listener));
        tracing::info!("{ready}");
        systemd::ready(ready.address);

        while !core_loop.turn().await && !must_stop(&shard.core.borrow().state.replication) {}
        process.report(if core_loop.signalled {
            Phase::Stopping
        } else {
            Phase::Restarting
        });
        let exit = shutdown::stop(&mut core_loop).await;
        let (refusal, truncate_at) = match &shard.core.borrow().state.replication.cluster {
            Some(cluster) => (cluster.refusal.clone(), cluster.truncate_at),
            None => (None, None),
        };
        if core_loop.signalled || exit != Exit::Clean || refusal.is_some() {
            // Other threads may still write to the directory, so the lock must last until the process exits. Freeing
            // millions of entries would only delay the exit.
            std::mem::forget((process, core_loop));
            return refusal.map_or(Ok(exit), |reason| Err(StartError::usage(reason)));
        }
        process.liveness.suspend();
        systemd::loading();
        // Both tasks hold the old keyspace, which must be freed before the new one is loaded.
        subscribers.abort();
        let (_, kept) = tokio::join!(subscribers, acceptor);
        listener = kept.ok().flatten().expect("a restart keeps the listener");
        process.acl = shard.core.borrow().state.acl.clone();
        drop(shard);
        let (config, signals) = retire(core_loop).await;
        process.prepare_restart(truncate_at, config.options())?;
        (core_loop, ready) = process.start_shard(config, signals)?;
    }
}

fn open_metrics(
    options: &Options,
    settings: &Settings,
    liveness: &Liveness,
) -> Result<Option<MetricsPort>, StartError> {
    let open = |port| {
        let address = SocketAddr::new(options.bind, port);
        MetricsPort::open(address, options, settings.tls.clone(), liveness.clone()).map_err(|error| {
            StartError::failure(format!(
                "cannot listen on {address}: {error}; check --metrics-port"
            ))
        })
    };
    options.metrics_port.map(open).transpose()
}

fn must_stop(replication: &Replication) -> bool {
    replication.restarting
        || replication
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.refusal.is_some())
}

/// Waits for the housekeeping thread, which could otherwise write the old state into the new control file.
async fn retire(core_loop: CoreLoop) -> (Configuration, Signals) {
    let core = &core_loop.shard.core;
    core.borrow().housekeeping.set_urgent(true);
    while !core.borrow().housekeeping.is_finished() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let config = core.borrow().config.clone();
    (config, core_loop.signals)
}

/// Locks the data directory and binds the port. The flag is true if the directory already existed.
fn lock_and_bind<T>(
    options: &Options,
    bind: impl FnOnce() -> Result<T, StartError>,
) -> Result<(DirLock, T, bool), StartError> {
    let existing = directory::lock_existing(&options.dir)?;
    if existing.is_none() && options.cluster_nodes.is_empty() {
        cluster::reject_cluster_options(options)?;
    }
    let bound = bind()?;
    if let Some(lock) = existing {
        return Ok((lock, bound, true));
    }
    // Binding comes first so that a port in use leaves no empty directory behind.
    directory::create(&options.dir)?;
    Ok((directory::lock(&options.dir)?, bound, false))
}
