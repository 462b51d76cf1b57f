//! The leader's changes of the voters, including the replacement of a wiped node (rule 9).
//!
//! Each step follows from the committed state and the gossip, so a new leader continues where the old one stopped.
//!
//! A replacement is one joint change, from {A, B, old} to {A, B, new}, and A and B are a majority throughout. With four voters
//! in between, a second wipe of the same machine would leave no majority.

use std::collections::{BTreeMap, BTreeSet};

use idem_cluster::register::{Voter, VoterChange, minimum_members};
use idem_protocol::NodeId;
use openraft::ChangeMembers;

use crate::forming::{Applicant, check_invitation};
use crate::log::Endpoint;
use crate::message::{Gossip, Phase};
use crate::peers::Contacts;
use crate::state::{State, VOTERS_MAX, has_majority, voter};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VoterStep {
    /// The new node is not connected, or is catching up.
    Wait,
    Invite(NodeId),
    Append(ChangeMembers<NodeId, Endpoint>),
}

pub(crate) fn is_complete(change: &VoterChange, state: &State) -> bool {
    state.next_voters().is_none()
        && match change {
            VoterChange::Add(address) => state.voter_at(address).is_some(),
            VoterChange::Remove(id) => !state.is_voter(*id),
        }
}

pub(crate) struct Planner<'a> {
    pub state: &'a State,
    pub contacts: &'a Contacts,
    /// The leader and the nodes that have links to it in both directions.
    pub reachable: &'a BTreeSet<NodeId>,
    pub is_primary_acting: bool,
}

impl Planner<'_> {
    pub(crate) fn next_step(&self, requested: Option<&VoterChange>) -> VoterStep {
        if let Some(voters) = self.state.next_voters() {
            return VoterStep::Append(ChangeMembers::ReplaceAllVoters(voters.clone()));
        }
        let mut learners: BTreeSet<NodeId> = self.state.endpoints().keys().copied().collect();
        learners.retain(|id| !self.state.is_voter(*id));
        let mut steps: Vec<VoterStep> = requested
            .and_then(|change| self.step_of(change).ok())
            .into_iter()
            .collect();
        for peer in self.contacts.values().flatten() {
            let address = &peer.endpoint.address;
            let is_successor = self.state.voter_at(address).is_some_and(|old| old != peer.id);
            if is_successor {
                steps.extend(self.admit(peer));
            }
            if is_successor || matches!(requested, Some(VoterChange::Add(added)) if added == address) {
                learners.remove(&peer.id);
            }
        }
        // These learners were wiped or stopped, or their change has timed out.
        if !learners.is_empty() {
            return VoterStep::Append(ChangeMembers::RemoveNodes(learners));
        }
        steps
            .into_iter()
            .find(|step| *step != VoterStep::Wait)
            .unwrap_or(VoterStep::Wait)
    }

    /// The next step of an operator's change, or the reason to reject the change.
    pub(crate) fn step_of(&self, change: &VoterChange) -> Result<VoterStep, String> {
        if self.state.next_voters().is_some() || is_complete(change, self.state) {
            return Ok(VoterStep::Wait);
        }
        let mut voters = self.state.voters();
        match change {
            VoterChange::Add(_) if voters.len() >= VOTERS_MAX => Err(format!(
                "a cluster has at most {VOTERS_MAX} voters. Remove a node first"
            )),
            VoterChange::Add(address) => match self.contacts.get(address) {
                Some(Ok(peer)) => self.admit(peer),
                _ => Ok(VoterStep::Wait),
            },
            VoterChange::Remove(id) if *id == self.state.register.primary => {
                Err("it is the primary. Move the primary with FAILOVER first".to_owned())
            }
            VoterChange::Remove(id) => {
                voters.retain(|voter| voter.id != *id);
                change_to(&voters, self.reachable)
            }
        }
    }

    fn admit(&self, peer: &Gossip) -> Result<VoterStep, String> {
        if let Some(old) = self.state.voter_at(&peer.endpoint.address)
            && !self.state.register.can_replace(old, self.is_primary_acting)
        {
            return Ok(VoterStep::Wait);
        }
        let mut voters = self.state.voters();
        voters.retain(|voter| voter.address != peer.endpoint.address.client);
        voters.push(voter(peer.id, &peer.endpoint));
        let promotion = change_to(&voters, &(self.reachable | &BTreeSet::from([peer.id])))?;
        if let Phase::Forming(forming) = &peer.phase {
            check_invitation(
                Applicant {
                    id: peer.id,
                    endpoint: &peer.endpoint,
                    forming,
                },
                self.state,
            )?;
            return Ok(VoterStep::Invite(peer.id));
        }
        let raft = peer
            .raft_in(self.state.incarnation)
            .ok_or("it belongs to another cluster. Start it with an empty directory")?;
        // A replaced directory that returns to its address has kept its votes, like a node that was down.
        if raft.was_voter && self.state.voter_at(&peer.endpoint.address).is_none() {
            return Err("it was removed from this cluster. Start it with an empty directory".to_owned());
        }
        if !self.state.endpoints().contains_key(&peer.id) {
            return Ok(VoterStep::Append(ChangeMembers::AddNodes(BTreeMap::from([(
                peer.id,
                peer.endpoint.clone(),
            )]))));
        }
        let has_caught_up =
            Some(raft.last_log) >= self.state.nodes.log_id && self.reachable.contains(&peer.id);
        Ok(if has_caught_up { promotion } else { VoterStep::Wait })
    }
}

fn change_to(voters: &[Voter], reachable: &BTreeSet<NodeId>) -> Result<VoterStep, String> {
    let ids: BTreeSet<NodeId> = voters.iter().map(|voter| voter.id).collect();
    let minimum = minimum_members(voters);
    if ids.len() < 2 {
        Err("a cluster needs at least two voters. Add a node first".to_owned())
    } else if voters.iter().filter(|voter| !voter.is_witness).count() < minimum {
        Err(format!(
            "the data nodes would be fewer than the minimum of {minimum}. Add a data node first"
        ))
    } else if !has_majority(&ids, reachable) {
        Err(
            "no majority of the remaining voters is reachable. Start or remove the nodes that are down first"
                .to_owned(),
        )
    } else {
        Ok(VoterStep::Append(ChangeMembers::ReplaceAllVoters(ids)))
    }
}
