//! Performs a command's [`ServerAction`]s. The core is still borrowed, so no other command runs in between.

use idem_cluster::role::Event as RoleEvent;

use super::{Connection, Stopped};
use crate::clients::Wait;
use crate::core::{Core, ServerAction};

impl Connection {
    /// Performs all pending actions. Returns an error if the connection must not run its next command now.
    pub(super) fn perform_actions(&mut self, core: &mut Core) -> Result<(), Stopped> {
        let mut result = Ok(());
        // A change of the role drops the clients whose replies wait. That includes the earlier replies of this batch.
        self.note_depends_on();
        for action in std::mem::take(&mut core.state.actions) {
            // Most actions make work due in the core.
            self.shared.wake_core();
            match action {
                ServerAction::Close => {
                    self.lingers = true;
                    result = Err(Stopped::Closing);
                }
                ServerAction::Configure(old) => core.serving().configure(&old),
                ServerAction::CloseLinks(user) => core.serving().close_revoked_links(user.as_deref()),
                ServerAction::ResetStats => core.serving().reset_statistics(),
                ServerAction::Save => {
                    core.state.snapshots.request(Some(self.client.id));
                    result = Err(self.block(core, Wait::Background, false));
                }
                ServerAction::ChangeCluster(change) => {
                    // The answer can come at once, so the wait begins first.
                    result = Err(self.block(core, Wait::Background, false));
                    let client = self.client.id;
                    core.serving().drive(RoleEvent::Change { client, change });
                }
                ServerAction::ChangeShard(request) => {
                    result = Err(self.block(core, Wait::Background, false));
                    let sharding = core
                        .state
                        .sharding
                        .as_mut()
                        .expect("only a shard accepts the command");
                    sharding.shard.request(self.client.id, request);
                }
                ServerAction::BackgroundSave => core.state.snapshots.request(None),
                ServerAction::Compact => {
                    core.state.store.handle(idem_store::Event::Compact);
                    core.serving().advance_store();
                }
                ServerAction::Shutdown { now } => {
                    self.has_sent_shutdown = true;
                    core.state.shutdown.begin(now);
                    result = Err(Stopped::Closing);
                }
                ServerAction::SetPrimary(primary) => {
                    core.serving().drive(RoleEvent::ReplicaOf(primary));
                    // The next command must find the new role.
                    core.serving().tick_role();
                }
                ServerAction::PromoteWithoutLoss => {
                    core.serving().drive(RoleEvent::LosslessPromotion);
                    core.serving().tick_role();
                }
                ServerAction::SyncReplicas(change) => core.serving().drive(RoleEvent::SyncReplicas(change)),
                ServerAction::StartLink => {
                    self.becomes_link = true;
                    result = Err(Stopped::Closing);
                }
                ServerAction::Settle {
                    timeout,
                    replaces_snapshots,
                } => {
                    result = Err(self.block(core, Wait::Background, false));
                    core.serving()
                        .begin_settling(self.client.id, timeout, replaces_snapshots);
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
}
