//! Drives openraft on a node that belongs to a cluster, and routes requests to the leader.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use idem_cluster::register::{Register, VoterChange};
use idem_protocol::NodeId;
use idem_transport::NodeAddress;
use openraft::{RaftMetrics, SnapshotPolicy, Vote};
use tokio::sync::{oneshot, watch};

use crate::convert::Raft;
use crate::election::ElectionTimer;
use crate::log::Endpoint;
use crate::message::{Gossip, RaftStatus, Reply, Request};
use crate::network::{Network, answer};
use crate::peers::{Contacts, Peers};
use crate::runtime::Task;
use crate::state::{State, has_majority};
use crate::store::Store;
use crate::voters::{Planner, VoterStep, is_complete};

/// One relay is enough for one cut link. The limit ends a loop between nodes with outdated gossip.
const HOPS_MAX: u8 = 2;
/// openraft's own queue is unbounded.
const ANSWERS_MAX: usize = 64;
/// The leader abandons a change that was not repeated for this time.
const CHANGE_AGE_MAX: Duration = Duration::from_secs(1);
/// The leader rejects the addition of a node that it cannot reach after this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The leader does not repeat a step sooner. A step that fails at once would otherwise spin.
const REPEAT_AFTER: Duration = Duration::from_millis(20);

fn raft_config() -> openraft::Config {
    openraft::Config {
        heartbeat_interval: 100,
        // `ElectionTimer` starts the elections, so these timeouts only set the leader lease.
        enable_elect: false,
        election_timeout_min: 110,
        election_timeout_max: 120,
        // Every write stores the whole log.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(8),
        max_in_snapshot_log_to_keep: 2,
        max_payload_entries: 8,
        ..openraft::Config::default()
    }
}

/// The operator's change that the leader works on.
struct Requested {
    change: VoterChange,
    first_at: Instant,
    last_at: Instant,
}

pub(crate) struct Running {
    id: NodeId,
    process: u64,
    raft: Raft,
    metrics: watch::Receiver<RaftMetrics<NodeId, Endpoint>>,
    store: Store,
    peers: Peers,
    timer: ElectionTimer,
    answers: Vec<Task>,
    pub status: RaftStatus,
    /// This node and the nodes that have links to it in both directions.
    reachable: BTreeSet<NodeId>,
    /// The register's primary reports that it acts.
    is_primary_acting: bool,
    /// The leader, or a peer of the leader.
    next_hop: Option<NodeId>,
    // Only a leader uses the remaining fields.
    proposal: Option<Register>,
    requested: Option<Requested>,
    appending: Option<(Vote<NodeId>, Task)>,
    change_at: Instant,
}

impl Running {
    pub(crate) async fn start(process: u64, store: Store, peers: Peers) -> Result<Running, String> {
        let id = store.image().node;
        let config = Arc::new(raft_config().validate().expect("the constants are valid"));
        let network = Network {
            peers: peers.clone(),
            store: store.clone(),
        };
        let raft = Raft::new(id, config, network, store.clone(), store.clone())
            .await
            .map_err(|error| error.to_string())?;
        Ok(Running {
            id,
            process,
            metrics: raft.metrics(),
            raft,
            store,
            peers,
            timer: ElectionTimer::new(Instant::now()),
            answers: Vec::new(),
            status: RaftStatus::default(),
            reachable: BTreeSet::new(),
            is_primary_acting: false,
            next_hop: None,
            proposal: None,
            requested: None,
            appending: None,
            change_at: Instant::now(),
        })
    }

    pub(crate) async fn stop(self) {
        let _ = self.raft.shutdown().await;
    }

    /// Waits until Raft has changed its role or applied an entry since the last step. Fails if Raft has ended.
    pub(crate) async fn changed(&mut self) -> Result<(), String> {
        let key = |metrics: &RaftMetrics<NodeId, Endpoint>| (metrics.state, metrics.last_applied);
        let old = key(&self.metrics.borrow());
        let has_ended = self
            .metrics
            .wait_for(|metrics| key(metrics) != old)
            .await
            .is_err();
        match &self.metrics.borrow().running_state {
            Err(error) => Err(error.to_string()),
            Ok(()) if has_ended => Err("its task has ended".to_owned()),
            Ok(()) => Ok(()),
        }
    }

    fn is_leader(&self) -> bool {
        self.status.leader_hops == Some(0)
    }

    /// A node that an empty directory has replaced at its address is not removed. Its volume may have been unmounted.
    fn is_removed(&self) -> bool {
        let (stored, address) = (self.store.raft(), &self.store.image().endpoint.address);
        stored.was_voter && stored.known.voter_at(address).is_none()
    }

    /// The addresses that this node needs links to.
    pub(crate) fn addresses(&self) -> BTreeSet<NodeAddress> {
        if self.is_removed() {
            return BTreeSet::new();
        }
        let mut addresses = self.store.raft().known.addresses();
        // A change of the voters takes effect before it is committed.
        addresses.extend(
            self.metrics
                .borrow()
                .membership_config
                .nodes()
                .map(|(_, node)| node.address.clone()),
        );
        if let Some(VoterChange::Add(address)) = self.requested.as_ref().map(|requested| &requested.change) {
            addresses.insert(address.clone());
        }
        addresses
    }

    /// The node's condition, for the log.
    pub(crate) fn condition(&self) -> String {
        let known = &self.store.raft().known;
        let next_hop = self.next_hop.and_then(|id| known.endpoints().get(&id));
        match next_hop.map(|node| &node.address) {
            _ if self.is_removed() => "this node was removed from the cluster; stop it".to_owned(),
            _ if !known.is_voter(self.id) => "this node is waiting to become a voter".to_owned(),
            _ if self.is_leader() => "this node is the Raft leader".to_owned(),
            Some(address) if self.status.leader_hops.is_some() => format!("the Raft leader is {address}"),
            Some(address) => format!("the Raft leader is reachable only through {address}"),
            None => "no Raft leader is reachable; the register needs a majority of the voters to change"
                .to_owned(),
        }
    }

    pub(crate) fn serve(&mut self, request: Request, reply: oneshot::Sender<Reply>) {
        self.answers.retain(Task::is_running);
        let committed = self.store.raft().known.applied;
        match request {
            Request::Propose(proposal, hops) => self.propose(proposal, hops),
            Request::Change(change, hops) => self.request_change(change, hops, reply),
            // The local log may be an old copy. It must not help a candidate that lacks a committed entry.
            Request::Vote(vote) if vote.last_log_id < Some(committed) => {}
            _ if self.answers.len() >= ANSWERS_MAX => {}
            request => {
                let answered = answer(self.raft.clone(), request);
                self.answers.push(Task::spawn(async {
                    if let Some(answer) = answered.await {
                        let _ = reply.send(answer);
                    }
                }));
            }
        }
    }

    pub(crate) fn propose(&mut self, proposal: Register, hops: u8) {
        if proposal.version <= self.store.raft().known.register.version {
            return;
        }
        if self.is_leader() {
            self.proposal = Some(proposal);
        } else if let Some(next) = self.next_hop.filter(|_| hops < HOPS_MAX) {
            self.peers.send(next, Request::Propose(proposal, hops + 1));
        }
    }

    /// Only a rejection gets a reply. A change is ignored while the leader works on another one.
    pub(crate) fn request_change(&mut self, change: VoterChange, hops: u8, reply: oneshot::Sender<Reply>) {
        if !self.is_leader() {
            if let Some(next) = self.next_hop.filter(|_| hops < HOPS_MAX) {
                self.peers.forward(next, Request::Change(change, hops + 1), reply);
            }
            return;
        }
        let now = Instant::now();
        let requested = self.requested.get_or_insert(Requested {
            change: change.clone(),
            first_at: now,
            last_at: now,
        });
        if requested.change != change {
            return;
        }
        requested.last_at = now;
        let first_at = requested.first_at;
        let (state, contacts) = (&self.store.raft().known, &self.peers.contacts());
        let mut rejection = self.planner(state, contacts).step_of(&change).err();
        if let VoterChange::Add(address) = &change
            && let Some(Err(reason)) = contacts.get(address)
            && now >= first_at + CONNECT_TIMEOUT
            && !state.addresses().contains(address)
        {
            rejection = Some(format!(
                "it is unreachable ({reason}). Start an empty node there with --cluster-nodes"
            ));
        }
        // The entry in progress may be this very change, which a rejection could not undo.
        if let Some(reason) = rejection.filter(|_| self.is_idle()) {
            self.requested = None;
            let _ = reply.send(Reply::Rejected(reason));
        }
    }

    /// Without `can_work`, the node leaves the leadership to another one. `is_primary` is from this node's status.
    pub(crate) async fn step(&mut self, contacts: &Contacts, can_work: bool, is_primary: bool, now: Instant) {
        let peers = self.observe(contacts, can_work);
        // The other voters reject every candidate while they get heartbeats.
        self.raft.runtime_config().heartbeat(can_work);
        let primary = self.store.raft().known.register.primary;
        let is_acting =
            |peer: &Rc<Gossip>| peer.id == primary && peer.status.is_some_and(|status| status.is_primary);
        self.is_primary_acting =
            (is_primary && primary == self.id) || contacts.values().flatten().any(is_acting);
        let is_voter = self
            .metrics
            .borrow()
            .membership_config
            .voter_ids()
            .any(|id| id == self.id);
        self.status.can_lead &= is_voter;
        if self.timer.is_due(self.id, self.status, &peers, now) {
            // `changed` reports a failure of Raft.
            let _ = self.raft.trigger().elect().await;
        }
        let vote = self.metrics.borrow().vote;
        self.appending
            .take_if(|(old, task)| *old != vote || !task.is_running());
        self.requested.take_if(|old| {
            now >= old.last_at + CHANGE_AGE_MAX || is_complete(&old.change, &self.store.raft().known)
        });
        if !self.is_leader() {
            self.proposal = None;
        } else if self.is_idle() {
            self.appending = self
                .append_proposal()
                .or_else(|| self.change_voters(contacts, now))
                .map(|task| (vote, task));
        }
    }

    /// Updates the status and the route. Returns the reachable peers.
    fn observe(&mut self, contacts: &Contacts, can_work: bool) -> Vec<(NodeId, RaftStatus)> {
        let (stored, metrics) = (self.store.raft(), self.metrics.borrow());
        let linked = contacts
            .values()
            .flatten()
            .filter(|peer| peer.hears.get(&self.id) == Some(&self.process));
        let peers: Vec<_> = linked
            .filter_map(|peer| Some((peer.id, peer.raft_in(stored.known.incarnation)?)))
            .collect();
        self.reachable = peers.iter().map(|(id, _)| *id).chain([self.id]).collect();
        let route = peers
            .iter()
            .filter_map(|(id, peer)| Some((peer.leader_hops?, Reverse(peer.vote), *id)))
            .min();
        self.next_hop = route.map(|(.., id)| id);

        let voter_sets = metrics.membership_config.membership().get_joint_config();
        let can_lead = voter_sets
            .iter()
            .all(|voters| has_majority(voters, &self.reachable))
            && stored.last_log() >= stored.known.applied
            && can_work
            && !self.store.is_stalled()
            && !self.is_removed();
        let leader_hops = match route {
            _ if can_lead && metrics.state.is_leader() && metrics.vote.leader_id == stored.vote.into() => {
                Some(0)
            }
            Some((0, ..)) => Some(1),
            _ => None,
        };
        self.status = RaftStatus {
            vote: stored.vote,
            last_log: stored.last_log(),
            was_voter: stored.was_voter,
            can_lead,
            leader_hops,
            // Only an election needs this flag, and each change of it causes gossip.
            is_writing: leader_hops.is_none() && !self.store.is_durable() && !self.store.is_stalled(),
        };
        peers
    }

    /// A leader appends only when its whole log is applied. Its checks then see the latest state, and its log stays bounded.
    fn is_idle(&self) -> bool {
        self.appending.is_none()
            && self.metrics.borrow().last_applied == Some(self.store.raft().last_log().into())
    }

    fn append_proposal(&mut self) -> Option<Task> {
        let (proposal, known) = (self.proposal.take()?, &self.store.raft().known);
        // A node must not become the primary during its removal.
        let stays = known
            .next_voters()
            .map_or(known.is_voter(proposal.primary), |next| {
                next.contains(&proposal.primary)
            });
        let is_valid =
            known.register.accepts(&proposal) && (stays || proposal.primary == known.register.primary);
        let raft = self.raft.clone();
        is_valid.then(|| Task::spawn(async move { drop(raft.client_write(proposal).await) }))
    }

    fn planner<'a>(&'a self, state: &'a State, contacts: &'a Contacts) -> Planner<'a> {
        Planner {
            state,
            contacts,
            reachable: &self.reachable,
            is_primary_acting: self.is_primary_acting,
        }
    }

    fn change_voters(&mut self, contacts: &Contacts, now: Instant) -> Option<Task> {
        if now < self.change_at {
            return None;
        }
        self.change_at = now + REPEAT_AFTER;
        let state = &self.store.raft().known;
        let planner = self.planner(state, contacts);
        match planner.next_step(self.requested.as_ref().map(|requested| &requested.change)) {
            VoterStep::Wait => None,
            VoterStep::Invite(id) => {
                self.peers.send(id, Request::Invite(state.clone()));
                None
            }
            VoterStep::Append(change) => {
                let raft = self.raft.clone();
                Some(Task::spawn(async move {
                    drop(raft.change_membership(change, false).await)
                }))
            }
        }
    }
}
