//! Drives the role state machine: passes it events, and performs its effects.

use idem_store::Event as StoreEvent;
use idem_wal::scrub::DataFile;
use std::time::Instant;

use idem_cluster::failover::LogState;
use idem_cluster::register::VoterChange;
use idem_cluster::role::{Effect, Event as RoleEvent, Inputs, Level, LinkId, Terms};
use idem_engine::NotReplicated;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::{ClusterId, Epoch};
use idem_raft::Consensus;
use idem_replica::sender::{Source, SourceRole};
use idem_replica::{Address, Inbox, LinkError, LinkEvent, NodeList, Progress, history};
use idem_transport::Stream;

use super::discovery;
use super::events::Event;
use super::serving::{Ending, Serving};
use super::state::Phase;
use crate::clients::{Action, Actor};
use crate::clients::{ClientLine, DropReason, Wait};
use crate::os::clock::{boot_time, wall_time};
use crate::os::entropy::random;
use crate::os::exit::end_at_once;
use crate::os::tcp::canonical;
use crate::replication::{PeerEvent, PeerPort, announced_address, copy_params};

impl Serving<'_> {
    /// Passes `event` to the state machine, and performs all effects.
    pub(crate) fn drive(&mut self, event: RoleEvent) {
        let inputs = self.inputs();
        self.state.role.handle(event, inputs);
        self.perform_effects();
    }

    /// Appends the received records that fit, and lets the state machine start its due work.
    pub(crate) fn tick_role(&mut self) {
        if !self.state.store.stops_reading()
            && let Some((link, inbox)) = self.backend.links.inbox_mut()
            && let Err(error) = inbox.drain(|raw| NotReplicated::check(self.node.replicate(raw, self.log)))
        {
            self.drive(ended(link, error));
        }
        self.drive(RoleEvent::Tick);
        self.backend
            .links
            .send(self.node.written(), self.state.clock.now());
    }

    pub(super) fn perform_effects(&mut self) {
        while let Some(effect) = self.state.role.next_effect() {
            if let Some(result) = self.perform(effect) {
                let inputs = self.inputs();
                self.state.role.handle(result, inputs);
            }
        }
    }

    fn inputs(&mut self) -> Inputs {
        let store = &self.state.store;
        let next = self.backend.links.inbox().and_then(Inbox::next_record_bytes);
        let is_unwritable = (self.node.is_replica() || self.state.role.is_cluster_node())
            && store.probe_unwritable(self.log, next);
        let node = &*self.node;
        let clock = &self.state.clock;
        let options = self.state.config.options();
        let now = boot_time();
        let time = clock.at(now);
        Inputs {
            now,
            time,
            clock_offset_ms: clock.offset_ms(),
            log: LogState {
                epoch: node.epoch().number,
                appended: node.appended(),
                written: node.written().max(self.backend.links.group_end()),
                synced: node.synced(),
                is_unwritable,
                lacks_space: store.lacks_space(),
                import_limit: self.state.sharding.as_ref().map(|_| store.import_limit()),
                is_damaged: store.is_log_damaged(),
                is_repairing: store.damaged_files() > 0,
                needs_seal: store.needs_seal(),
            },
            epoch: node.epoch(),
            log_time: node.log_time(),
            barrier: node.barrier(),
            inbox_bytes: self.backend.links.inbox().map_or(0, Inbox::bytes),
            timeouts: options.cluster_timeouts(),
            sync_replicas: self.state.config.sync_replicas_at_start(),
            max_downtime: options.max_downtime,
        }
    }

    /// Returns the effect's result, if the state machine needs one.
    fn perform(&mut self, effect: Effect) -> Option<RoleEvent> {
        let state = &mut *self.state;
        match effect {
            Effect::Store(change) => {
                if let Err(error) = state.control.store(&change) {
                    end_at_once(&format!("cannot update the control file: {error}"));
                }
            }
            Effect::TryStore(change) => {
                let result = state.control.store(&change).map_err(|error| error.to_string());
                return Some(RoleEvent::Stored(change, result));
            }
            Effect::StoreCommitted(lsn) => self.backend.floor.store(lsn),
            Effect::SetClock(time) => state.clock.set(time, wall_time(), boot_time()),
            Effect::AppendEpochStart {
                number,
                awaits_members,
                horizon_due,
            } => {
                let is_appended = self.promote(number, awaits_members, horizon_due);
                return is_appended.then_some(RoleEvent::EpochStarted);
            }
            Effect::Demote => self.node.demote(),
            Effect::LimitWrites(is_limited) => self.log.limit_to_completions(is_limited),
            Effect::CommitCopy(link) => {
                let committed = self
                    .backend
                    .links
                    .commit_copy(self.node.epoch(), self.node.appended());
                return Some(committed.map_or_else(|error| ended(link, error), RoleEvent::CopyCommitted));
            }
            Effect::Restart { truncate_at } => {
                state.phase = Phase::Restarting;
                self.ending.get_or_insert(Ending::Restart { truncate_at });
            }

            Effect::Connect { link, address, terms } => return self.connect(link, &address, terms),
            Effect::Serve { link, role, cluster } => return self.serve(link, role, cluster),
            Effect::Advance(link, position) => self.backend.links.advance(link, position),
            Effect::ReportSpace(link, lacks_space) => self.backend.links.report_space(link, lacks_space),
            Effect::TellCounted(link, is_counted) => self.backend.links.tell_counted(link, is_counted),
            Effect::Close(link) => self.backend.links.close(link),

            Effect::HoldReplies => self.node.await_replicas(),
            Effect::ReleaseReplies(lsn) => {
                self.node.set_replicated(lsn);
                state.clients.barrier_moved(self.node.barrier());
            }
            Effect::ReadIndexConfirmed => state.clients.waits.wake(Wait::ReadIndex),
            Effect::ResumeClients => state.clients.waits.wake(Wait::Pause),
            Effect::DropWaitingClients(released) => self.drop_waiting_clients(released),
            Effect::DropStrandedClients { cause, except } => {
                discovery::drop_stranded_clients(&state.clients, cause, &except);
            }
            Effect::Announce(announcement) => discovery::announce(state, &announcement),
            Effect::Answer { client, result } => state.clients.finish_background(client, result),

            Effect::Propose(proposal) => self.consensus().propose(proposal),
            Effect::Publish(status) => self.consensus().publish(status),
            Effect::ChangeVoters(number, change) => self.change_voters(number, change),

            Effect::Log(level, text) => log(level, &text),
            Effect::LogLink(level, text) => state
                .client_log
                .write(ClientLine::Link, Instant::now(), || log(level, &text)),
        }
        None
    }

    /// Returns false without log space.
    fn promote(&mut self, number: u64, awaits_members: bool, horizon_due: Option<HorizonCause>) -> bool {
        let nonce = u64::from_le_bytes(random());
        let id = self.state.role.node_id();
        let now = self.state.clock.now();
        if !self
            .node
            .promote(Epoch { number, nonce }, id, horizon_due, now, self.log)
        {
            return false;
        }
        if awaits_members {
            self.node.await_members();
            self.state.stats.count_election();
        }
        if self.state.config.options().replicaof.is_some() {
            tracing::warn!(
                "this primary was started with replicaof, so its next start would be refused; `idemctl status` names the next step"
            );
        }
        true
    }

    fn drop_waiting_clients(&self, released: Progress) {
        for client in self.state.clients.active(None) {
            if !released.covers(client.depends_on()) {
                client.disconnect(DropReason::NotCommitted);
            }
        }
    }

    fn connect(&mut self, link: LinkId, primary: &Address, terms: Terms) -> Option<RoleEvent> {
        let config = &self.state.config;
        let mut params = copy_params(primary, config.dialer(), config.options());
        if let Terms::ClusterNode { peer_port, .. } = terms {
            params.dialer = params.dialer.to_peer_port(peer_port, &self.peers().auth);
            params.cluster_node = Some(self.state.role.node_id());
        }
        let mut follower = terms.follower(self.hello());
        self.backend.sabotage.apply_to_follower(&mut follower);
        let started = self
            .backend
            .links
            .connect(link, follower, params, self.backend.storage.clone());
        started.err().map(|error| ended(link, error.into()))
    }

    fn serve(
        &mut self,
        link: LinkId,
        role: SourceRole,
        cluster: Option<(NodeList, ClusterId)>,
    ) -> Option<RoleEvent> {
        let mut hello = self.hello();
        let clock = self.state.clock.clone();
        if let Some(((voters, id), overview)) = cluster.zip(self.state.role.cluster()) {
            hello.address = voters.join(overview.own_address());
            hello.cluster = id;
        } else if let Ok(address) = self.state.config.pair_address() {
            // The replica passes this address on to clients.
            hello.address = address.to_string();
        }
        let events = self.backend.events.clone();
        let source = Source {
            storage: self.backend.storage.clone(),
            hello,
            snapshot: self.state.store.newest_snapshot(),
            pins: self.backend.pins.clone(),
            repairable: match role {
                SourceRole::ClusterPrimary => self.state.store.repairable_files(self.node),
                _ => [].into(),
            },
            live_replicas: self.state.role.live_replicas(),
            role,
            // A send fails only after the run has ended.
            on_damage: Box::new(move |id| {
                let reason = "a copy has found that it differs from its listed checksum".to_owned();
                drop(events.send(Event::Store(StoreEvent::Damaged(DataFile::Results(id), reason))));
            }),
            clock: Box::new(move || clock.now()),
        };
        let started = self.backend.links.serve(link, source);
        started.err().map(|error| ended(link, error.into()))
    }

    pub(super) fn hello(&self) -> Hello {
        let role = &self.state.role;
        let identity = self.state.stats.identity();
        let address = match role.cluster() {
            Some(overview) => overview.own_address().to_string(),
            None => announced_address(self.state.config.options(), identity.tcp_port),
        };
        history::hello(
            role.node_id(),
            LinkKind::Replica,
            address,
            Some((identity.cluster, &self.log.batch)),
        )
    }

    pub(super) fn peers(&self) -> &PeerPort {
        self.backend
            .peers
            .as_ref()
            .expect("a cluster node or a shard has a peer port")
    }

    fn consensus(&self) -> &Consensus {
        self.peers().consensus.as_ref().expect("a cluster node votes")
    }

    fn change_voters(&self, number: u64, change: VoterChange) {
        let events = self.backend.events.clone();
        // A send fails only after the run has ended.
        let done = Box::new(move |result| drop(events.send(Event::VotersChanged(number, result))));
        self.consensus().change_voters(change, done);
    }

    /// Takes a connection after `IDEMREPL`. `input` holds the bytes after that command.
    pub(crate) fn accept_link(&mut self, stream: Stream, input: Vec<u8>, user: &str) {
        // The user may have changed since `IDEMREPL`.
        if self.state.acl.users.may_link(user) {
            let link = self.state.role.new_link();
            self.backend.links.hold(link, stream, input, Some(user));
            self.drive(RoleEvent::Incoming { link, peer: None });
        }
    }

    /// A link on the peer port proves the cluster's secret, and has no user.
    fn audit_peer(&mut self, stream: &Stream, object: &str) {
        // Without an address, the link is already closed.
        let Ok(address) = stream.socket().peer_addr().map(canonical) else {
            return;
        };
        let actor = Actor {
            user: "(node)".to_owned(),
            address,
        };
        self.state.audit.write(&actor, Action::LINK, || object.to_owned());
    }

    pub(super) fn peer_event(&mut self, event: PeerEvent) {
        match event {
            PeerEvent::Link(link) => {
                let (stream, input, hello) = *link;
                self.audit_peer(&stream, "all data");
                let link = self.state.role.new_link();
                let peer = Some(hello.node);
                self.backend.links.hold(link, stream, input, None);
                self.drive(RoleEvent::Incoming { link, peer });
            }
            PeerEvent::Repair(link) => {
                self.audit_peer(link.stream(), "a result file");
                link.serve(self.backend.storage.clone());
            }
            PeerEvent::Move(source, id, stream) => {
                if let Some(sharding) = &self.state.sharding {
                    sharding.accept_move(source, id, stream);
                }
            }
            PeerEvent::SecretRemoved => {
                if let Some(sharding) = &mut self.state.sharding {
                    sharding.close_links();
                }
                for link in self.backend.links.without_user() {
                    self.drive(ended(link, LinkError::Stopped));
                }
            }
        }
    }

    /// Closes the links of the `killed` user, and of the users that were deleted or have lost `+idemrepl`.
    pub(crate) fn close_revoked_links(&mut self, killed: Option<&str>) {
        let acl = &self.state.acl;
        for link in self.backend.links.opened_by(|user| acl.is_revoked(user, killed)) {
            self.drive(ended(link, LinkError::Stopped));
        }
    }
}

fn ended(link: LinkId, error: LinkError) -> RoleEvent {
    RoleEvent::Link(link, LinkEvent::Ended(error))
}

fn log(level: Level, text: &str) {
    match level {
        Level::Info => tracing::info!("{text}"),
        Level::Warn => tracing::warn!("{text}"),
        Level::Error => tracing::error!("{text}"),
    }
}
