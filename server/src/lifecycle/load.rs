//! Builds a running shard from a locked directory. This can happen several times in one process.

use std::net::SocketAddr;
use std::time::Instant;

use idem_engine::{Node, NodeConfig};
use idem_protocol::{Lsn, UnixMs};
use idem_wal::housekeeping::{Housekeeping, HousekeepingParams};
use idem_wal::lock::DirLock;
use idem_wal::recovery::{self, LogReport, Opened, Verdict};
use idem_wal::storage::{DiskStorage, Storage};
use idem_wal::thread::WalThread;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::cluster::{self, ClusterNode, Start};
use super::error::StartError;
use super::ready::Ready;
use super::settings::Settings;
use super::sockets::Addresses;
use super::{copy, directory, recover};
use crate::acl::Acl;
use crate::os::clock::{AHEAD_MS_MAX, Clock, boot_time, wall_time};
use crate::config::{Configuration, Options};
use crate::core::commit::Commit;
use crate::core::events::Event;
use crate::core::{Core, CoreLoop, Parts, Shard, limit_memory};
use crate::os::entropy::{open_params, random};
use crate::os::exit::end_at_once;
use crate::os::liveness::Liveness;
use crate::metrics::{MetricsPort, Phase};
use crate::replication::Replication;
use crate::shutdown::Signals;
use crate::snapshot::Snapshots;
use crate::stats::{Identity, Stats};

/// The state that outlives a restart inside the process.
pub(super) struct Process {
    pub(super) settings: Settings,
    pub(super) lock: DirLock,
    /// The data directory existed before this process.
    pub(super) existed: bool,
    /// The address that other nodes connect to.
    pub(super) address: SocketAddr,
    pub(super) addresses: Addresses,
    pub(super) run_id: String,
    /// The users that the next shard starts with.
    pub(super) acl: Acl,
    pub(super) liveness: Liveness,
    pub(super) metrics: Option<MetricsPort>,
    /// Present on a cluster node, from the first start on.
    pub(super) cluster: Option<ClusterNode>,
}

impl Process {
    /// Recovers the log, opens it and starts the background threads.
    pub(super) fn start_shard(
        &mut self,
        config: Configuration,
        signals: Signals,
    ) -> Result<(CoreLoop, Ready), StartError> {
        let (began, options) = (Instant::now(), &*config.options().clone());
        let dir = options.dir.display();
        let (storage, mut node, report) = self.recover(&config)?;
        let (records, clock) = (report.records, start_clock(&report));
        let snapshots = Snapshots::new(
            options.snapshot_wal_bytes,
            report.snapshot.as_ref().map(|snapshot| snapshot.start),
        );
        let opened = recovery::open(&storage, report, open_params(clock.now(), options))
            .map_err(|error| StartError::failure(format!("cannot open the log in {dir}: {error}")))?;
        for note in &opened.notes {
            tracing::info!("{note}");
        }
        let replication = Replication::load(&opened.control).map_err(|error| {
            StartError::usage(format!("cannot use the role that is stored in {dir}: {error}"))
        })?;
        if replication.upstream.is_some() && !options.has_tcp_port() {
            return Err(StartError::usage(format!(
                "the replica in {dir} needs port or tls-port"
            )));
        }
        node.open(opened.end_lsn, opened.log_time, opened.epoch);
        limit_memory(&mut node, options);
        node.limit_transactions(options.client_query_buffer_limit);

        let (events, receiver) = unbounded_channel();
        let housekeeping = spawn_housekeeping(&storage, &opened, options, events.clone())?;
        let sender = events.clone();
        // A send fails only after the shard has stopped.
        let report = move |event| drop(sender.send(Event::Wal(event)));
        let wal = WalThread::spawn(opened.writer, options.appendfsync.into(), report, |reason| {
            end_at_once(&reason)
        })
        .map_err(|error| StartError::failure(format!("cannot start the wal thread: {error}")))?;
        let identity = Identity {
            run_id: self.run_id.clone(),
            tcp_port: self.address.port(),
            cluster: opened.control.read().cluster,
        };
        let mut core = Core::new(Parts {
            node,
            batch: opened.batch,
            clock,
            commit: Commit::new(wal, options.appendfsync.into()),
            housekeeping,
            storage,
            stats: Stats::new(identity),
            snapshots,
            events,
            acl: self.acl.clone(),
            config,
            levels: self.settings.levels.clone(),
        });
        check_free_space(&mut core);
        let role = match &self.cluster {
            Some(node) => node.join(&mut core, replication, &opened.control.read(), &self.settings),
            None => self.take_role(&mut core, replication),
        };
        let ready = Ready {
            address: self.addresses.first(),
            tls: self.addresses.tls,
            unixsocket: options.unixsocket.clone(),
            role,
            epoch: opened.epoch,
            lsn: opened.end_lsn,
            records,
            took: began.elapsed(),
            metrics: self.metrics.as_ref().map(|port| port.address),
            dir: dir.to_string(),
        };
        let core_loop = CoreLoop::new(Shard::new(core), receiver, signals, self.liveness.clone());
        if let Some(port) = &self.metrics {
            port.attach(&core_loop.shard);
        }
        Ok((core_loop, ready))
    }

    /// Makes `/readyz` fail until the next shard runs.
    pub(super) fn report(&self, phase: Phase) {
        if let Some(port) = &self.metrics {
            port.detach(phase);
        }
    }

    /// Notes the truncation that a cluster node has asked for. The log is closed.
    pub(super) fn prepare_restart(
        &mut self,
        truncate_at: Option<Lsn>,
        options: &Options,
    ) -> Result<(), StartError> {
        let storage = self.storage(options)?;
        let Some(node) = &mut self.cluster else {
            return Ok(());
        };
        node.can_truncate = true;
        if let Some(lsn) = truncate_at
            && !copy::begin_rewind(&storage, &options.dir, lsn)?
        {
            tracing::warn!("no snapshot or log start lies below lsn {lsn}; this node needs a new copy");
            node.can_truncate = false;
        }
        Ok(())
    }

    /// Each log needs its own storage, which caches the descriptors of `wal` and `snap` on first use.
    fn storage(&self, options: &Options) -> Result<DiskStorage, StartError> {
        #[cfg_attr(not(feature = "sabotage"), allow(unused_mut))]
        let mut storage = self
            .lock
            .storage()
            .map_err(|error| directory::cannot("open", &options.dir, &error))?;
        #[cfg(feature = "sabotage")]
        if self.settings.sabotage.no_directory_sync {
            storage.set_sabotage_no_directory_sync();
        }
        Ok(storage)
    }

    /// Replays the log. A new replica first copies its primary, and a new cluster node first creates an empty log.
    fn recover(&mut self, config: &Configuration) -> Result<(DiskStorage, Node, LogReport), StartError> {
        let options = config.options();
        let storage = self.storage(options)?;
        let path = storage.current_path();
        copy::install_committed(&path)?;
        copy::finish_rewind(&storage, &path)?;
        let (node, report) = recover::recover(&storage, options, self.node_config(options))?;
        if self.cluster.is_none() {
            match cluster::start(&storage, &report, options, config)? {
                Start::NoCluster => {}
                Start::Started(node) => self.cluster = Some(node),
                Start::StartedEmpty(started) => {
                    self.cluster = Some(started);
                    drop(node);
                    return self.recover(config);
                }
            }
        }
        if report.verdict == Verdict::New {
            if let Some(primary) = &options.replicaof {
                self.report(Phase::Copying);
                copy::make_first(&path, primary, config, self.address.port())?;
                self.report(Phase::Loading);
                return self.recover(config);
            } else if self.existed {
                directory::warn_empty_log(&options.dir);
            }
        }
        copy::discard_incomplete(&path);
        Ok((storage, node, report))
    }

    fn node_config(&self, options: &Options) -> NodeConfig {
        NodeConfig {
            databases: options.databases,
            hash_seed: std::array::from_fn(|_| u64::from_le_bytes(random())),
            policy: options.appendfsync.into(),
            bulk_bytes_max: options.proto_max_bulk_len,
            #[cfg(feature = "sabotage")]
            sabotage: self.settings.sabotage.node,
        }
    }

    /// Returns the role for the ready line.
    fn take_role(&self, core: &mut Core, replication: Replication) -> &'static str {
        let stored = replication.upstream.as_ref().map(|upstream| &upstream.address);
        if let Some(option) = core
            .config
            .options()
            .replicaof
            .as_ref()
            .filter(|option| Some(*option) != stored && replication.nodes_with(option).is_empty())
        {
            let role = stored.map_or("primary".to_owned(), |address| format!("replica of {address}"));
            tracing::warn!(
                "replicaof is {option}, but the stored role wins: {role}. The REPLICAOF command changes the role"
            );
        }
        core.state.replication = replication;
        #[cfg(feature = "sabotage")]
        {
            core.state.replication.ignores_epochs = self.settings.sabotage.follower_ignores_epoch;
        }
        if core.state.replication.upstream.is_some() {
            core.node.demote();
            core.update_sync_policy();
            core.replication_work(Instant::now());
            return "replica";
        }
        "primary"
    }
}

/// The newest segment may be a former completion spare. A BEGIN must not enter it before the first allocation has failed.
fn check_free_space(core: &mut Core) {
    if let Some(bytes) = core.log.batch.wants_completion_spare() {
        core.log.space.is_low = core.storage.available_bytes().is_ok_and(|left| left < bytes);
    }
}

fn spawn_housekeeping(
    storage: &DiskStorage,
    opened: &Opened<DiskStorage>,
    options: &Options,
    events: UnboundedSender<Event>,
) -> Result<Housekeeping, StartError> {
    let params = HousekeepingParams {
        keep_bytes: options.wal_keep_bytes,
        first_spare: opened.batch.next_spare_number(),
    };
    let report = move |event| drop(events.send(Event::Task(event)));
    Housekeeping::spawn(
        storage.clone(),
        opened.control.clone(),
        params,
        report,
        |reason| end_at_once(&reason),
    )
    .map_err(|error| StartError::failure(format!("cannot start the housekeeping thread: {error}")))
}

fn start_clock(report: &LogReport) -> Clock {
    let (wall, boot, log_time) = (wall_time(), boot_time(), report.log_time);
    let offset_ms = report
        .control
        .as_ref()
        .map_or(0, |control| control.clock_offset_ms);
    let corrected = UnixMs::new(wall.get().saturating_add_signed(offset_ms).min(UnixMs::MAX.get()));
    let mut clock = Clock::start(corrected, log_time, boot);
    // The stored offset is not a step of the wall clock.
    clock.observe_wall(wall, boot);
    if log_time.get() > corrected.get().saturating_add(AHEAD_MS_MAX) {
        tracing::error!(
            "the log's time ({log_time}) is {} ms ahead of the wall clock ({wall}); check the system clock. \
             The server continues from the log's time and computes deadlines from it.",
            clock.ahead_ms()
        );
    }
    clock
}
