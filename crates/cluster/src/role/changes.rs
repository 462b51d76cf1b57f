//! Tracks `FAILOVER`, `NODES ADD` and `NODES REMOVE`. Each one gets an answer: by its outcome, a deadline or shutdown.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_protocol::NodeId;
use idem_protocol::horizon::HorizonCause;

use super::control_change::ControlChange;
use super::effect::{Effect, Level};
use super::event::Change;
use super::local::Local;
use crate::failover::{Coordinator, SwitchoverError};
use crate::register::Topology;

/// FAILOVER waits for this time plus the failover timeout, because its proposal can still succeed after the pause.
const SWITCHOVER_PAUSE: Duration = Duration::from_secs(1);

/// The Raft thread normally reports a failure earlier, with its reason.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(30);

const UNDECIDED: &str = "The change may still take effect; check NODES";

/// At most one change per client. The numbers keep a late outcome from answering the client's next command.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    by_number: BTreeMap<u64, Pending>,
    last_number: u64,
}

#[derive(Debug)]
struct Pending {
    client: u64,
    deadline: Duration,
    /// The target of a switchover, and the epoch in which it began.
    switchover: Option<(NodeId, u64)>,
}

impl PendingChanges {
    pub(super) fn clients(&self) -> impl Iterator<Item = u64> {
        self.by_number.values().map(|pending| pending.client)
    }

    /// `primary` is the address of the living primary.
    pub(super) fn begin(
        &mut self,
        client: u64,
        change: Change,
        coordinator: &mut Coordinator,
        primary: Option<String>,
        local: &mut Local,
    ) {
        self.last_number += 1;
        let begun = match change {
            _ if local.is_closing => {
                Err("this node is stopping or restarting; the cluster was not changed".to_owned())
            }
            Change::Voters(change) => {
                local.emit(Effect::ChangeVoters(self.last_number, change));
                Ok((VOTERS_TIMEOUT, None))
            }
            Change::Force => match primary {
                Some(primary) => Err(format!(
                    "{primary} is a working primary; FAILOVER FORCE is not needed"
                )),
                None if !coordinator.lacks_proof() => Err(
                    "FAILOVER FORCE works only on a member whose INFO has cluster_waits_for_member:1"
                        .to_owned(),
                ),
                None => {
                    let timeout = SWITCHOVER_PAUSE + local.inputs.timeouts.failover;
                    local.emit(Effect::Store(ControlChange::ForcedFailover));
                    local.horizon_due = Some(HorizonCause::ForcedFailover);
                    coordinator.force_election(timeout);
                    local.log(Level::Warn, "FAILOVER FORCE: this node asks for the next epoch. Writes that only another member has are lost");
                    Ok((timeout, Some((local.id, coordinator.rules().register().epoch))))
                }
            },
            Change::Switchover(target) => match (coordinator.begin_switchover(target), primary) {
                (Ok(target), _) => Ok((
                    SWITCHOVER_PAUSE + local.inputs.timeouts.failover,
                    Some((target, coordinator.rules().register().epoch)),
                )),
                (Err(error @ SwitchoverError::NotPrimary), Some(primary)) => {
                    Err(format!("{error}; send FAILOVER to {primary}"))
                }
                (Err(error), _) => Err(format!("{error}; check NODES")),
            },
        };
        match begun {
            Ok((timeout, switchover)) => {
                let deadline = local.inputs.now + timeout;
                let pending = Pending {
                    client,
                    deadline,
                    switchover,
                };
                self.by_number.insert(self.last_number, pending);
            }
            Err(error) => answer(client, Err(error), local),
        }
    }

    pub(super) fn finish(&mut self, number: u64, result: Result<(), String>, local: &mut Local) {
        if let Some(pending) = self.by_number.remove(&number) {
            answer(pending.client, result, local);
        }
    }

    /// Answers the changes whose outcome or deadline has come. `primary` is the living primary.
    pub(super) fn check(&mut self, topology: &Topology, primary: Option<NodeId>, local: &mut Local) {
        self.by_number.retain(|_, pending| {
            let Some(result) = pending.outcome(topology, primary, local) else {
                return true;
            };
            answer(pending.client, result, local);
            false
        });
    }
}

fn answer(client: u64, result: Result<(), String>, local: &mut Local) {
    // The text may come from another node.
    let result = result.map_err(|text| text.replace(char::is_control, " "));
    local.emit(Effect::Answer { client, result });
}

impl Pending {
    fn outcome(
        &self,
        topology: &Topology,
        primary: Option<NodeId>,
        local: &Local,
    ) -> Option<Result<(), String>> {
        let epoch = topology.register.epoch;
        let name = |node| topology.name(node);
        let error = match (self.switchover, primary) {
            (Some((target, _)), Some(primary)) if primary == target => return Some(Ok(())),
            (Some((target, old_epoch)), Some(primary)) if epoch > old_epoch => {
                format!("{} became the primary instead of {}", name(primary), name(target))
            }
            _ if local.is_closing => format!("this node is stopping or restarting. {UNDECIDED}"),
            _ if local.inputs.now < self.deadline => return None,
            (Some((target, old_epoch)), _) if epoch == old_epoch => format!(
                "the switchover to {} timed out: a member or the register did not answer. {UNDECIDED}",
                name(target)
            ),
            (Some((target, _)), _) => format!(
                "this node is no longer the primary, but {} has not become the primary; check NODES",
                name(target)
            ),
            (None, _) => format!("the voters did not answer in time. {UNDECIDED}"),
        };
        Some(Err(error))
    }
}
