//! Ends a run: the server answers commands in flight, syncs, writes a proof frame, syncs again and writes the clean mark.
//!
//! Every step has a timeout. The server drops the remaining clients after `GRACE`, or on a second signal. The shutdown
//! fails if the disk needs more than `CLOSE_WITHIN`.

use std::time::{Duration, Instant};

use idem_cluster::role::Event as RoleEvent;

use crate::clients::DropReason;
use crate::core::{Core, CoreLoop};
use crate::os::exit::Exit;
use crate::os::systemd;

/// The time that clients get to read their last replies.
const GRACE: Duration = Duration::from_secs(5);

/// The time that a cluster node waits for its successor or its removal.
const SWITCH_OVER_WITHIN: Duration = Duration::from_secs(1);

/// The time that dropped connections get to close.
const DROP_WITHIN: Duration = Duration::from_secs(1);

/// The time that replicas get to receive the last records.
const REPLICATE_WITHIN: Duration = Duration::from_secs(2);

/// The timeout for closing the log. The wal thread retries a write on a full disk without limit.
const CLOSE_WITHIN: Duration = Duration::from_secs(30);

/// The outcome of [`turn_until`].
#[derive(PartialEq, Eq)]
enum Waited {
    Done,
    TimedOut,
    Signalled,
}

/// Runs the core loop until `is_done` or the timeout. With `hurries`, a second signal also ends the wait.
async fn turn_until(
    core_loop: &mut CoreLoop,
    timeout: Duration,
    hurries: bool,
    mut is_done: impl FnMut(&mut Core) -> bool,
) -> Waited {
    let deadline = Instant::now() + timeout;
    core_loop.set_deadline(deadline);
    while !is_done(&mut core_loop.shared().core.borrow_mut()) {
        if Instant::now() >= deadline {
            return Waited::TimedOut;
        }
        if core_loop.turn().await && hurries {
            return Waited::Signalled;
        }
    }
    Waited::Done
}

/// Moves the primary of a cluster to another member, or gets a member removed. Writes would otherwise wait for this node.
pub(super) async fn leave(core_loop: &mut CoreLoop) {
    systemd::stopping();
    let was_primary = {
        let core = &mut *core_loop.shared().core.borrow_mut();
        if !core.state.shutdown.waits_for_nodes() {
            return;
        }
        core.serving().drive(RoleEvent::Leave);
        core.serving().tick_role();
        core.state.role.is_paused()
    };
    let has_left = |core: &mut Core| {
        let cluster = core.state.role.cluster();
        !cluster.is_some_and(|cluster| cluster.is_still_needed(was_primary))
    };
    turn_until(core_loop, SWITCH_OVER_WITHIN, true, has_left).await;
}

/// Closes the connections and the log. [`Exit::Clean`] means that the clean mark is on disk.
pub(super) async fn stop(core_loop: &mut CoreLoop) -> Exit {
    tracing::info!("stopping: answering commands in flight");
    core_loop.shared().begin_stop();
    let has_no_clients = |core: &mut Core| core.state.clients.is_empty();
    if turn_until(core_loop, GRACE, true, has_no_clients).await == Waited::Signalled {
        tracing::warn!("second signal: dropping the remaining clients");
    }
    core_loop
        .shared()
        .core
        .borrow()
        .state
        .clients
        .drop_all(DropReason::Stopping);
    turn_until(core_loop, DROP_WITHIN, false, has_no_clients).await;
    core_loop.shared().core.borrow_mut().state.client_log.report_all();
    core_loop.shared().core.borrow_mut().state.audit.report();

    turn_until(core_loop, REPLICATE_WITHIN, false, |core| {
        !core.state.shutdown.waits_for_nodes() || core.state.role.are_replicas_at(core.node.appended())
    })
    .await;

    tracing::info!("stopping: syncing and closing the log");
    let mut outcome = None;
    turn_until(core_loop, CLOSE_WITHIN, false, |core| {
        outcome = core.serving().close_log();
        outcome.is_some()
    })
    .await;
    match outcome {
        Some(Ok(())) => {
            tracing::info!("stopped; the log is clean");
            return Exit::Clean;
        }
        Some(Err(reason)) => tracing::error!("the log could not be closed: {reason}; there is no clean mark"),
        None => tracing::error!(
            "the disk did not finish within {} s; there is no clean mark",
            CLOSE_WITHIN.as_secs()
        ),
    }
    Exit::Failure
}
