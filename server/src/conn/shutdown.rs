//! The connection's part of `SHUTDOWN`: waits for the optional snapshot, and then asks the core loop to stop.

use std::future::poll_fn;
use std::rc::Rc;

use super::Connection;
use super::execute::Stopped;
use crate::core::{Core, Shared};
use crate::shutdown::ShutdownOptions;

impl Connection {
    pub(super) fn request_shutdown(&mut self, core: &mut Core, options: ShutdownOptions) -> Stopped {
        tracing::info!(id = self.client.id, address = %self.client.address, "a client sent SHUTDOWN");
        if !options.save {
            begin(&self.shared, core, options);
            self.closes_at_exit = true;
            return Stopped::Closing;
        }
        core.state.shutdown.saving = true;
        core.snapshots.request(Some(Rc::clone(&self.client)));
        self.shared.wake_core.notify_one();
        self.awaits_result = true;
        self.shutdown_after_save = Some(options);
        Stopped::Blocked
    }

    /// Continues `SHUTDOWN SAVE` after its snapshot. Returns `Ok` if the server keeps running.
    pub(super) fn continue_shutdown(&mut self, options: ShutdownOptions, saved: bool) -> Result<(), Stopped> {
        if !begin_after_save(&self.shared, options, saved) {
            return Ok(());
        }
        self.closes_at_exit = true;
        Err(Stopped::Closing)
    }

    /// Lets a pending `SHUTDOWN SAVE` continue after its connection has ended.
    pub(super) fn detach_shutdown(&mut self) {
        let Some(options) = self.shutdown_after_save.take() else {
            return;
        };
        // The task must not keep the keyspace alive across a restart inside the process.
        let (shared, client) = (Rc::downgrade(&self.shared), Rc::clone(&self.client));
        tokio::task::spawn_local(async move {
            let result = loop {
                match client.take_deferred_result() {
                    Some(result) => break result,
                    None => poll_fn(|context| client.poll_woken(context)).await,
                }
            };
            if let Some(shared) = shared.upgrade() {
                begin_after_save(&shared, options, result.is_ok());
            }
        });
    }
}

/// Returns false if the shutdown is cancelled.
fn begin_after_save(shared: &Shared, options: ShutdownOptions, saved: bool) -> bool {
    let core = &mut *shared.core.borrow_mut();
    let begins = std::mem::take(&mut core.state.shutdown.saving) && (saved || options.force);
    if begins {
        begin(shared, core, options);
    } else {
        tracing::warn!("SHUTDOWN SAVE is cancelled: the snapshot failed, or a client sent SHUTDOWN ABORT");
    }
    begins
}

fn begin(shared: &Shared, core: &mut Core, options: ShutdownOptions) {
    core.state.shutdown.begun = true;
    core.state.shutdown.now |= options.now;
    shared.wake_core.notify_one();
}
