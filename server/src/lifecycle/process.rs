//! The runs of one process. Each run loads the log, serves, and closes the log.
//!
//! A replica with a new copy, or a cluster node that must truncate its log, has data in memory that the log no longer has.
//! The engine cannot undo records, so the server loads the log again, with the code of a start. It stays in the process,
//! because the lock, the ports, the options, the users and a cluster node's vote must last.
//!
//! The next run begins before the old one closes its log, so that new connections get `LOADING` and no refusal. It copies
//! the options and the users at that moment. The old run is in [`Phase::Restarting`] by then, and rejects changes to them.
//!
//! The two runs must never share the directory: an old thread could put the old state into the new control file. Nor may
//! two keyspaces share the memory. [`Process::serve`] therefore ends every task of the old run, and takes its core as the
//! only owner. The [`Loader`] then joins the old threads and frees the data, before it reads the log. A restart thus costs a
//! whole load, and closes every connection.
//!
//! Reading the log and making a copy are crash-safe and can take minutes, so a signal abandons them. Opening the log removes
//! the clean mark, so a shutdown waits for that step and writes the mark again. A signal also abandons a catch-up that has
//! work, and the next start then finds no clean mark.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Instant;

use idem_cluster::role::RoleMachine;
use idem_engine::Node;
use idem_protocol::UnixMs;
use idem_protocol::control::{self, Control};
use idem_transport::NodeAddress;
use tokio::sync::oneshot;

use super::clock::mark_of_this_boot;
use super::error::StartError;
use super::load::{Loaded, Loader, OpenLog, Recovery, node_config};
use super::ready::Ready;
use super::sockets::Addresses;
use super::{copy, shutdown, stored_role, users};
use crate::config::Options;
use crate::conn::{self, Listener};
use crate::core::{Backend, Core, CoreLoop, Ending, Moves, Phase, Shared, State, shards};
use crate::metrics::MetricsPort;
use crate::os::clock::{Clock, boot_time, wall_time};
use crate::os::exit::Exit;
use crate::os::liveness::Liveness;
use crate::os::signals::Signals;
use crate::os::systemd;
use crate::replication::ControlStore;
use crate::sabotage::Sabotage;
use crate::snapshot::Snapshots;
use crate::stats::log_size;

/// The state that outlives a restart inside the process, besides the [`Loader`].
pub(super) struct Process {
    pub(super) sabotage: Sabotage,
    pub(super) addresses: Addresses,
    pub(super) listeners: Rc<[Listener]>,
    pub(super) metrics: Option<MetricsPort>,
    pub(super) on_ready: Option<fn(Option<SocketAddr>)>,
}

impl Process {
    /// Runs until the process must exit.
    pub(super) async fn serve(
        mut self,
        state: State,
        mut loader: Loader,
        signals: Signals,
        liveness: Liveness,
    ) -> Result<Exit, StartError> {
        let mut is_announced = false;
        let mut core_loop = CoreLoop::new(self.begin_run(state, loader.stored_control()), signals, liveness);
        loop {
            let began = Instant::now();
            let Some((returned, loaded)) = load(&mut core_loop, loader).await? else {
                tracing::info!("stopped while the log was being read");
                return Ok(Exit::Clean);
            };
            loader = returned;
            let ready = self.open(&core_loop, &loader, loaded, began)?;
            if !core_loop.is_shutting_down() {
                if !is_announced {
                    is_announced = true;
                    idem_stderr::print_ready_line(ready.to_string());
                    if let Some(on_ready) = self.on_ready {
                        on_ready(self.addresses.plain);
                    }
                }
                tracing::info!("{ready}");
                systemd::ready(ready.address);
            }

            let shared = Rc::clone(core_loop.shared());
            let ending = serve_until_end(&mut core_loop).await;
            let (exit, next) = self.end_run(&mut core_loop, ending.as_ref(), &loader).await;
            let must_exit = exit != Exit::Clean || core_loop.is_shutting_down();
            let (Some(next), Some(Ending::Restart { truncate_at }), false) =
                (next, ending.clone(), must_exit)
            else {
                // Freeing millions of entries would only delay the exit.
                std::mem::forget((loader, shared));
                return match ending {
                    Some(Ending::Refused(reason)) => Err(StartError::usage(reason)),
                    _ => Ok(exit),
                };
            };
            core_loop.switch_to(next);
            let threads = shared.tasks.end().await;
            let old = Rc::into_inner(shared)
                .expect("only the tasks of a run share its core")
                .core
                .into_inner();
            loader.prepare_restart(old, threads, truncate_at);
        }
    }

    /// Starts the tasks of a run. It answers `LOADING` until [`Process::open`].
    fn begin_run(&self, mut state: State, stored: Option<Control>) -> Rc<Shared> {
        systemd::loading();
        let options = state.config.options();
        let users_file = options.users_file.clone();
        let mut node = Node::new(node_config(options));
        // A client would choose a loading replica whose INFO called it a primary.
        let control = stored.unwrap_or_else(|| first_control(options));
        if control.role != control::Role::Primary || !options.cluster_nodes.is_empty() {
            node.demote();
        }
        state.clock = Clock::resume(wall_time(), control.clock_offset_ms, UnixMs::ZERO, boot_time());
        // `open` reports an invalid stored address.
        state.role = RoleMachine::new(&control, None, boot_time()).unwrap_or_default();
        let shared = Shared::new(Core::new(state, node));
        shared
            .tasks
            .spawn(conn::accept(Rc::clone(&shared), Rc::clone(&self.listeners)));
        if let Some(path) = users_file {
            shared.tasks.spawn(users::follow_file(Rc::clone(&shared), path));
        }
        if let Some(port) = &self.metrics {
            port.attach(&shared);
        }
        shared
    }

    /// Makes the run serve the loaded log.
    fn open(
        &self,
        core_loop: &CoreLoop,
        loader: &Loader,
        loaded: Loaded,
        began: Instant,
    ) -> Result<Ready, StartError> {
        let (log, (results, found)) = loaded;
        let OpenLog {
            storage,
            mut node,
            opened,
            clock,
            records,
        } = log;
        if let Some(horizon) = opened.new_horizon {
            node.recover_horizon(horizon);
        }
        node.open(opened.end_lsn, opened.log_time, opened.epoch);
        let shared = core_loop.shared();
        let mut core = shared.core.borrow_mut();
        let options = Rc::clone(core.state.config.options());
        let control = opened.control.read();
        let dir = options.dir.display();
        let (peers, own) = loader.peer_port().unzip();
        let cluster = loader.cluster_settings();
        let role_name = match &cluster {
            Some(settings) if settings.is_witness => "witness",
            None if control.role != control::Role::Replica => "primary",
            _ => "replica",
        };
        let mut role = RoleMachine::new(&control, cluster, boot_time()).map_err(|error| {
            StartError::usage(format!("cannot use the role that is stored in {dir}: {error}"))
        })?;
        role.set_boot_mark(mark_of_this_boot(&control));
        stored_role::warn_of_other_primary(&role, &options);
        if let Ok(address) = core.state.config.pair_address() {
            role.enable_discovery(address.clone(), options.is_meant_for_pair());
        }
        let ready = Ready {
            address: self.addresses.first(),
            tls: self.addresses.tls,
            role: role_name,
            epoch: opened.epoch,
            lsn: opened.end_lsn,
            records,
            took: began.elapsed(),
            metrics: self.metrics.as_ref().map(|port| port.address),
            dir: dir.to_string(),
        };
        let state = &mut core.state;
        if role.is_cluster_node() {
            state.config.restrict_to_cluster();
        }
        state.role = role;
        state.control = ControlStore::new(opened.control.clone());
        state.clock = clock;
        state.store_boot_mark();
        state.snapshots = Snapshots::new();
        state.store = idem_store::Store::new(found);
        state.index = Some(results.reader());
        state.stats.set_cluster(control.cluster);
        // Later counts run on a thread. Without this one, the first INFO could show a log without segments.
        if let Ok((segments, bytes)) = log_size(&storage) {
            state.stats.set_log_size(segments, bytes);
        }
        let budget = state.store.budget().clone();
        let (mut backend, log) = Backend::start(
            storage,
            opened,
            results,
            peers,
            budget,
            &options,
            core_loop.sender(),
        )
        .map_err(|error| StartError::failure(format!("cannot start the threads of the log: {error}")))?;
        backend.sabotage = self.sabotage;
        let path = backend.path();
        core.open(node, log, backend);
        self.sabotage.apply_to_node(&mut core.node);
        drop(core);
        if let Some(own) = own.filter(|_| options.shard) {
            Moves::start(shared, self.ports(own, &options));
        }
        shared.tasks.spawn(copy::expire_diverged(Rc::clone(shared), path));
        shared.wake_core();
        Ok(ready)
    }

    fn ports(&self, own: NodeAddress, options: &Options) -> shards::Ports {
        let bound =
            [self.addresses.plain, self.addresses.tls].map(|address| address.map(|address| address.port()));
        let mut public = bound.map(Option::unwrap_or_default);
        // A proxy can forward the announced port.
        public[usize::from(options.announces_tls())] = own.client.port;
        shards::Ports {
            own,
            public,
            tls: bound[1],
        }
    }

    /// Closes the connections and the log. Before a restart, also begins the next run, which takes the new connections.
    async fn end_run(
        &mut self,
        core_loop: &mut CoreLoop,
        ending: Option<&Ending>,
        loader: &Loader,
    ) -> (Exit, Option<Rc<Shared>>) {
        let shared = Rc::clone(core_loop.shared());
        let next = if let Some(Ending::Restart { .. }) = ending {
            let state = shared.core.borrow().state.successor();
            Some(self.begin_run(state, loader.stored_control()))
        } else {
            shared.core.borrow_mut().state.phase = Phase::Stopping;
            // The port closes when the listener's task ends.
            self.listeners = Rc::new([]);
            shutdown::leave(core_loop).await;
            None
        };
        (shutdown::stop(core_loop).await, next)
    }
}

/// Runs the core loop until the run must end. Returns `None` for a signal or SHUTDOWN.
async fn serve_until_end(core_loop: &mut CoreLoop) -> Option<Ending> {
    while !core_loop.is_shutting_down() {
        if let Some(ending) = core_loop.shared().core.borrow().ending() {
            return Some(ending.clone());
        }
        core_loop.turn().await;
    }
    None
}

/// Runs the steps of a load while the core loop answers clients. Returns `None` after a signal or SHUTDOWN.
async fn load(core_loop: &mut CoreLoop, mut loader: Loader) -> Result<Option<(Loader, Loaded)>, StartError> {
    let phase = core_loop.shared().core.borrow().state.phase;
    let recovered = loop {
        let Some((returned, recovery)) = on_thread(core_loop, loader, true, Loader::recover).await? else {
            return Ok(None);
        };
        loader = returned;
        let source = match recovery {
            Recovery::Done(recovered) => break recovered,
            Recovery::Again => continue,
            Recovery::NeedsCopy(source) => source,
        };
        core_loop.shared().core.borrow_mut().state.phase = Phase::Copying;
        let copy = move |loader: &mut Loader| loader.make_copy(source);
        let Some((returned, ())) = on_thread(core_loop, loader, true, copy).await? else {
            return Ok(None);
        };
        loader = returned;
        core_loop.shared().core.borrow_mut().state.phase = phase;
    };
    let Some((loader, behind)) =
        on_thread(core_loop, loader, false, |loader| loader.open(*recovered)).await?
    else {
        return Ok(None);
    };
    on_thread(core_loop, loader, behind.has_work(), |loader| {
        loader.catch_up(behind)
    })
    .await
}

/// Runs `step` on a new thread. Returns `None` if a shutdown begins meanwhile and the step `can_abandon`.
async fn on_thread<T: Send + 'static>(
    core_loop: &mut CoreLoop,
    mut loader: Loader,
    can_abandon: bool,
    step: impl FnOnce(&mut Loader) -> Result<T, StartError> + Send + 'static,
) -> Result<Option<(Loader, T)>, StartError> {
    let (report, mut done) = oneshot::channel();
    let work = move || {
        let result = step(&mut loader);
        let _ = report.send(result.map(|value| (loader, value)));
    };
    let spawned = core_loop.shared().tasks.spawn_thread("idem-load", work);
    spawned.map_err(|error| {
        StartError::failure(format!("cannot start the thread that loads the log: {error}"))
    })?;
    loop {
        tokio::select! {
            // A signal wins if the step finishes at the same moment.
            biased;
            _ = core_loop.turn() => if can_abandon && core_loop.is_shutting_down() {
                return Ok(None);
            },
            result = &mut done => return result.expect("a panic ends the process").map(Some),
        }
    }
}

/// The role that a directory without a log will get.
fn first_control(options: &Options) -> Control {
    let primary = options.replicaof.as_ref();
    Control {
        role: primary.map_or(control::Role::Primary, |_| control::Role::Replica),
        primary_address: primary.map(ToString::to_string).unwrap_or_default(),
        ..Control::default()
    }
}
