//! The loop of the Raft thread. It never waits for the disk or for a peer, so gossip continues during a sync.
//!
//! ```text
//! the server's calls ─────────┐            ┌─▶ events for the server
//! gossip (outgoing links) ────┤            ├─▶ gossip (incoming links)
//! requests (incoming links) ──┼─▶ step() ──┼─▶ requests (outgoing links)
//! openraft, the store, a tick ┘            └─▶ elections and entries (openraft)
//! ```

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use idem_cluster::register::{NodeStatus, Problem};
use idem_protocol::NodeId;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use crate::forming::{self, Applicant, Decision};
use crate::inbound::Inbound;
use crate::log::Endpoint;
use crate::mailbox::{Mailbox, Orders};
use crate::message::{Forming, Gossip, Phase, Request, urgent_part};
use crate::peers::{Contacts, News, Peers, Pending};
use crate::report::{Operation, Reporter};
use crate::running::Running;
use crate::store::Store;
use crate::{Config, Event};

const TICK_EVERY: Duration = Duration::from_millis(50);
/// Unchanged gossip is repeated at every second tick.
const GOSSIP_AFTER: Duration = Duration::from_millis(75);
const STATUS_AGE_MAX: Duration = Duration::from_millis(300);
/// A refused node waits this long for its peers to receive its gossip. They may have to refuse too.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(2);
const QUEUED_MAX: usize = 16;

pub(crate) struct Node {
    id: NodeId,
    /// See [`Gossip::process`].
    process: u64,
    /// A peer has reached this process at the node's address.
    is_reachable: bool,
    endpoint: Endpoint,
    mailbox: Arc<Mailbox>,
    store: Store,
    peers: Peers,
    inbound: Inbound,
    received: mpsc::Receiver<News>,
    requests: mpsc::Receiver<Pending>,
    reporter: Reporter,
    forming: Forming,
    auto_init: bool,
    refusal: Option<(String, Instant)>,
    /// Present once the node's place in a cluster is durable.
    running: Option<Running>,
    operation: Option<Operation>,
    sent: Option<(Gossip, Instant)>,
}

impl Node {
    pub(crate) fn new(config: &Config, store: Store, mailbox: Arc<Mailbox>) -> Node {
        let (gossip_sender, received) = mpsc::channel(QUEUED_MAX);
        let (request_sender, requests) = mpsc::channel(QUEUED_MAX);
        let image = store.image().clone();
        Node {
            id: image.node,
            process: RandomState::new().hash_one(0),
            is_reachable: false,
            endpoint: image.endpoint,
            mailbox,
            peers: Peers::new(config, store.clone(), gossip_sender),
            store,
            inbound: Inbound::new(request_sender),
            received,
            requests,
            reporter: Reporter::default(),
            forming: Forming {
                list: image.list,
                log_cluster: config.log_cluster,
                has_data: config.has_data,
                must_join: config.must_join,
                plan: image.plan,
            },
            auto_init: config.auto_init,
            refusal: None,
            running: None,
            operation: None,
            sent: None,
        }
    }

    /// Runs until the last handle is dropped, or until Raft fails.
    pub(crate) async fn run(mut self) -> Result<(), String> {
        let mut tick = interval(TICK_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut must_stop = false;
        while !must_stop {
            self.step().await?;
            tokio::select! {
                () = self.mailbox.wake.notified() => {
                    let orders = self.mailbox.take();
                    must_stop = orders.must_stop;
                    self.take_orders(orders);
                }
                Some(news) = self.received.recv() => match news {
                    News::Gossip(gossip) => self.take_gossip(&gossip),
                    News::Gone(id) => self.reporter.send(Event::Gone(id)),
                },
                Some(pending) = self.requests.recv() => self.take_request(pending),
                Some(changed) = async { Some(self.running.as_mut()?.changed().await) } => changed?,
                _ = tick.tick() => {}
            }
        }
        if let Some(operation) = self.operation {
            operation.finish(Err(
                "this node is shutting down. Check NODES on another node".to_owned()
            ));
        }
        drop(self.inbound);
        if let Some(running) = self.running {
            running.stop().await;
        }
        while !self.store.is_durable() {
            self.store.flush().await;
        }
        Ok(())
    }

    fn take_orders(&mut self, orders: Orders) {
        if let Some(subscriber) = orders.subscriber {
            self.reporter.subscribe(subscriber);
        }
        if orders.must_close_links {
            self.inbound.close_all();
            self.peers.connect_to(BTreeSet::new());
        }
        for (stream, input) in orders.connections {
            self.inbound.accept(stream, &input, &self.store.image());
        }
        if let Some((running, proposal)) = self.running.as_mut().zip(orders.proposal) {
            running.propose(proposal, 0);
        }
        for (change, done) in orders.changes {
            let operation = Operation::new(change, done, Instant::now());
            let checked = if self.running.is_none() || !self.store.raft().known.is_voter(self.id) {
                Err("this node is not a voter of a cluster. Send the command to a voter".to_owned())
            } else if self.operation.is_some() {
                Err("another change of the voters is in progress. Try again later".to_owned())
            } else {
                operation.check(&self.store.raft().known)
            };
            match checked {
                Ok(()) => self.operation = Some(operation),
                Err(_) => operation.finish(checked),
            }
        }
    }

    fn take_gossip(&mut self, gossip: &Gossip) {
        let (Some(_), Phase::Formed(state, _)) = (&self.running, &gossip.phase) else {
            return;
        };
        let conflict = self.store.raft().known.conflict_with(state);
        if let Some(text) = conflict {
            self.reporter
                .set_conflict(format!("this node and {} {text}", gossip.endpoint.address.client));
        }
        if self.reporter.has_conflict() {
            return;
        }
        self.store.learn(state);
        self.report_topology();
        let known = &self.store.raft().known;
        self.is_reachable |= gossip.hears.get(&self.id) == Some(&self.process);
        if let Some(status) = gossip.status
            && self.is_reachable
            && state.incarnation == known.incarnation
            && known.is_voter(gossip.id)
            && known.is_voter(self.id)
        {
            self.reporter.send(Event::Status(gossip.id, status));
        }
    }

    fn take_request(&mut self, (envelope, reply): Pending) {
        if envelope.to != self.id
            || !envelope.is_valid()
            || self.refusal.is_some()
            || self.reporter.has_conflict()
        {
            return;
        }
        if let Some(running) = &mut self.running {
            if envelope.incarnation == self.store.raft().known.incarnation {
                running.serve(envelope.request, reply);
            }
        } else if let Request::Invite(state) = envelope.request
            && self.store.image().raft.is_none()
            && forming::check_invitation(self.applicant(), &state).is_ok()
        {
            self.store.enter(state);
        }
    }

    fn applicant(&self) -> Applicant<'_> {
        Applicant {
            id: self.id,
            endpoint: &self.endpoint,
            forming: &self.forming,
        }
    }

    async fn step(&mut self) -> Result<(), String> {
        let (now, contacts) = (Instant::now(), self.peers.contacts());
        let status = self
            .mailbox
            .status()
            .filter(|(_, at)| now <= *at + STATUS_AGE_MAX);
        let status = status.map(|(status, _)| status);
        if self.running.is_none() && self.store.is_durable() {
            if self.store.image().raft.is_some() {
                self.running =
                    Some(Running::start(self.process, self.store.clone(), self.peers.clone()).await?);
            } else {
                self.form(&contacts, now);
            }
        }
        self.report_topology();
        if let Some(running) = &mut self.running {
            let outcome = self
                .operation
                .as_mut()
                .and_then(|operation| operation.poll(&self.store.raft().known, running, now));
            if let Some(outcome) = outcome
                && let Some(operation) = self.operation.take()
            {
                operation.finish(outcome);
            }
            // A conflict also ends this node's leadership, because its entries would replace those of the other side.
            let can_work = !self.reporter.has_conflict()
                && status.is_none_or(|status| status.problem != Some(Problem::Stalled));
            running
                .step(
                    &contacts,
                    can_work,
                    status.is_some_and(|status| status.is_primary),
                    now,
                )
                .await;
            self.peers.connect_to(running.addresses());
            let condition = if self.is_reachable
                || contacts.values().all(Result::is_err)
                || !self.store.raft().known.is_voter(self.id)
            {
                running.condition()
            } else {
                format!(
                    "no other node reaches this process at {}, so it stays passive. Check the address, the peer \
                     port and the firewall. A copy of another node's directory cannot join",
                    self.endpoint.address
                )
            };
            self.reporter.set_condition(condition, now);
        }
        self.send_gossip(&contacts, status, now);
        Ok(())
    }

    fn form(&mut self, contacts: &Contacts, now: Instant) {
        self.peers.connect_to(self.forming.list.iter().cloned().collect());
        self.forming.plan.clone_from(&self.store.image().plan);
        if let Some((reason, since)) = &self.refusal {
            let is_informed = |peer: &Rc<Gossip>| {
                peer.hears.contains_key(&self.id) || matches!(peer.phase, Phase::Formed(..))
            };
            if contacts.values().flatten().all(is_informed) || now >= *since + REFUSAL_DELAY_MAX {
                self.reporter.set(Event::Refused(reason.clone()));
            }
            return;
        }
        match forming::decide(self.applicant(), contacts, self.auto_init) {
            Decision::Wait(reason) => self.reporter.set_condition(reason, now),
            Decision::Refuse(reason) => self.refusal = Some((reason, now)),
            Decision::Store(plan) => self.store.set_plan(plan),
            Decision::Enter(state) => self.store.enter(state),
        }
    }

    fn report_topology(&mut self) {
        // To the server, a topology without this node means that the node was removed.
        if self.running.is_some() && self.store.raft().was_voter {
            self.reporter.set_topology(self.store.raft().known.topology());
        }
    }

    fn send_gossip(&mut self, contacts: &Contacts, status: Option<NodeStatus>, now: Instant) {
        let gossip = Gossip {
            id: self.id,
            process: self.process,
            endpoint: self.endpoint.clone(),
            hears: contacts
                .values()
                .flatten()
                .map(|peer| (peer.id, peer.process))
                .collect(),
            phase: match &self.running {
                Some(running) => Phase::Formed(self.store.raft().known.clone(), running.status),
                None => Phase::Forming(self.forming.clone()),
            },
            status,
        };
        let role = |gossip: &Gossip| gossip.status.map(urgent_part);
        let is_due = self.sent.as_ref().is_none_or(|(old, at)| {
            now >= *at + GOSSIP_AFTER
                || role(old) != role(&gossip)
                || old.hears != gossip.hears
                || old.phase != gossip.phase
        });
        if is_due {
            self.inbound.broadcast(gossip.clone());
            self.sent = Some((gossip, now));
        }
    }
}
