//! The incoming links of a node, and the replicas on them.
//!
//! A node id names one directory, so a second link with a replica's id normally means that the first one is half open. But a copy
//! of the directory has the same id. If each link displaced the other, acknowledged records would be spread over two disks, and
//! neither could be promoted. A replica therefore keeps its link for as long as it acknowledges. A new link may replace it
//! after `failover-timeout-ms` of silence, when `sync-replicas` no longer counts it either.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_link::{LinkError, LinkEvent, Progress};
use idem_protocol::{Address, Lsn, NodeId};

use super::catch_up::CatchUp;
use super::effect::{Effect, Level};
use super::event::LinkId;
use super::local::Local;

/// A refused replica tries again every second, so it is gone after this much silence.
const REFUSED_FOR: Duration = Duration::from_secs(3);

/// One connected replica. Observers such as `walctl fetch` are not replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectedReplica {
    /// The id of its data directory.
    pub node: NodeId,
    /// The address on which it serves clients.
    pub address: Address,
    /// The replica is making a full copy. Its position does not count yet.
    pub is_copying: bool,
    /// The end of its synced log.
    pub durable: Lsn,
    /// The monotonic time of its last ack.
    pub last_contact: Duration,
    /// Its disk is nearly full. A node of the cluster reports that in its status instead.
    pub lacks_space: bool,
    catch_up: CatchUp,
    /// The last [`Effect::TellCounted`].
    told: Option<bool>,
}

impl ConnectedReplica {
    /// Whether the replies of a primary outside a cluster can wait for this replica.
    pub fn is_caught_up(&self) -> bool {
        self.catch_up.is_done()
    }

    /// Whether another replica has taken its place, and it has not been readmitted.
    pub(super) fn is_replaced(&self, local: &Local) -> bool {
        !self.is_caught_up() && local.pairing.has_replaced(self.node)
    }
}

/// The other end of an incoming link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// A data node of this cluster. It receives uncommitted records, and its acks count for replies.
    DataNode(NodeId),
    /// Any other replica or observer. It receives only the records that a reply could reveal.
    External {
        /// A cluster's primary sends nothing before the members have confirmed this read index.
        read_index: u64,
    },
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) peer: Peer,
    /// Present from the first ack on.
    pub(super) replica: Option<ConnectedReplica>,
    position: Progress,
    refused_copy: Option<RefusedCopy>,
}

/// The last server that was refused because it has the id of a link's replica.
#[derive(Debug)]
struct RefusedCopy {
    address: String,
    first_at: Duration,
    last_at: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Downstream {
    links: BTreeMap<LinkId, Link>,
    /// The replicas whose links have closed since [`Downstream::take_disconnected`].
    disconnected: Vec<NodeId>,
    /// A replica has joined in the present epoch.
    pub(super) has_had_replica: bool,
}

impl Downstream {
    pub(super) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    pub(super) fn external_count(&self) -> usize {
        let is_external = |link: &&Link| matches!(link.peer, Peer::External { .. });
        self.links.values().filter(is_external).count()
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &ConnectedReplica> + Clone {
        self.links.values().filter_map(|link| link.replica.as_ref())
    }

    pub(super) fn caught_up(&self) -> impl Iterator<Item = &ConnectedReplica> + Clone {
        self.replicas().filter(|replica| replica.is_caught_up())
    }

    pub(super) fn caught_up_ids(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.caught_up().map(|replica| replica.node)
    }

    /// The replicas that continue their logs, and have sent an ack.
    fn following_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut ConnectedReplica)> {
        let replicas = self
            .links
            .iter_mut()
            .filter_map(|(id, link)| Some((*id, link.replica.as_mut()?)));
        replicas.filter(|(_, replica)| !replica.is_copying && replica.durable > Lsn::ZERO)
    }

    /// Decides which replicas are caught up. Returns true if one has newly caught up.
    pub(super) fn track_catch_up(&mut self, local: &Local) -> bool {
        // The replaced replicas come last, so that none of them is readmitted beside a replica that times out in this very tick.
        let has_newcomer = self.update_catch_up(local, |replica| !replica.is_replaced(local));
        let has_readmitted = local.pairing.readmits(self.caught_up_ids())
            && self.update_catch_up(local, |replica| replica.is_replaced(local));
        has_newcomer || has_readmitted
    }

    fn update_catch_up(&mut self, local: &Local, is_selected: impl Fn(&ConnectedReplica) -> bool) -> bool {
        let mut has_newcomer = false;
        for (_, replica) in self.following_mut().filter(|(_, replica)| is_selected(replica)) {
            has_newcomer |= replica
                .catch_up
                .update(replica.durable, replica.last_contact, &local.inputs);
        }
        has_newcomer
    }

    /// Tells each replica whether it counts, if that has changed. It counts while it has every record that a reply has revealed,
    /// and the other replicas are too few for a further reply. A replaced replica does not count.
    pub(super) fn tell_counted(&mut self, local: &mut Local) {
        let caught_up = self.caught_up().count();
        for (id, replica) in self.following_mut() {
            let others = caught_up - usize::from(replica.is_caught_up());
            let counts = others < usize::from(local.pairing.required())
                && replica.durable >= local.revealed
                && !replica.is_replaced(local);
            // Without the stored number, a restart of the primary would break the promise.
            if replica.told != Some(counts) && (!counts || local.pairing.is_stored()) {
                replica.told = Some(counts);
                local.emit(Effect::TellCounted(id, counts));
            }
        }
    }

    /// A data node of the cluster is not listed. The register knows its id, and each of its links replaces the previous one.
    pub(super) fn live_replicas(&self, local: &Local) -> impl Iterator<Item = NodeId> {
        let external = self
            .links
            .values()
            .filter(|link| matches!(link.peer, Peer::External { .. }));
        external
            .filter_map(|link| link.replica.as_ref())
            .filter(|replica| local.since(replica.last_contact) < local.inputs.timeouts.failover)
            .map(|replica| replica.node)
    }

    pub(super) fn refused_copies(&self, local: &Local) -> impl Iterator<Item = (&Address, &str)> {
        self.links.values().filter_map(|link| {
            let (replica, copy) = link.replica.as_ref().zip(link.refused_copy.as_ref())?;
            // Without a later ack on the first link, the refused one may only be the same replica's next attempt.
            let is_other_server = replica.last_contact > copy.first_at;
            (is_other_server && local.since(copy.last_at) < REFUSED_FOR)
                .then_some((&replica.address, &*copy.address))
        })
    }

    pub(super) fn insert(&mut self, id: LinkId, peer: Peer) {
        let link = Link {
            peer,
            replica: None,
            position: Progress::default(),
            refused_copy: None,
        };
        let replaced = self.links.insert(id, link);
        assert!(replaced.is_none(), "a link id is used once");
    }

    pub(super) fn peer(&self, id: LinkId) -> Option<Peer> {
        self.links.get(&id).map(|link| link.peer)
    }

    /// Closes a link that has no replica yet.
    pub(super) fn remove(&mut self, id: LinkId, local: &mut Local) {
        if self.links.remove(&id).is_some() {
            local.emit(Effect::Close(id));
        }
    }

    /// Closes the selected links. `reason` goes into the log line of each lost replica.
    pub(super) fn close(&mut self, reason: &str, local: &mut Local, is_selected: impl Fn(&Link) -> bool) {
        for (id, link) in self.links.extract_if(.., |_, link| is_selected(link)) {
            local.emit(Effect::Close(id));
            if let Some(replica) = link.replica {
                let text = format!("closing the link of replica {}: {reason}", replica.address);
                local.emit(Effect::LogLink(Level::Info, text));
                self.disconnected.push(replica.node);
            }
        }
    }

    pub(super) fn take_disconnected(&mut self) -> impl Iterator<Item = NodeId> {
        self.disconnected.drain(..)
    }

    /// Raises the position of each link to `limit`. `None` leaves a link as it is.
    pub(super) fn advance(&mut self, local: &mut Local, limit: impl Fn(Peer) -> Option<Progress>) {
        for (id, link) in &mut self.links {
            if let Some(limit) = limit(link.peer).filter(|limit| !link.position.covers(*limit)) {
                link.position = link.position.highest(limit);
                local.emit(Effect::Advance(*id, link.position));
            }
        }
    }

    /// Takes a link's report. Returns an ack that counts for the replies of a cluster.
    pub(super) fn receive(
        &mut self,
        id: LinkId,
        event: LinkEvent,
        local: &mut Local,
    ) -> Option<(NodeId, Progress)> {
        let link = self.links.get_mut(&id)?;
        match event {
            LinkEvent::Acknowledged(progress) => {
                let replica = link.replica.as_mut()?;
                replica.durable = replica.durable.max(progress.lsn);
                replica.last_contact = local.inputs.now;
                let counts = link.peer == Peer::DataNode(replica.node) && !replica.is_copying;
                return counts.then_some((replica.node, progress));
            }
            LinkEvent::Joined {
                node,
                address,
                is_copying,
                ..
            } => {
                let replica = ConnectedReplica {
                    node,
                    address,
                    is_copying,
                    durable: Lsn::ZERO,
                    last_contact: local.inputs.now,
                    lacks_space: false,
                    catch_up: CatchUp::new(&local.inputs),
                    told: None,
                };
                self.join(id, replica, local);
            }
            LinkEvent::LacksSpace(lacks_space) => link.replica.as_mut()?.lacks_space = lacks_space,
            LinkEvent::Ended(error) => self.end(id, &error, local),
            // A backup affects no role.
            LinkEvent::BackedUp(..) => {}
            _ => unreachable!("only the link to a primary reports this"),
        }
        None
    }

    fn join(&mut self, id: LinkId, replica: ConnectedReplica, local: &mut Local) {
        let node = replica.node;
        // The handshake has checked this too, but two servers can connect at the same moment.
        if self.live_replicas(local).any(|live| live == node) {
            let address = replica.address.to_string();
            return self.end(id, &LinkError::SameId { node, address }, local);
        }
        // The previous link may be half open, and no disk may count twice.
        self.close("it has connected again", local, |old| {
            old.replica.as_ref().is_some_and(|old| old.node == node)
        });
        let plan = if replica.is_copying {
            "makes a full copy"
        } else {
            "continues its log"
        };
        local.emit(Effect::LogLink(
            Level::Info,
            format!("replica {} {plan}", replica.address),
        ));
        self.has_had_replica = true;
        if let Some(link) = self.links.get_mut(&id) {
            link.replica = Some(replica);
        }
    }

    fn end(&mut self, id: LinkId, error: &LinkError, local: &mut Local) {
        let replica = self.links.remove(&id).and_then(|link| link.replica);
        self.disconnected
            .extend(replica.as_ref().map(|replica| replica.node));
        if let LinkError::SameId { node, address } = error {
            let is_original = |link: &&mut Link| link.replica.as_ref().is_some_and(|old| old.node == *node);
            if let Some(original) = self.links.values_mut().find(is_original) {
                let now = local.inputs.now;
                let earlier = original
                    .refused_copy
                    .take()
                    .filter(|copy| local.since(copy.last_at) < REFUSED_FOR);
                original.refused_copy = Some(RefusedCopy {
                    address: address.clone(),
                    first_at: earlier.map_or(now, |copy| copy.first_at),
                    last_at: now,
                });
            }
        }
        let (level, text) = match (replica, error) {
            (_, LinkError::SameId { address, .. }) => {
                (Level::Warn, format!("refusing the replica {address}: {error}"))
            }
            (_, LinkError::Disk(_)) => (
                Level::Error,
                format!(
                    "cannot serve a replica: {error}; the server now scrubs its log, and replaces what is damaged"
                ),
            ),
            // The replica closes the link when its copy is complete, so the error says nothing.
            (Some(replica), LinkError::Network(_)) if replica.is_copying => (
                Level::Info,
                format!("replica {} has closed the link of its full copy", replica.address),
            ),
            (Some(replica), _) if !replica.is_copying => (
                Level::Warn,
                format!(
                    "lost replica {} at lsn {}: {error}",
                    replica.address, replica.durable
                ),
            ),
            (_, LinkError::FellBehind(_)) => (Level::Warn, format!("a replication link ended: {error}")),
            _ => (Level::Info, format!("a replication link ended: {error}")),
        };
        local.emit(Effect::Close(id));
        local.emit(Effect::LogLink(level, text));
    }
}
