//! The outputs to the server: events, log lines, and the outcome of an operator's change.

use std::time::{Duration, Instant};

use idem_cluster::register::{Topology, VoterChange};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::message::Reply;
use crate::running::Running;
use crate::state::State;
use crate::voters::is_complete;
use crate::{Done, Event};

/// A shorter condition is not logged. Nodes that start together would otherwise log each step.
const LOG_AFTER: Duration = Duration::from_millis(500);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(9);
const REPEAT_EVERY: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Reporter {
    subscriber: Option<Box<dyn Fn(Event) + Send>>,
    /// The topology or the refusal that a new subscriber gets first.
    current: Option<Event>,
    conflict: Option<Event>,
    condition: Option<(String, Instant)>,
    logged: String,
}

impl Reporter {
    pub(crate) fn subscribe(&mut self, subscriber: Box<dyn Fn(Event) + Send>) {
        self.current
            .iter()
            .chain(&self.conflict)
            .cloned()
            .for_each(&subscriber);
        self.subscriber = Some(subscriber);
    }

    pub(crate) fn send(&self, event: Event) {
        if let Some(subscriber) = &self.subscriber {
            subscriber(event);
        }
    }

    /// Sends a topology or a refusal, unless it is the current one.
    pub(crate) fn set(&mut self, event: Event) {
        if self.current.as_ref() != Some(&event) {
            self.current = Some(event.clone());
            self.send(event);
        }
    }

    /// Only the end of the process ends a conflict.
    pub(crate) fn set_conflict(&mut self, text: String) {
        if !self.has_conflict() {
            self.conflict = Some(Event::Conflict(text.clone()));
            self.send(Event::Conflict(text));
        }
    }

    pub(crate) fn has_conflict(&self) -> bool {
        self.conflict.is_some()
    }

    pub(crate) fn set_topology(&mut self, topology: Topology) {
        if !matches!(&self.current, Some(Event::Topology(old)) if old.voters == topology.voters) {
            let voters: Vec<String> = topology
                .voters
                .iter()
                .map(|voter| format!("{} ({})", voter.address, voter.id))
                .collect();
            tracing::info!("voters of cluster {}: {}", topology.cluster, voters.join(", "));
            if topology.voters.len() < 3 {
                tracing::warn!(
                    "the cluster has only two voters and survives no failure; add a node with NODES ADD"
                );
            }
        }
        self.set(Event::Topology(topology));
    }

    /// Logs the node's condition once.
    pub(crate) fn set_condition(&mut self, text: String, now: Instant) {
        match &self.condition {
            Some((old, since)) if *old == text => {
                if now >= *since + LOG_AFTER && self.logged != text {
                    tracing::info!("{text}");
                    self.logged = text;
                }
            }
            _ => self.condition = Some((text, now)),
        }
    }
}

/// A change that an operator has requested on this node. The node repeats it to the leader until its own topology shows it.
pub(crate) struct Operation {
    change: VoterChange,
    done: Done,
    deadline: Instant,
    repeat_at: Instant,
    reply: oneshot::Receiver<Reply>,
}

impl Operation {
    pub(crate) fn new(change: VoterChange, done: Done, now: Instant) -> Operation {
        Operation {
            change,
            done,
            deadline: now + CHANGE_TIMEOUT,
            repeat_at: now,
            reply: oneshot::channel().1,
        }
    }

    pub(crate) fn check(&self, state: &State) -> Result<(), String> {
        let reason = match &self.change {
            VoterChange::Add(address) if state.voter_at(address).is_some() => {
                "that address is already a voter. An empty node there joins automatically"
            }
            VoterChange::Remove(id) if !state.is_voter(*id) => "no voter has that id. NODES lists the ids",
            _ => return Ok(()),
        };
        Err(reason.to_owned())
    }

    /// Returns the outcome, once there is one.
    pub(crate) fn poll(
        &mut self,
        state: &State,
        running: &mut Running,
        now: Instant,
    ) -> Option<Result<(), String>> {
        if is_complete(&self.change, state) {
            return Some(Ok(()));
        }
        match self.reply.try_recv() {
            Ok(Reply::Rejected(reason)) => return Some(Err(reason)),
            Err(TryRecvError::Closed) if now >= self.repeat_at => {
                let (sender, reply) = oneshot::channel();
                (self.reply, self.repeat_at) = (reply, now + REPEAT_EVERY);
                running.request_change(self.change.clone(), 0, sender);
            }
            _ => {}
        }
        (now >= self.deadline).then(|| Err("timed out. A majority of the voters must be reachable. The change may still complete; check NODES".to_owned()))
    }

    pub(crate) fn finish(self, outcome: Result<(), String>) {
        (self.done)(outcome.map_err(|reason| match self.change {
            VoterChange::Add(address) => format!("cannot add {address}: {reason}"),
            VoterChange::Remove(id) => format!("cannot remove node {id}: {reason}"),
        }));
    }
}
