//! The role of a node, as one state machine without I/O. The server and the simulator both drive it.
//!
//! ```text
//! Event + Inputs ─▶ RoleMachine::handle ─▶ RoleMachine::next_effect ─▶ the driver performs the Effect
//!       ▲                                                                        │
//!       └──────────────────────── results are events again ◀─────────────────────┘
//! ```
//!
//! The machine makes every decision about roles, epochs, links, and replies that wait for members. `ARCHITECTURE.md`
//! draws its states.
//!
//! # The driver's contract
//!
//! 1. The driver performs all effects in order before it runs a command or passes an unrelated event.
//! 2. The driver passes an effect's result before it takes the next effect.
//! 3. The driver sends [`Event::Tick`] at least every 100 ms, and on a cluster node every
//!    [`TICK_EVERY`](crate::failover::TICK_EVERY). While [`RoleMachine::needs_ticks`], it also does so after each other
//!    event, and after the log has moved.
//! 4. The driver asks [`RoleMachine::admit`] before a command, and [`RoleMachine::require_read_index`] after it.

mod announcer;
mod catch_up;
mod changes;
mod cluster_node;
mod control_change;
mod discovery;
mod downstream;
mod effect;
mod event;
mod floor;
mod lag;
mod local;
mod pair_announcer;
mod pairing;
mod queries;
mod sync_replicas;
mod upstream;

use std::time::Duration;

use idem_link::{LinkEvent, NodeList, Progress, SourceRole};
use idem_protocol::clock::BootMark;
use idem_protocol::control::{self, Control, PendingChange};
use idem_protocol::horizon::HorizonCause;
use idem_protocol::{Address, Lsn, NodeId};

use self::cluster_node::ClusterNode;
pub use self::cluster_node::WrongClocks;
pub use self::cluster_node::{
    Access, Admission, ClusterSettings, ClusterState, NodeRow, NodeState, Overview,
};
pub use self::control_change::ControlChange;
pub use self::discovery::Listing;
pub use self::downstream::ConnectedReplica;
use self::downstream::{Downstream, Peer};
pub use self::effect::{Announcement, Effect, Level, Stranding, Terms};
pub use self::event::{Change, Event, Inputs, LinkId};
use self::local::Local;
use self::pair_announcer::PairAnnouncer;
pub use self::pairing::{PairMarks, SyncChange};
pub use self::queries::REPLICAS_MAX;
use self::sync_replicas::SyncReplicas;
pub use self::upstream::{LinkRefusal, LinkState, Upstream};

#[derive(Debug)]
enum Role {
    /// A single server, or the primary of replicas. It has a state only if its replies wait for them.
    Primary(Option<SyncReplicas>),
    /// REPLICAOF has named a primary.
    Replica(Box<Upstream>),
    /// After REPLICAOF NO ONE, the node waits for log space for its EpochStart.
    Promoting,
    /// The register decides the role.
    ClusterNode(Box<ClusterNode>),
}

impl Default for Role {
    fn default() -> Role {
        Role::Primary(None)
    }
}

/// The role of one node, from the opening of its log to the closing. The default is a primary without replicas.
#[derive(Debug, Default)]
pub struct RoleMachine {
    role: Role,
    downstream: Downstream,
    discovery: Option<PairAnnouncer>,
    local: Local,
}

impl RoleMachine {
    /// The state after a start at the monotonic time `now`. With `cluster`, the stored role does not matter. The driver
    /// must perform the first effects, and send [`Event::Start`], before it runs a command.
    ///
    /// # Errors
    /// The stored address of the primary is invalid.
    pub fn new(
        control: &Control,
        cluster: Option<ClusterSettings>,
        now: Duration,
    ) -> Result<RoleMachine, &'static str> {
        let role = match (cluster, control.role) {
            (Some(settings), _) => Role::ClusterNode(Box::new(ClusterNode::new(settings, control, now))),
            (None, control::Role::Replica) => {
                let (address, nodes) = NodeList::split(&control.primary_address);
                let is_ahead = control.pending_change == PendingChange::Ahead;
                Role::Replica(Box::new(Upstream::new(
                    address.parse()?,
                    nodes,
                    Terms::Replica { is_ahead },
                    now,
                )))
            }
            (None, control::Role::Primary | control::Role::ClusterNode) => Role::Primary(None),
        };
        let mut local = Local::new(control);
        if !matches!(role, Role::Primary(_)) {
            local.doubts_clock = true;
            local.emit(Effect::Demote);
        }
        Ok(RoleMachine {
            role,
            downstream: Downstream::default(),
            discovery: None,
            local,
        })
    }

    /// Takes one event. The driver then performs the effects.
    pub fn handle(&mut self, event: Event, inputs: Inputs) {
        self.local.inputs = inputs;
        self.local.revealed = self.local.revealed.max(inputs.barrier);
        if let Role::ClusterNode(node) = &mut self.role
            && !matches!(
                event,
                Event::Tick | Event::Link(_, LinkEvent::Acknowledged(_) | LinkEvent::Heartbeat(_))
            )
        {
            node.decided_at = None;
        }
        match event {
            Event::Start => {
                self.local.pairing.start(inputs.sync_replicas);
                self.apply_sync_replicas(false);
            }
            Event::Tick => self.tick(),
            Event::SyncReplicas(change) => {
                let before = self.local.pairing.required();
                self.local.pairing.change(change);
                if self.local.pairing.required() != before {
                    self.apply_sync_replicas(self.missing_replicas() == 0);
                }
                self.tick();
            }
            Event::Incoming { link, peer } => self.accept(link, peer),
            Event::Link(link, event) => self.link_event(link, event),
            Event::ReplicaOf(primary) => self.set_primary(primary),
            Event::LosslessPromotion => self.promote(),
            Event::EpochStarted => self.epoch_started(),
            Event::LoginChanged => self.with_upstream(|upstream, _| upstream.retry_now()),
            Event::Stored(change, result) => {
                self.local.stored(&change, &result);
                self.with_upstream(|upstream, local| upstream.stored(&change, result, local));
            }
            Event::FloorStored(result) => self.local.floor_stored(result),
            Event::CopyCommitted(end) => {
                let text = format!("the new copy is complete at lsn {end}; restarting to use it");
                self.local.log(Level::Info, text);
                self.with_upstream(|upstream, local| upstream.restart(None, local));
            }
            Event::CloseLinks => self
                .downstream
                .close("the log is closing", &mut self.local, |_| true),
            Event::Stop => {
                self.local.is_closing = true;
                // The clean mark cannot replace the floor of a cluster node, because it does not say what is committed.
                if self.is_cluster_node() {
                    self.local.floor.hurry();
                }
                self.with_upstream(Upstream::close);
            }
            Event::Topology(_)
            | Event::Status(..)
            | Event::Gone(_)
            | Event::Conflict(_)
            | Event::Change { .. }
            | Event::VotersChanged(..)
            | Event::Leave => {
                if let Role::ClusterNode(node) = &mut self.role {
                    node.handle(event, &mut self.downstream, &mut self.local);
                }
            }
        }
        self.note_disconnects();
    }

    /// Gives the machine the stored mark, if that is of the present boot. Its vote on the time then ignores a jump since the mark.
    pub fn set_boot_mark(&mut self, mark: Option<BootMark>) {
        self.local.boot_mark = mark;
    }

    /// The next effect that the driver must perform.
    #[inline]
    pub fn next_effect(&mut self) -> Option<Effect> {
        self.local.next_effect()
    }

    /// Whether a tick after each event can have an effect. A single server saves that work after each commit group.
    #[inline]
    pub fn needs_ticks(&self, clock_offset_ms: i64) -> bool {
        !matches!(self.role, Role::Primary(None))
            || !self.downstream.is_empty()
            || !self.local.pairing.is_stored()
            || self.local.is_offset_outdated(clock_offset_ms)
    }

    /// The committed floor in the control file.
    pub fn stored_floor(&self) -> Lsn {
        self.local.floor.stored_lsn()
    }

    /// Lets the next tick store a higher floor, without the usual pause between two stores.
    pub fn hurry_floor(&mut self) {
        self.local.floor.hurry();
    }

    /// An id for [`Event::Incoming`].
    pub fn new_link(&mut self) -> LinkId {
        self.local.new_link()
    }

    fn with_upstream(&mut self, change: impl FnOnce(&mut Upstream, &mut Local)) {
        let upstream = match &mut self.role {
            Role::Replica(upstream) => Some(&mut **upstream),
            Role::ClusterNode(node) => node.upstream_mut(),
            Role::Primary(_) | Role::Promoting => None,
        };
        if let Some(upstream) = upstream {
            change(upstream, &mut self.local);
        }
    }

    fn note_disconnects(&mut self) {
        for replica in self.downstream.take_disconnected() {
            if let Role::ClusterNode(node) = &mut self.role {
                node.disconnect(replica);
            }
        }
    }

    fn tick(&mut self) {
        if matches!(self.role, Role::Primary(_)) {
            self.count_new_replicas();
        }
        let local = &mut self.local;
        // A promotion must store the offset before its first record, or a restart could move that record's deadline.
        local.store_clock_offset();
        if !matches!(self.role, Role::ClusterNode(_)) {
            local.raise_floor(local.inputs.log.synced);
            local.store_pairing();
        }
        match &mut self.role {
            Role::Primary(sync) => {
                // No crash can take back a synced record. A replica that is ahead of its primary therefore proves a loss.
                let lsn = local.inputs.log.synced;
                self.downstream
                    .advance(local, |_| Some(Progress { lsn, read_index: 0 }));
                if let Some(sync) = sync {
                    sync.tick(&self.downstream, local);
                }
                self.downstream.tell_counted(local);
            }
            Role::ClusterNode(node) => node.tick(&mut self.downstream, local),
            Role::Replica(_) | Role::Promoting if local.is_closing => {}
            Role::Replica(upstream) => upstream.tick(local),
            Role::Promoting => local.emit(Effect::AppendEpochStart {
                number: local
                    .newest_epoch
                    .max(local.inputs.epoch)
                    .number
                    .saturating_add(1),
                awaits_members: false,
                horizon_due: local.horizon_due,
            }),
        }
        if !self.is_cluster_node() {
            self.update_write_limit();
            self.tick_discovery();
        }
    }

    fn count_new_replicas(&mut self) {
        let has_newcomer = self.downstream.track_catch_up(&self.local);
        if has_newcomer && self.local.pairing.raise(self.downstream.caught_up().count()) {
            self.apply_sync_replicas(true);
        }
        self.local.pairing.note_caught_up(self.downstream.caught_up_ids());
    }

    fn update_write_limit(&mut self) {
        let lacks_space = self.replicas_lack_space();
        self.local.limit_writes(lacks_space, "replicas");
    }

    /// Puts the number of replicas into effect. It has no effect on any other role than a primary outside a cluster.
    fn apply_sync_replicas(&mut self, was_serving: bool) {
        let Role::Primary(sync) = &mut self.role else {
            return;
        };
        if self.local.pairing.required() > 0 {
            *sync = Some(SyncReplicas::new(was_serving, &self.downstream, &mut self.local));
        } else if sync.take().is_some() {
            self.local.emit(Effect::ReleaseReplies(Lsn::MAX));
        }
        self.update_write_limit();
    }

    fn epoch_started(&mut self) {
        let epoch = self.local.inputs.epoch;
        let local = &mut self.local;
        local.log(
            Level::Info,
            format!("this node is now the primary of epoch {epoch}"),
        );
        local.newest_epoch = epoch;
        local.own_epoch = Some(epoch);
        local.horizon_due = None;
        self.downstream
            .close("its hello named the previous epoch", local, |_| true);
        self.downstream.has_had_replica = false;
        match &mut self.role {
            Role::ClusterNode(node) => node.epoch_started(&mut self.downstream, local),
            _ => {
                self.role = Role::Primary(None);
                self.apply_sync_replicas(false);
            }
        }
    }

    fn set_primary(&mut self, primary: Option<Address>) {
        let local = &mut self.local;
        match (primary, &mut self.role) {
            (_, Role::ClusterNode(_)) | (None, Role::Primary(_) | Role::Promoting) => {}
            (None, Role::Replica(upstream)) => {
                upstream.log_possible_loss(local);
                local.horizon_due = Some(HorizonCause::Promotion);
                self.promote();
            }
            (Some(address), Role::Replica(upstream)) if *upstream.address() == address => {
                upstream.retry_now()
            }
            (Some(address), Role::Replica(upstream)) => {
                log_new_primary(&address, local);
                upstream.move_to(address, local);
            }
            (Some(address), role) => {
                log_new_primary(&address, local);
                if let Role::Primary(Some(sync)) = role {
                    sync.drop_waiting_clients(local);
                }
                let terms = Terms::Replica { is_ahead: false };
                let upstream = Upstream::new(address, NodeList::default(), terms, local.inputs.now);
                *role = Role::Replica(Box::new(upstream));
                self.downstream
                    .close("this node is now a replica", local, |_| true);
                local.emit(Effect::Demote);
                if self.discovery.is_some() {
                    pair_announcer::drop_stranded_clients(Stranding::Replaced, local);
                }
            }
        }
    }

    fn promote(&mut self) {
        let Role::Replica(upstream) = &mut self.role else {
            return;
        };
        upstream.close(&mut self.local);
        self.local.pairing.promote(upstream.follows_cluster());
        // REPLICAOF has checked the clock against the log's time.
        self.local.doubts_clock = false;
        self.role = Role::Promoting;
    }

    fn accept(&mut self, link: LinkId, peer: Option<NodeId>) {
        let data_node = peer.filter(|peer| self.cluster_node().is_some_and(|node| node.is_data_node(*peer)));
        // Several connections can pass the check in the command before the first one arrives here.
        if data_node.is_none()
            && let Err(error) = self.check_link_limit()
        {
            self.local.emit(Effect::LogLink(
                Level::Warn,
                format!("rejecting a replica: {error}"),
            ));
            return self.local.emit(Effect::Close(link));
        }
        if self.local.is_closing {
            return self.local.emit(Effect::Close(link));
        }
        let role = match &mut self.role {
            Role::ClusterNode(node) => return node.accept(link, peer, &mut self.downstream, &mut self.local),
            Role::Primary(_) => SourceRole::Primary,
            Role::Replica(upstream) => SourceRole::Replica(Some(upstream.address().clone())),
            Role::Promoting => SourceRole::Replica(None),
        };
        self.downstream.insert(link, Peer::External { read_index: 0 });
        self.local.emit(Effect::Serve {
            link,
            role,
            cluster: None,
        });
    }

    fn link_event(&mut self, link: LinkId, event: LinkEvent) {
        match &mut self.role {
            Role::ClusterNode(node) => node.link_event(link, event, &mut self.downstream, &mut self.local),
            Role::Replica(upstream) if upstream.owns(link) => {
                upstream.receive(link, event, &mut self.local);
            }
            _ => {
                self.downstream.receive(link, event, &mut self.local);
            }
        }
    }
}

fn log_new_primary(address: &Address, local: &mut Local) {
    let end = local.inputs.log.appended;
    local.log(
        Level::Info,
        format!("this node is now a replica of {address}, at lsn {end}"),
    );
}
