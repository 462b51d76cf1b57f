//! The blocking steps that turn a locked directory into an open log. They run on their own thread, once per run.
//!
//! An operator needs a refused directory as it was, so a start must judge the whole log before it writes to it. But replay
//! also writes: it rebuilds result files, so that the results need not fit into memory. The load therefore has three steps:
//!
//! 1. [`Loader::recover`] reads all records for the verdict. It applies them only until a result file needs a write. It then
//!    checks the files, the options and the clock, and only afterwards creates a Raft file or a new cluster node's log.
//! 2. [`Loader::open`] truncates a torn tail, and on a primary begins a new epoch.
//! 3. [`Loader::catch_up`] reads the rest of the log again, applies it, and writes its result files.
//!
//! The cost is that most of a long log is read twice. Two changes to it precede the verdict, because an earlier run has already
//! decided them, and the directory is not complete without them: installing a committed copy, and finishing a truncation.
//!
//! A data node of a cluster does not refuse a damaged log, because its primary has another. Step 1 then asks for a copy, as
//! it does for a new replica, and runs again after [`Loader::make_copy`]. `cases.rs` has the table of these decisions.

use idem_results::{Params, Results};
use idem_store::Inventory;
use idem_store::disk::Checked;
use std::fmt::Display;
use std::ops::Range;
use std::thread::JoinHandle;

use idem_cluster::role::ClusterSettings;
use idem_engine::{Node, NodeConfig};
use idem_protocol::Lsn;
use idem_protocol::control::{Control, Role};
use idem_replica::Address;
use idem_transport::{Dialer, NodeAddress, Tls};
use idem_wal::control::{CONTROL_NAME, read_copies};
use idem_wal::lock::DirLock;
use idem_wal::recovery::{self, LogReport, Opened, Verdict};
use idem_wal::storage::{Dir, DiskStorage, Storage};

use super::cases::{DirectoryFacts, Fault, Judgement, StartAction, StartFacts};
use super::catch_up;
use super::error::StartError;
use super::peer::{self, Links};
use super::recopy::{self, DamagedLog};
use super::recover::Rebuild;
use super::settings::Settings;
use super::voter::{self, Start, Voter};
use super::{clock, copy, directory, first_log, recover, stored_role};
use crate::config::Options;
use crate::core::{Backend, Core, State};
use crate::os::clock::Clock;
use crate::os::entropy::{open_params, random};
use crate::replication::PeerPort;
use crate::results::Index;

/// The owner of the data directory. It moves to the loading thread for each step.
pub(super) struct Loader {
    /// Other threads may write to the directory until the process exits, so nothing releases the lock earlier.
    lock: &'static DirLock,
    options: Options,
    settings: Settings,
    tls: Option<Tls>,
    dialer: Dialer,
    /// The port that other nodes connect to.
    port: u16,
    /// Present on a cluster node, from the first load on.
    voter: Option<Voter>,
    /// Present on a shard of one node, from the first load on.
    single_shard: Option<(PeerPort, NodeAddress)>,
    previous: Option<PreviousRun>,
    /// The filters of a run that ends for a truncation. A month of results has gigabytes of them.
    reused_index: Option<Index>,
}

/// The remains of a run that has closed its log for a restart.
struct PreviousRun {
    node: Node,
    backend: Option<Backend>,
    threads: Vec<JoinHandle<()>>,
    truncate_at: Option<Lsn>,
}

/// The result of [`Loader::recover`].
pub(super) enum Recovery {
    Done(Box<Recovered>),
    /// The directory must first get a copy.
    NeedsCopy(Source),
    /// A cluster node has got an empty log, so the caller must repeat the step.
    Again,
}

pub(super) enum Source {
    /// The directory has no log, and copies this primary.
    Primary(Address),
    /// A cluster node replaces its log with that of its primary.
    Cluster(Box<DamagedLog>),
}

pub(super) struct Recovered {
    storage: DiskStorage,
    rebuild: Rebuild,
    report: LogReport,
    files: Checked<DiskStorage>,
    clock: Clock,
}

/// An open log and its data.
pub(super) struct OpenLog {
    pub(super) storage: DiskStorage,
    pub(super) node: Node,
    pub(super) opened: Opened<DiskStorage>,
    pub(super) clock: Clock,
    pub(super) records: u64,
}

/// A node that can serve.
pub(super) type Loaded = (OpenLog, (Results<DiskStorage>, Inventory));

/// An open log whose result files are not open yet, with the records that are not applied yet.
pub(super) struct Behind {
    log: OpenLog,
    files: Checked<DiskStorage>,
    rest: Range<Lsn>,
}

impl Behind {
    /// Whether [`Loader::catch_up`] can take long.
    pub(super) fn has_work(&self) -> bool {
        !self.rest.is_empty() || self.log.node.catalog().listed().len() > 0
    }
}

impl Loader {
    pub(super) fn new(lock: DirLock, state: &State, settings: Settings) -> Loader {
        Loader {
            lock: Box::leak(Box::new(lock)),
            options: Options::clone(state.config.options()),
            settings,
            tls: state.config.tls().cloned(),
            dialer: state.config.dialer().clone(),
            port: state.stats.identity().tcp_port,
            voter: None,
            single_shard: None,
            previous: None,
            reused_index: None,
        }
    }

    /// The control file, if it is readable. Recovery reports any damage.
    pub(super) fn stored_control(&self) -> Option<Control> {
        let file = self.lock.storage().ok()?.open(Dir::Root, CONTROL_NAME).ok()?;
        Control::from_copies(read_copies(&file).into_iter().flatten()).ok()
    }

    /// The peer port and the announced address of a cluster node or a shard.
    pub(super) fn peer_port(&self) -> Option<(PeerPort, NodeAddress)> {
        let of_voter = self
            .voter
            .as_ref()
            .map(|voter| (voter.peers.clone(), voter.address.clone()));
        of_voter.or_else(|| self.single_shard.clone())
    }

    pub(super) fn cluster_settings(&self) -> Option<ClusterSettings> {
        let voter = self.voter.as_ref()?;
        Some(ClusterSettings {
            broken_rule: self.settings.sabotage.broken_rule(),
            ..voter.settings.clone()
        })
    }

    /// Takes the remains of a run. The next [`Loader::recover`] frees them, which can take seconds.
    pub(super) fn prepare_restart(
        &mut self,
        core: Core,
        threads: Vec<JoinHandle<()>>,
        truncate_at: Option<Lsn>,
    ) {
        self.options = Options::clone(core.state.config.options());
        self.reused_index = core.state.index.clone().filter(|_| truncate_at.is_some());
        let (node, backend) = core.retire();
        self.previous = Some(PreviousRun {
            node,
            backend,
            threads,
            truncate_at,
        });
    }

    /// Waits for the threads of the previous run, frees its data, and notes the truncation that it has asked for.
    fn finish_restart(&mut self, previous: PreviousRun) -> Result<(), StartError> {
        if let Some(backend) = previous.backend {
            backend.join();
        }
        for thread in previous.threads {
            // The panic hook has already ended the process after any panic.
            let _ = thread.join();
        }
        drop(previous.node);
        let storage = self.storage()?;
        if let Some(voter) = &mut self.voter {
            voter.settings.can_truncate = true;
            if let Some(lsn) = previous.truncate_at
                && !copy::begin_rewind(&storage, &self.options.dir, lsn)?
            {
                tracing::warn!("no snapshot or log start lies below lsn {lsn}; this node needs a new copy");
                voter.settings.can_truncate = false;
            }
        }
        Ok(())
    }

    /// Each log needs its own storage, which caches the descriptors of `wal` and `snap` on first use.
    fn storage(&self) -> Result<DiskStorage, StartError> {
        let mut storage = self
            .lock
            .storage()
            .map_err(|error| directory::cannot("open", &self.options.dir, &error))?;
        self.settings.sabotage.apply_to_storage(&mut storage);
        Ok(storage)
    }

    fn index_params(&self) -> Params {
        let mut params = Params::new(random());
        self.settings.sabotage.apply_to_index(&mut params);
        params
    }

    fn links(&self) -> Links<'_> {
        Links {
            options: &self.options,
            tls: self.tls.as_ref(),
            dialer: &self.dialer,
        }
    }

    /// Whether the server votes in a cluster, and is not a witness.
    fn is_data_node(&self) -> bool {
        self.voter
            .as_ref()
            .is_some_and(|voter| !voter.settings.is_witness)
    }

    /// Reads the directory, and takes the action of the matching row in `cases.rs`.
    pub(super) fn recover(&mut self) -> Result<Recovery, StartError> {
        if let Some(previous) = self.previous.take() {
            self.finish_restart(previous)?;
        }
        let storage = self.storage()?;
        let (rebuild, report) = self.read_log(&storage)?;
        let checked = self.check_data(&storage, &rebuild, &report);
        let options = &self.options;
        let found = DirectoryFacts {
            fault: checked.as_ref().err().map(|(fault, _)| *fault),
            role: (report.control.as_ref().map(|control| control.role))
                .or(report.awaited_primary.as_ref().map(|_| Role::Replica)),
            is_data_node: self.is_data_node(),
            has_ownership: rebuild.has_ownership,
            is_shard: options.shard,
            has_cluster_nodes: !options.cluster_nodes.is_empty(),
            has_replicaof: options.replicaof.is_some(),
        };
        let checked = checked.map_err(|(_, refusal)| refusal);
        match found.judge() {
            Judgement::DamagedDataNode => {
                let mut control = report.control.expect("the row needs a control file");
                // The node votes on the time with this offset while it waits for its copy.
                control.clock_offset_ms = clock::offset_at_start(&control);
                Ok(Recovery::NeedsCopy(Source::Cluster(Box::new(DamagedLog {
                    control,
                    end: report.end_lsn,
                    refusal: checked.err().expect("the row needs a fault"),
                }))))
            }
            Judgement::FailedCheck => Err(checked.err().expect("the row needs a fault")),
            Judgement::ShardWithoutOption => Err(stored_role::refuse_shard_without_option(options)),
            Judgement::ReplicaAsShard => Err(stored_role::refuse_replica_as_shard(options)),
            Judgement::PrimaryWithReplicaof => {
                let control = report.control.expect("the row needs a control file");
                Err(stored_role::refuse_primary_with_replicaof(&control, options))
            }
            Judgement::Accepted => {
                let files = checked.expect("an earlier row takes each fault");
                let clock = clock::start(&storage, &rebuild, &report, options)?;
                self.accept(Recovered {
                    storage,
                    rebuild,
                    report,
                    files,
                    clock,
                })
            }
        }
    }

    /// Finishes the changes that an earlier run has decided, and reads the log. A cluster node votes meanwhile.
    fn read_log(&mut self, storage: &DiskStorage) -> Result<(Rebuild, LogReport), StartError> {
        let path = storage.current_path();
        copy::install_committed(&path)?;
        if self.voter.is_none() {
            self.voter = voter::resume(&path, self.stored_control().as_ref(), self.links())?;
        }
        copy::finish_rewind(storage, &path)?;
        let (rebuild, report) = recover::recover(storage, &self.options, node_config(&self.options));
        // The early read of the control file may have failed. A voter must still copy a damaged log.
        if self.voter.is_none() {
            self.voter = voter::resume(&path, report.control.as_ref(), self.links())?;
        }
        Ok((rebuild, report))
    }

    /// Checks the log, and then the result files. Returns the first fault with the error that reports it.
    fn check_data(
        &mut self,
        storage: &DiskStorage,
        rebuild: &Rebuild,
        report: &LogReport,
    ) -> Result<Checked<DiskStorage>, (Fault, StartError)> {
        let reused_index = self.reused_index.take();
        let options = &self.options;
        recover::check_verdict(report, options).map_err(|error| (Fault::Verdict(report.verdict), error))?;
        recover::check_limits(rebuild, report, options).map_err(|error| (Fault::Limits, error))?;
        let params = self.index_params();
        recover::check_files(
            storage,
            report,
            options,
            params,
            reused_index,
            self.voter.is_some(),
        )
    }

    /// Takes the action for an accepted directory. Only this step may create a Raft file or a cluster node's log.
    fn accept(&mut self, recovered: Recovered) -> Result<Recovery, StartError> {
        let has_started_empty = self.start_peers(&recovered)?;
        let options = &self.options;
        let primary = stored_role::primary_to_copy(&recovered.report, options)?;
        let accepted = StartFacts {
            has_started_empty,
            has_log: recovered.report.verdict != Verdict::New,
            may_be_empty: first_log::may_be_empty(options),
            has_primary: primary.is_some(),
            is_temporary: self.settings.is_development,
        };
        match accepted.next() {
            StartAction::ReadAgain => return Ok(Recovery::Again),
            StartAction::RefuseEmpty => return Err(first_log::refuse_empty(options)),
            StartAction::CopyPrimary => {
                let primary = primary.expect("the row needs a primary");
                return Ok(Recovery::NeedsCopy(Source::Primary(primary)));
            }
            StartAction::WarnAndOpen => directory::warn_empty_log(&options.dir),
            StartAction::Open => {}
        }
        let control = recovered.report.control.as_ref();
        let may_copy = control.is_some_and(|control| control.role != Role::Primary);
        copy::discard_incomplete(&recovered.storage.current_path(), may_copy);
        Ok(Recovery::Done(Box::new(recovered)))
    }

    /// Starts a cluster node that does not vote yet, or the peer port of a shard of one node. Returns whether the cluster
    /// node has got an empty log.
    fn start_peers(&mut self, recovered: &Recovered) -> Result<bool, StartError> {
        if self.voter.is_some() {
            return Ok(false);
        }
        let was_restored = recovered.rebuild.was_restored;
        match voter::start(&recovered.storage, &recovered.report, was_restored, self.links())? {
            Start::NoCluster if self.options.shard && self.single_shard.is_none() => {
                self.single_shard = Some(peer::open_for_single_node(self.port, self.links())?);
            }
            Start::NoCluster => {}
            Start::Started(voter) => self.voter = Some(voter),
            Start::StartedEmpty(voter) => {
                self.voter = Some(voter);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Copies `source` into the directory. Retries until a primary answers.
    pub(super) fn make_copy(&self, source: Source) -> Result<(), StartError> {
        let dir = self.storage()?.current_path();
        match source {
            Source::Primary(primary) => {
                copy::make_first(&dir, &primary, &self.dialer, &self.options, self.port)
            }
            Source::Cluster(log) => {
                let voter = self.voter.as_ref().expect("the node votes");
                recopy::run(&dir, *log, voter, self.links())
            }
        }
    }

    pub(super) fn open(&self, recovered: Recovered) -> Result<Behind, StartError> {
        let storage = recovered.storage;
        let report = recovered.report;
        let files = recovered.files;
        let rest = recovered.rebuild.unapplied(&report);
        let records = report.records;
        let clock = recovered.clock;
        let params = open_params(clock.now(), self.options.wal_segment_bytes);
        let dir = self.options.dir.display();
        let failed = |error| StartError::failure(format!("cannot open the log in {dir}: {error}"));
        if !files.indexes_fit() {
            recovery::remove_dead_files(&storage, &report).map_err(failed)?;
        }
        let opened = if self.settings.is_development && report.verdict == Verdict::New {
            recovery::create_development_log(&storage, params).map_err(failed)?
        } else {
            recovery::open(&storage, report, params).map_err(failed)?
        };
        for note in &opened.notes {
            tracing::info!("{note}");
        }
        let log = OpenLog {
            storage,
            node: recovered.rebuild.node,
            opened,
            clock,
            records,
        };
        Ok(Behind { log, files, rest })
    }

    pub(super) fn catch_up(&self, behind: Behind) -> Result<Loaded, StartError> {
        let mut log = behind.log;
        let mut checked = behind.files;
        let node = &mut log.node;
        let opened = &log.opened;
        let dir = self.options.dir.display();
        let limit_bytes = self.options.result_limit_bytes();
        let failed =
            |error: &dyn Display| StartError::failure(format!("cannot load the results in {dir}: {error}"));
        let role = opened.control.read().role;
        // A failover can truncate the log of a cluster node.
        if role != Role::ClusterNode {
            checked.make_room(opened.log_time);
        }
        if let keys @ 1.. = checked.unindexed_keys() {
            tracing::info!(keys, "indexing the result files that have no index");
        }
        let mut replay = checked.open(node).map_err(|error| failed(&error))?;
        catch_up::run(&log.storage, node, &mut replay, behind.rest, &self.options)
            .map_err(|error| failed(&error))?;
        let files = replay.finish(node, limit_bytes).map_err(|error| failed(&error))?;
        // The snapshot does not show the databases of the items in its files.
        let used = (0..=u8::MAX)
            .rfind(|db| node.keyspace().len(*db) > 0)
            .map_or(0, |db| u16::from(db) + 1);
        recover::check_databases(used, Some(role), &self.options)?;
        Ok((log, files))
    }
}

pub(super) fn node_config(options: &Options) -> NodeConfig {
    NodeConfig {
        databases: options.databases,
        hash_seed: std::array::from_fn(|_| u64::from_le_bytes(random())),
        bulk_bytes_max: options.proto_max_bulk_len,
        is_shard: options.shard,
    }
}
