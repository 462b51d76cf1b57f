//! A primary does not remove and add a slow or late node in a loop. Each round would delay replies, but lose nothing.
//!
//! A loop is the second early addition of a node in one epoch, by a primary that does not need the node.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_cluster::failover::RemovalReason;
use idem_cluster::role::Overview;
use idem_protocol::NodeId;

use crate::sim::env::Env;
use crate::sim::mix::name;
use crate::sim::proposal::Proposal;

/// By epoch and node.
#[derive(Default)]
pub(in crate::sim) struct Rejoins(BTreeMap<(u64, NodeId), History>);

#[derive(Default)]
struct History {
    removed_at: Option<Duration>,
    early_additions: u32,
}

impl Rejoins {
    /// Checks a proposal as it leaves its `sender`.
    pub(in crate::sim) fn check(
        &mut self,
        env: &mut Env<'_>,
        sender: Overview<'_>,
        proposal: &Proposal,
    ) -> Result<(), String> {
        let new = &proposal.register;
        let (old, rows, now) = (&sender.topology().register, sender.rows(), env.boot_time());
        if (new.epoch, new.version) != (old.epoch, old.version + 1) {
            return Ok(());
        }
        let changed = &old.members ^ &new.members;
        for row in rows.iter().filter(|row| changed.contains(&row.id)) {
            let history = self.0.entry((old.epoch, row.id)).or_default();
            if old.members.contains(&row.id) {
                let is_first = history.removed_at.replace(now).is_none();
                env.coverage.slow_removals +=
                    u64::from(is_first && row.removal_reason == Some(RemovalReason::Slow));
            } else if let Some(at) = history.removed_at.take() {
                let has_delayed = matches!(
                    row.removal_reason,
                    Some(RemovalReason::Slow | RemovalReason::Late)
                );
                history.early_additions +=
                    u32::from(has_delayed && !proposal.lacked_members && now - at < env.timeouts.rejoin);
                if history.early_additions > 1 {
                    return Err(format!(
                        "{} returns again, {:?} after its removal",
                        name(row.id),
                        now - at
                    ));
                }
            }
        }
        Ok(())
    }
}
