//! Runs `FAILOVER`, `NODES ADD` and `NODES REMOVE`. Each one ends with a reply: by its outcome, a deadline or shutdown.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use idem_cluster::failover::SwitchoverError;
use idem_protocol::NodeId;
use idem_replica::Address;

use super::state::timeouts;
use crate::clients::{Client, DeferredResult};
use crate::core::Core;
use crate::core::events::Event;

/// FAILOVER waits for this time plus the failover timeout, because its proposal can still succeed after the pause.
const SWITCHOVER_PAUSE: Duration = Duration::from_secs(1);

/// The Raft thread normally reports a failure earlier, with its reason.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(30);

const UNDECIDED: &str = "The change may still take effect; check NODES";

/// A change that an operator has requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Move the primary to this node, or to the most current member.
    Switchover(Option<NodeId>),
    /// Make the empty node at this address a voter.
    Add(Address),
    /// Remove this voter.
    Remove(NodeId),
}

/// At most one change per client. The numbers keep a late outcome from answering the client's next command.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    by_number: BTreeMap<u64, Pending>,
    last_number: u64,
}

impl PendingChanges {
    pub(super) fn has_client(&self, id: u64) -> bool {
        self.by_number.values().any(|pending| pending.client == id)
    }
}

#[derive(Debug)]
struct Pending {
    client: u64,
    deadline: Instant,
    /// The target of a switchover, and the epoch in which it began.
    switchover: Option<(NodeId, u64)>,
}

impl Core {
    /// Starts `change`. The client gets the outcome as its deferred result.
    pub(crate) fn begin_change(&mut self, change: Change, client: &Client) {
        if self.is_closing() {
            let error = "this node is stopping or restarting; the cluster was not changed";
            return client.set_deferred_result(Err(error.to_owned()));
        }
        let (events, failover) = (self.events.clone(), timeouts(self.config.options()).failover);
        let cluster = self.cluster();
        cluster.changes.last_number += 1;
        let number = cluster.changes.last_number;
        // A send fails only after the shard has stopped.
        let done = Box::new(move |result| drop(events.send(Event::VotersChanged(number, result))));
        let mut pending = Pending {
            client: client.id,
            deadline: Instant::now() + VOTERS_TIMEOUT,
            switchover: None,
        };
        match change {
            Change::Add(address) => cluster.consensus.add_voter(address.to_string(), done),
            Change::Remove(node) => cluster.consensus.remove_voter(node, done),
            Change::Switchover(target) => match cluster.coordinator.begin_switchover(target) {
                Ok(target) => {
                    pending.switchover = Some((target, cluster.view.register.epoch));
                    pending.deadline = Instant::now() + SWITCHOVER_PAUSE + failover;
                }
                Err(error) => return client.set_deferred_result(Err(self.explain(error))),
            },
        }
        cluster.changes.by_number.insert(number, pending);
    }

    fn explain(&self, error: SwitchoverError) -> String {
        match self.overview().living_primary() {
            Some(primary) if error == SwitchoverError::NotPrimary => {
                format!("{error}; send FAILOVER to {}", primary.address)
            }
            _ => format!("{error}; check NODES"),
        }
    }

    pub(crate) fn finish_change(&mut self, number: u64, result: DeferredResult) {
        if let Some(pending) = self.cluster().changes.by_number.remove(&number)
            && let Some(client) = self.clients.get(pending.client)
        {
            // The text may come from another node.
            client.set_deferred_result(result.map_err(|text| text.replace(char::is_control, " ")));
        }
    }

    /// Replies to the commands whose outcome or deadline has come.
    pub(super) fn check_changes(&mut self, now: Instant) {
        let pending = self.overview().cluster.changes.by_number.iter();
        let ended: Vec<_> = pending
            .filter_map(|(number, pending)| Some((*number, self.outcome(pending, now)?)))
            .collect();
        for (number, result) in ended {
            self.finish_change(number, result);
        }
    }

    fn outcome(&self, pending: &Pending, now: Instant) -> Option<DeferredResult> {
        let overview = self.overview();
        let (cluster, epoch) = (overview.cluster, overview.cluster.view.register.epoch);
        let error = match (pending.switchover, overview.living_primary()) {
            (Some((target, _)), Some(primary)) if primary.id == target => return Some(Ok(())),
            (Some((target, old_epoch)), Some(primary)) if epoch > old_epoch => {
                format!(
                    "{} became the primary instead of {}",
                    primary.address,
                    cluster.name(target)
                )
            }
            _ if self.is_closing() => format!("this node is stopping or restarting. {UNDECIDED}"),
            _ if now < pending.deadline => return None,
            (Some((target, old_epoch)), _) if epoch == old_epoch => {
                format!(
                    "the switchover to {} timed out: a member or the register did not answer. {UNDECIDED}",
                    cluster.name(target)
                )
            }
            (Some((target, _)), _) => {
                format!(
                    "this node is no longer the primary, but {} has not taken over; check NODES",
                    cluster.name(target)
                )
            }
            (None, _) => format!("the voters did not answer in time. {UNDECIDED}"),
        };
        Some(Err(error))
    }
}
