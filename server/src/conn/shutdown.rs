//! The connection's part of `SHUTDOWN`: waits for the optional snapshot, and then asks the core loop to stop.

use std::rc::Rc;

use super::Connection;
use super::execute::Stopped;
use crate::core::Core;
use crate::shutdown::ShutdownOptions;

impl Connection {
    pub(super) fn request_shutdown(&mut self, core: &mut Core, options: ShutdownOptions) -> Stopped {
        tracing::info!(id = self.client.id, address = %self.client.address, "a client sent SHUTDOWN");
        if !options.save {
            return self.begin_shutdown(core, options);
        }
        core.state.shutdown.saving = true;
        core.snapshots.request(Some(Rc::clone(&self.client)));
        self.shard.wake_core.notify_one();
        self.awaits_result = true;
        self.shutdown_after_save = Some(options);
        Stopped::Blocked
    }

    /// Continues `SHUTDOWN SAVE` after its snapshot. Returns `Ok` if the server keeps running.
    pub(super) fn continue_shutdown(&mut self, options: ShutdownOptions, saved: bool) -> Result<(), Stopped> {
        let shard = Rc::clone(&self.shard);
        let core = &mut *shard.core.borrow_mut();
        if std::mem::take(&mut core.state.shutdown.saving) && (saved || options.force) {
            return Err(self.begin_shutdown(core, options));
        }
        tracing::warn!("SHUTDOWN SAVE is cancelled: the snapshot failed, or a client sent SHUTDOWN ABORT");
        Ok(())
    }

    fn begin_shutdown(&mut self, core: &mut Core, options: ShutdownOptions) -> Stopped {
        core.state.shutdown.begun = true;
        core.state.shutdown.now |= options.now;
        self.shard.wake_core.notify_one();
        self.closes_at_exit = true;
        Stopped::Closing
    }
}
