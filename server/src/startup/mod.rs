//! Starts the server. An existing data directory does not change until every check has passed.
//!
//! ```text
//!   check dir ─▶ lock it ─▶ bind the port ─▶ (create and lock dir) ─▶ verify ─▶ open ─▶ spawn threads ─▶ listen
//!       2           4             1                    1               3, 2       1
//! ```
//!
//! Each number is the exit code when that step fails. Verification only reads. Opening is the first write to the log.

mod directory;
mod error;
mod recover;

pub use error::StartError;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_engine::NodeConfig;
use idem_protocol::Epoch;
use idem_protocol::lsn::Lsn;
use idem_protocol::time::UnixMs;
use idem_wal::housekeeping::{Housekeeping, HousekeepingParams};
use idem_wal::lock::DirLock;
use idem_wal::recovery::{self, OpenParams, Opened, Verdict};
use idem_wal::thread::WalThread;
use tokio::sync::mpsc::unbounded_channel;

use crate::clock::{AHEAD_MS_MAX, Clock, boot_time, wall_time};
use crate::config::{Configuration, Options};
use crate::core::commit::Commit;
use crate::core::events::Event;
use crate::core::{Core, CoreLoop, Parts, Shard, limit_memory};
use crate::descriptors::clients_allowed;
use crate::exit::{Exit, end_at_once};
use crate::listener::{self, Bound};
use crate::logging::Levels;
use crate::shutdown::Signals;
use crate::snapshotter::Snapshots;
use crate::stats::{Identity, Stats, run_id};

/// The bugs that a test build injects. The default injects no bug.
#[cfg(feature = "sabotage")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Sabotage {
    /// The bug in the engine.
    pub node: idem_engine::Sabotage,
    /// Directory syncs do nothing.
    pub no_directory_sync: bool,
}

/// Start parameters that are not options.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The configuration file, which CONFIG REWRITE writes.
    pub config_file: Option<PathBuf>,
    /// The handle that CONFIG SET log-level uses.
    pub levels: Levels,
    /// The injected bugs of a test build.
    #[cfg(feature = "sabotage")]
    pub sabotage: Sabotage,
}

/// A recovered shard that does not accept connections yet.
pub struct Started {
    /// The shard's loop.
    pub core_loop: CoreLoop,
    /// The bound socket.
    pub bound: Bound,
    /// The contents of the ready line.
    pub ready: Ready,
    /// The directory lock, held until the process exits.
    pub lock: DirLock,
}

/// The line that the server prints on stdout when it accepts connections.
#[derive(Clone, Debug)]
pub struct Ready {
    /// The listening address.
    pub address: SocketAddr,
    /// The epoch that this start opened.
    pub epoch: Epoch,
    /// The end of the log, after the EpochStart record.
    pub lsn: Lsn,
    /// Records recovered.
    pub records: u64,
    /// The duration of the start.
    pub took: Duration,
    /// The data directory.
    pub dir: String,
}

impl std::fmt::Display for Ready {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Ready {
            address,
            epoch,
            lsn,
            records,
            took,
            dir,
        } = self;
        // The directory comes last because it may contain spaces.
        write!(
            out,
            "ready addr={address} role=primary epoch={} lsn={lsn} records={records} seconds={:.2} dir={dir}",
            epoch.number,
            took.as_secs_f64(),
        )
    }
}

/// Runs every start step except listening. Must run inside the shard's runtime.
///
/// # Errors
/// Returns the error of the first step that fails.
pub fn start(options: &Options, settings: &Settings) -> Result<Started, StartError> {
    let began = Instant::now();
    let options = &Options {
        maxclients: clients_allowed(options.maxclients),
        ..options.clone()
    };
    let (lock, bound, existed) = lock_and_bind(options)?;
    let address = bound
        .address()
        .map_err(|error| StartError::failure(format!("cannot read the listening address: {error}")))?;
    #[cfg_attr(not(feature = "sabotage"), allow(unused_mut))]
    let mut storage = lock
        .storage()
        .map_err(|error| directory::cannot("open", &options.dir, &error))?;
    #[cfg(feature = "sabotage")]
    if settings.sabotage.no_directory_sync {
        storage.set_sabotage_no_directory_sync();
    }
    let (mut node, report) = recover::recover(&storage, options, node_config(options, settings)?)?;
    if existed && report.verdict == Verdict::New {
        directory::warn_empty_log(&options.dir);
    }
    let records = report.records;
    let newest_snapshot = report.snapshot.as_ref().map(|snapshot| snapshot.start);
    let clock = start_clock(report.log_time);
    let Opened {
        writer,
        mut batch,
        control,
        epoch,
        end_lsn,
        log_time,
        notes,
    } = recovery::open(&storage, report, open_params(clock.now(), options)).map_err(|error| {
        StartError::failure(format!(
            "cannot open the log in {}: {error}",
            options.dir.display()
        ))
    })?;
    for note in notes {
        tracing::info!("{note}");
    }
    batch.set_segment_bytes(options.wal_segment_bytes);
    node.open(end_lsn, log_time, epoch);
    limit_memory(&mut node, options);
    node.limit_transactions(options.client_query_buffer_limit);

    let (sender, receiver) = unbounded_channel();
    let events = sender.clone();
    // A send fails only after the shard has stopped.
    let wal_event = move |event| drop(events.send(Event::Wal(event)));
    let wal = WalThread::spawn(writer, options.appendfsync.into(), wal_event, |reason| {
        end_at_once(&reason)
    })
    .map_err(|error| StartError::failure(format!("cannot start the wal thread: {error}")))?;
    let events = sender.clone();
    let params = HousekeepingParams {
        keep_bytes: options.wal_keep_bytes,
        first_spare: batch.next_spare_number(),
    };
    let task_event = move |event| drop(events.send(Event::Task(event)));
    let housekeeping = Housekeeping::spawn(storage.clone(), control.clone(), params, task_event, |reason| {
        end_at_once(&reason)
    })
    .map_err(|error| StartError::failure(format!("cannot start the housekeeping thread: {error}")))?;
    let mut random = [0; 20];
    fill_random(&mut random)?;
    let stats = Stats::new(Identity {
        run_id: run_id(&random),
        tcp_port: address.port(),
        cluster: control.read().cluster,
    });
    let core = Core::new(Parts {
        node,
        batch,
        clock,
        commit: Commit::new(wal, options.appendfsync),
        housekeeping,
        control,
        storage,
        stats,
        snapshots: Snapshots::new(options.snapshot_wal_bytes, newest_snapshot),
        events: sender,
        config: Configuration::new(options.clone(), settings.config_file.clone()),
        levels: settings.levels.clone(),
    });
    let signals = Signals::register()
        .map_err(|error| StartError::failure(format!("cannot register signal handlers: {error}")))?;
    let ready = Ready {
        address,
        epoch,
        lsn: end_lsn,
        records,
        took: began.elapsed(),
        dir: options.dir.display().to_string(),
    };
    let shard = Shard::new(core);
    Ok(Started {
        core_loop: CoreLoop::new(shard, receiver, signals),
        bound,
        ready,
        lock,
    })
}

/// Serves clients until SIGTERM or SIGINT, then shuts down. Calls `on_ready` when clients can connect.
pub async fn serve(started: Started, on_ready: impl FnOnce(&Ready)) -> Exit {
    let Started {
        mut core_loop,
        bound,
        ready,
        lock,
    } = started;
    let listener = match bound.listen() {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!("cannot listen on {}: {error}", ready.address);
            return Exit::Failure;
        }
    };
    tokio::task::spawn_local(Rc::clone(&core_loop.shard).wake_subscribers());
    tokio::task::spawn_local(listener::accept(Rc::clone(&core_loop.shard), listener));
    on_ready(&ready);
    while !core_loop.turn().await {}
    let exit = crate::shutdown::stop(&mut core_loop).await;
    // Other threads may still write to the directory, so the lock must last until the process exits. Freeing millions
    // of entries would only delay the exit.
    std::mem::forget((lock, core_loop));
    exit
}

/// Locks the data directory and binds the port. The flag is true if the directory already existed.
fn lock_and_bind(options: &Options) -> Result<(DirLock, Bound, bool), StartError> {
    let existing = directory::lock_existing(&options.dir)?;
    let address = SocketAddr::new(options.bind, options.port);
    let bound = listener::bind(address).map_err(|error| {
        let hint = match error.kind() {
            std::io::ErrorKind::AddrInUse => "; choose another with --port, or any free port with --port 0",
            _ => "",
        };
        StartError::failure(format!("cannot listen on {address}: {error}{hint}"))
    })?;
    if let Some(lock) = existing {
        return Ok((lock, bound, true));
    }
    // Binding comes first so that a port in use leaves no empty directory behind.
    directory::create(&options.dir)?;
    Ok((directory::lock(&options.dir)?, bound, false))
}

#[cfg_attr(not(feature = "sabotage"), allow(unused_variables))]
fn node_config(options: &Options, settings: &Settings) -> Result<NodeConfig, StartError> {
    let mut seed = [[0; 8]; 4];
    fill_random(seed.as_flattened_mut())?;
    Ok(NodeConfig {
        databases: options.databases,
        hash_seed: seed.map(u64::from_le_bytes),
        policy: options.appendfsync.into(),
        bulk_bytes_max: options.proto_max_bulk_len,
        #[cfg(feature = "sabotage")]
        sabotage: settings.sabotage.node,
    })
}

fn start_clock(log_time: UnixMs) -> Clock {
    let (wall, boot) = (wall_time(), boot_time());
    let clock = Clock::start(wall, log_time, boot);
    if log_time.get() > wall.get().saturating_add(AHEAD_MS_MAX) {
        tracing::error!(
            "the log's time ({log_time}) is {} ms ahead of the wall clock ({wall}); check the system clock. \
             The server continues from the log's time and computes deadlines from it.",
            clock.ahead_ms()
        );
    }
    clock
}

fn open_params(now: UnixMs, options: &Options) -> OpenParams {
    let entropy = || {
        let mut bytes = [0; 16];
        match getrandom::fill(&mut bytes) {
            Ok(()) => bytes,
            // There is no safe fallback: with a repeated id or salt, recovery could accept a stale file.
            Err(error) => end_at_once(&format!("cannot get random bytes: {error}")),
        }
    };
    OpenParams {
        now,
        segment_bytes: options.wal_segment_bytes,
        entropy: Box::new(entropy),
    }
}

fn fill_random(bytes: &mut [u8]) -> Result<(), StartError> {
    getrandom::fill(bytes).map_err(|error| StartError::failure(format!("cannot get random bytes: {error}")))
}
