//! Performs a command's [`ServerAction`]s. The core is still borrowed, so no other command runs in between.

use std::rc::Rc;

use super::Connection;
use super::execute::Stopped;
use crate::commands::ServerAction;
use crate::core::Core;
use crate::pubsub::Publication;
use super::time_slice::CommandBatch;

impl Connection {
    /// Performs all pending actions. Returns an error if the connection must not run its next command now.
    pub(super) fn perform_actions(
        &mut self,
        core: &mut Core,
        batch: &mut CommandBatch,
    ) -> Result<(), Stopped> {
        let mut result = Ok(());
        for action in std::mem::take(&mut core.state.actions) {
            match action {
                ServerAction::Close => {
                    self.lingers = true;
                    result = Err(Stopped::Closing);
                }
                ServerAction::Publish(publication) => self.publish(core, &publication, batch),
                ServerAction::Configure(changes) => {
                    core.configure(&changes, &self.shared.connection_limits);
                    self.shared.wake_core.notify_one();
                }
                ServerAction::LoginFailed => core.client_log.login_failed(self.client.address),
                ServerAction::UsersChanged(change) => {
                    core.client_log.users_changed(&self.client, &change);
                    core.close_revoked_links(None);
                }
                ServerAction::CloseLinks(user) => core.close_revoked_links(Some(&user)),
                ServerAction::ResetStats => core.reset_statistics(),
                ServerAction::StartPauseTimer => {
                    core.start_pause_timer();
                    self.shared.wake_core.notify_one();
                }
                ServerAction::ResumeClients => core.clients.resume(),
                ServerAction::Save => {
                    core.snapshots.request(Some(Rc::clone(&self.client)));
                    self.shared.wake_core.notify_one();
                    self.awaits_result = true;
                    result = Err(Stopped::Blocked);
                }
                ServerAction::ChangeCluster(change) => {
                    core.begin_change(change, &self.client);
                    self.shared.wake_core.notify_one();
                    self.awaits_result = true;
                    result = Err(Stopped::Blocked);
                }
                ServerAction::BackgroundSave => {
                    core.snapshots.request(None);
                    self.shared.wake_core.notify_one();
                }
                ServerAction::Shutdown(options) => result = Err(self.request_shutdown(core, options)),
                ServerAction::SetPrimary(primary) => {
                    core.set_primary(primary);
                    self.shared.wake_core.notify_one();
                }
                ServerAction::StartLink => {
                    self.becomes_link = true;
                    result = Err(Stopped::Closing);
                }
                ServerAction::Wait(wait) => {
                    self.replica_waits.block(wait, self.output.highest());
                    // The next batch checks the condition, which may already hold.
                    result = Err(Stopped::Yield);
                }
                ServerAction::Sleep(duration) => {
                    tracing::warn!(id = self.client.id, ?duration, "DEBUG SLEEP blocks all clients");
                    std::thread::sleep(duration);
                    // The batch's time is stale now. An earlier Close still wins.
                    result = result.and(Err(Stopped::Yield));
                }
            }
        }
        result
    }

    /// Queues a message for all its receivers.
    ///
    /// The message may announce the publisher's earlier writes, which a crash could still undo. It therefore waits for the
    /// highest lsn that any of the publisher's replies depends on.
    fn publish(&mut self, core: &mut Core, publication: &Publication, batch: &mut CommandBatch) {
        let lsn = self.output.highest();
        #[cfg(feature = "sabotage")]
        let lsn = if core.node.messages_skip_barrier() {
            idem_protocol::Lsn::ZERO
        } else {
            lsn
        };
        let (subscribers, message_bytes) = core.deliver(publication, lsn);
        batch.subscribers += subscribers;
        batch.message_bytes += message_bytes;
        self.wake_position = Some(core.clients.wake_list.end());
        self.shared.published.notify_one();
    }
}
