//! Graceful shutdown: the server answers commands in flight, syncs, seals the log, syncs again and writes the clean
//! mark.
//!
//! Every step has a timeout. The server drops the remaining clients after `GRACE`, or on a second signal. The shutdown
//! fails if the disk needs more than `CLOSE_WITHIN`. Exit code 0 means that the clean mark is on disk.
//!
//! During recovery, a signal ends the process immediately: see [`exit_on_signal_during`].

use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use idem_wal::housekeeping::Task;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::clients::DropReason;
use crate::core::CoreLoop;
use crate::os::exit::Exit;
use crate::os::systemd;

/// The time that clients get to read their last replies.
const GRACE: Duration = Duration::from_secs(5);

/// The time that the primary of a cluster waits for its successor.
const SWITCH_OVER_WITHIN: Duration = Duration::from_secs(1);

/// The time that dropped connections get to close.
const DROP_WITHIN: Duration = Duration::from_secs(1);

/// The time that replicas get to receive the last records.
const REPLICATE_WITHIN: Duration = Duration::from_secs(2);

/// The timeout for closing the log. The wal thread retries a write on a full disk without limit.
const CLOSE_WITHIN: Duration = Duration::from_secs(30);

/// The arguments of `SHUTDOWN`. No argument skips the sync of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownOptions {
    /// Write a snapshot first.
    pub save: bool,
    /// Wait neither for a switchover nor for replicas.
    pub now: bool,
    /// Stop even if the snapshot fails.
    pub force: bool,
}

/// The state that `SHUTDOWN` shares with the core loop.
#[derive(Debug, Default)]
pub struct ShutdownState {
    /// `SHUTDOWN SAVE` waits for its snapshot, so `SHUTDOWN ABORT` can still cancel it.
    pub saving: bool,
    /// The process will exit.
    pub begun: bool,
    /// See [`ShutdownOptions::now`].
    pub now: bool,
}

/// SIGTERM and SIGINT.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Registers handlers for both signals.
    ///
    /// # Errors
    /// Fails if the operating system rejects a handler.
    pub fn register() -> io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for either signal.
    pub async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Runs `work`, and exits with [`Exit::Clean`] if SIGTERM or SIGINT arrives meanwhile. `work` must be crash-safe.
///
/// `work` blocks the shard's runtime, so a separate thread waits for the signals. That thread exits before this
/// function returns. A later signal waits for the next [`Signals::register`].
///
/// # Errors
/// Fails without running `work` if the thread cannot start or cannot register the handlers.
pub fn exit_on_signal_during<T>(work: impl FnOnce() -> T) -> io::Result<T> {
    let (report, registered) = mpsc::channel();
    let (done, is_done) = oneshot::channel::<()>();
    let watch = std::thread::Builder::new()
        .name("idem-signals".to_owned())
        .spawn(move || watch(&report, is_done))?;
    let outcome = match registered.recv() {
        Ok(Ok(())) => Ok(work()),
        Ok(Err(error)) => Err(error),
        Err(mpsc::RecvError) => Err(io::Error::other("the signal thread exited")),
    };
    drop(done);
    // The panic hook has already reported any panic of the thread.
    let _ = watch.join();
    outcome
}

/// Waits for a signal, or for the other end of `is_done` to be dropped.
fn watch(report: &mpsc::Sender<io::Result<()>>, is_done: oneshot::Receiver<()>) {
    let runtime = match Builder::new_current_thread().enable_io().build() {
        Ok(runtime) => runtime,
        Err(error) => return drop(report.send(Err(error))),
    };
    let signalled = runtime.block_on(async {
        let mut signals = match Signals::register() {
            Ok(signals) => signals,
            Err(error) => {
                let _ = report.send(Err(error));
                return false;
            }
        };
        let _ = report.send(Ok(()));
        tokio::select! {
            // A signal wins if the work finishes at the same moment.
            biased;
            () = signals.recv() => true,
            _ = is_done => false,
        }
    });
    if signalled {
        tracing::info!("stopped while the log was being read; nothing was changed");
        std::process::exit(i32::from(Exit::Clean.code()));
    }
}

/// Shuts the shard down and returns the exit code.
pub async fn stop(core_loop: &mut CoreLoop) -> Exit {
    let waits_for_nodes = !core_loop.shard.core.borrow().state.shutdown.now;
    if core_loop.signalled {
        systemd::stopping();
    }
    if core_loop.signalled && waits_for_nodes {
        switch_over(core_loop).await;
    }
    tracing::info!("stopping: answering commands in flight");
    core_loop.shard.begin_stop();
    let mut deadline = Instant::now() + GRACE;
    while has_clients(core_loop) && Instant::now() < deadline {
        core_loop.shard.core.borrow_mut().set_shutdown_deadline(deadline);
        if core_loop.turn().await {
            tracing::warn!("second signal: dropping the remaining clients");
            deadline = Instant::now();
        }
    }
    core_loop
        .shard
        .core
        .borrow()
        .clients
        .drop_all(DropReason::Stopping);
    let deadline = Instant::now() + DROP_WITHIN;
    core_loop.shard.core.borrow_mut().set_shutdown_deadline(deadline);
    while has_clients(core_loop) && Instant::now() < deadline {
        core_loop.turn().await;
    }

    core_loop.shard.core.borrow_mut().client_log.report_all();

    let deadline = Instant::now() + REPLICATE_WITHIN;
    core_loop.shard.core.borrow_mut().set_shutdown_deadline(deadline);
    while waits_for_nodes
        && !core_loop.shard.core.borrow().replicas_are_current()
        && Instant::now() < deadline
    {
        core_loop.turn().await;
    }
    core_loop.shard.core.borrow_mut().state.replication.stop_senders();
    close_log(core_loop).await
}

/// Moves the primary of a cluster to another member. Writes would otherwise stop for the shutdown and a failover timeout.
async fn switch_over(core_loop: &mut CoreLoop) {
    if !core_loop.shard.core.borrow_mut().begin_leaving() {
        return;
    }
    let deadline = Instant::now() + SWITCH_OVER_WITHIN;
    // The cluster's timer ends each turn in time.
    while !core_loop.turn().await && core_loop.shard.core.borrow().is_leaving() && Instant::now() < deadline {
    }
}

async fn close_log(core_loop: &mut CoreLoop) -> Exit {
    tracing::info!("stopping: syncing and sealing the log");
    let deadline = Instant::now() + CLOSE_WITHIN;
    core_loop.shard.core.borrow_mut().set_shutdown_deadline(deadline);
    while !is_submitted(core_loop) {
        if Instant::now() >= deadline {
            return timed_out();
        }
        core_loop.turn().await;
    }
    {
        let mut core = core_loop.shard.core.borrow_mut();
        core.housekeeping.send(Task::Stop);
        core.commit.shut_down();
    }
    loop {
        if let Some(result) = core_loop.shard.core.borrow().commit.outcome() {
            return match result {
                Ok(()) => {
                    tracing::info!("stopped; the log is clean");
                    Exit::Clean
                }
                Err(reason) => {
                    tracing::error!("the log could not be closed: {reason}; there is no clean mark");
                    Exit::Failure
                }
            };
        }
        if Instant::now() >= deadline {
            return timed_out();
        }
        core_loop.turn().await;
    }
}

fn timed_out() -> Exit {
    tracing::error!(
        "the disk did not finish within {} s; there is no clean mark",
        CLOSE_WITHIN.as_secs()
    );
    Exit::Failure
}

fn has_clients(core_loop: &CoreLoop) -> bool {
    !core_loop.shard.core.borrow().clients.is_empty()
}

fn is_submitted(core_loop: &CoreLoop) -> bool {
    let core = core_loop.shard.core.borrow();
    core.commit.is_free() && !core.log.has_group()
}
