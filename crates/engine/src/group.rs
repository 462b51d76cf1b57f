//! Decides which commands may join the open commit group.
//!
//! Records of many sessions share one group and one sync. An eligible command changes one key and logs about as many
//! bytes as it received. Any other command closes the open group first and starts a new one.

use idem_protocol::command::CommandSpec;

use crate::session::Session;

/// Whether the command's record may join the open group. Eligibility is a reviewed column of the command table, never
/// derived from the write flag. Sessions with subscriptions never join.
pub fn eligible(session: &Session, command: &CommandSpec) -> bool {
    command.joins_group && !session.subscribed
}
