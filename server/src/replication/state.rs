//! The replication state of a shard. Commands read it, and the core changes it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use idem_protocol::control::{Control, Role};
use idem_protocol::{Epoch, Lsn, NodeId};
use idem_replica::install::PENDING_RESYNC;
use idem_replica::members::{Member, Members};
use idem_replica::{Address, LinkHandle, NodeList};
use idem_wal::WriteError;
use idem_wal::control::ControlFile;
use idem_wal::storage::DiskStorage;

use super::cluster::Cluster;
use super::lag::Lag;
use crate::os::exit::end_at_once;

/// The limit for replicas and observers together. Each link takes a thread and up to four of the log's descriptors.
const LINKS_MAX: usize = 10;

/// On a cluster node, the links between the voters take the other descriptors.
const OUTSIDE_LINKS_MAX: usize = 4;

/// The role of a shard and its links.
#[derive(Debug, Default)]
pub struct Replication {
    /// The primary, if this node is a replica.
    pub upstream: Option<Upstream>,
    /// The replicas, if this node is a primary.
    pub members: Members,
    /// Present on a cluster node. The register then decides the role.
    pub cluster: Option<Box<Cluster>>,
    /// The server must restart, to use a new copy or to truncate its log.
    pub restarting: bool,
    /// DELIBERATE BUG: the follower ignores epochs.
    #[cfg(feature = "sabotage")]
    pub ignores_epochs: bool,
    /// The ids of the clients that wait for an ack or a sync.
    pub(crate) waiters: BTreeSet<u64>,
    /// The threads that serve replicas and observers, by link number.
    pub(super) senders: BTreeMap<u64, Sender>,
    pub(super) last_link: u64,
    /// Held while a thread writes `next/`. A stopped link may still be writing when its successor starts.
    pub(super) copy_lock: Arc<Mutex<()>>,
    /// Copies of control file fields. Reading the file's state could block on another thread's sync.
    pub(super) node: NodeId,
    pub(super) newest_epoch: Epoch,
    pub(super) clock_offset_ms: i64,
    /// `None` in tests without a disk.
    control: Option<ControlFile<DiskStorage>>,
}

impl Replication {
    /// Restores the role from the control file. Fails if the stored address is invalid.
    pub fn load(file: &ControlFile<DiskStorage>) -> Result<Replication, &'static str> {
        let control = file.read();
        let upstream = match control.role {
            Role::Primary | Role::ClusterNode => None,
            Role::Replica => {
                let (address, nodes) = NodeList::split(&control.primary_address);
                let mut upstream = Upstream::new(address.parse()?, control.pending_change == PENDING_RESYNC);
                upstream.nodes = nodes;
                Some(upstream)
            }
        };
        Ok(Replication {
            upstream,
            node: control.node,
            newest_epoch: control.newest_epoch,
            clock_offset_ms: control.clock_offset_ms,
            control: Some(file.clone()),
            ..Replication::default()
        })
    }

    /// A replica's primary for ROLE and INFO. An unknown primary is `?` with port 0, as in Sentinel's replies.
    pub(crate) fn shown_primary(&self) -> Address {
        let known = match &self.cluster {
            Some(cluster) => cluster
                .coordinator
                .rules()
                .fence()
                .and_then(|fence| cluster.address_of(fence.primary)),
            None => self.upstream.as_ref().map(|upstream| upstream.address.clone()),
        };
        known.unwrap_or_else(|| Address {
            host: "?".to_owned(),
            port: 0,
        })
    }

    /// Fails with an error reply if the server has no room for another link.
    pub(crate) fn check_link_limit(&self) -> Result<(), String> {
        let limit = if self.cluster.is_some() {
            OUTSIDE_LINKS_MAX
        } else {
            LINKS_MAX
        };
        if self.senders.values().filter(|sender| !sender.is_voter).count() >= limit {
            return Err(format!("ERR the server already has {limit} replication links"));
        }
        Ok(())
    }

    /// The voters of the followed cluster, if `address` belongs to it. REPLICAOF keeps them, because that node may be dead.
    pub(crate) fn nodes_with(&self, address: &Address) -> NodeList {
        match &self.upstream {
            Some(upstream) if upstream.address == *address || upstream.nodes.contains(address) => {
                upstream.nodes.clone()
            }
            _ => NodeList::default(),
        }
    }

    /// Makes the role durable. Naming a primary also permits a start over from it.
    pub(crate) fn store_role(&self, primary: Option<&Address>) -> io::Result<()> {
        self.store(|control| {
            (control.role, control.primary_address, control.pending_change) = match primary {
                Some(address) => (
                    Role::Replica,
                    self.nodes_with(address).join(address),
                    PENDING_RESYNC,
                ),
                None => (Role::Primary, String::new(), 0),
            };
            control.pending_detail.clear();
        })
    }

    /// Updates the control file. This blocks the shard for two syncs, so only rare changes may use it.
    pub(super) fn store(&self, change: impl FnOnce(&mut Control)) -> io::Result<()> {
        match self
            .control
            .as_ref()
            .map_or(Ok(()), |file| file.try_update(change))
        {
            Ok(()) => Ok(()),
            Err(WriteError::Retry(error)) => Err(error),
            Err(WriteError::Fatal(error)) => end_at_once(&error.to_string()),
        }
    }

    /// Closes one link. Returns its replica, if that had joined.
    pub(super) fn stop_sender(&mut self, link: u64) -> Option<Member> {
        let sender = self.senders.remove(&link)?;
        sender.handle.stop();
        let member = self.members.leave(link)?;
        if let Some(cluster) = &mut self.cluster {
            cluster.coordinator.disconnect(member.node);
        }
        Some(member)
    }

    /// Closes the links to replicas and observers outside the cluster. They then search for the primary again.
    pub(super) fn stop_outside_links(&self) {
        for sender in self.senders.values().filter(|sender| !sender.is_voter) {
            sender.handle.stop();
        }
    }

    /// Closes the links to all replicas and observers.
    pub(crate) fn stop_senders(&mut self) {
        std::mem::take(&mut self.senders)
            .values()
            .for_each(|sender| sender.handle.stop());
        self.members = Members::default();
    }
}

/// The link to a replica or an observer.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) handle: LinkHandle,
    /// The user that opened the link.
    pub(super) user: String,
    /// The replica's id. Only a cluster node reads it before the link starts.
    pub(super) node: Option<NodeId>,
    /// The replica is a data node of this cluster. It receives uncommitted records, and its acks count.
    pub(super) is_voter: bool,
    /// A cluster's primary serves any other replica only after the members have confirmed this round.
    pub(super) round: u64,
}

/// The state of a replica's link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// The replica waits for its next attempt.
    Down,
    /// The handshake is running.
    Connecting,
    /// The replica is making a new copy.
    Copying,
    /// The replica follows the primary.
    Up,
}

/// A replica's view of its primary. Dropping it closes the link.
#[derive(Debug)]
pub struct Upstream {
    /// The primary's address.
    pub address: Address,
    /// The state of the link.
    pub state: LinkState,
    /// The time at which the link was last up, or at which the node got this primary.
    pub last_contact: Instant,
    /// The reason why the last link ended. Empty while the link is up.
    pub error: String,
    /// The primary cannot continue the local log, so Sentinel must not promote this node.
    pub has_diverged: bool,
    /// The disk has no room for the next record or for an EpochStart.
    pub is_disk_full: bool,
    /// The voters, if this node follows a cluster from outside.
    pub(super) nodes: NodeList,
    pub(super) may_resync: bool,
    pub(super) link: Option<(u64, LinkHandle)>,
    /// The first failure since the link last worked. The back-off grows from this time.
    pub(super) failing_since: Option<Instant>,
    pub(super) retry_at: Instant,
    /// The epoch of the present link, until its first heartbeat.
    pub(super) joining: Option<Epoch>,
    /// The highest lsn that the primary is known to have.
    pub(super) primary_end: Lsn,
    pub(super) lag: Lag,
    /// Received records that wait for log space. The receiver bounds their size.
    pub(super) queue: VecDeque<Vec<u8>>,
}

impl Upstream {
    pub(super) fn new(address: Address, may_resync: bool) -> Upstream {
        let now = Instant::now();
        Upstream {
            address,
            state: LinkState::Down,
            last_contact: now,
            error: String::new(),
            has_diverged: false,
            is_disk_full: false,
            may_resync,
            nodes: NodeList::default(),
            link: None,
            failing_since: None,
            retry_at: now,
            joining: None,
            primary_end: Lsn::ZERO,
            lag: Lag::default(),
            queue: VecDeque::new(),
        }
    }

    /// Whether a followed cluster's primary is silent. A replica with queued records does not read, so it cannot tell.
    pub(super) fn has_lost_cluster(&self, now: Instant, silence_max: Duration) -> bool {
        !self.nodes.is_empty()
            && self.state == LinkState::Up
            && self.queue.is_empty()
            && now - self.last_contact >= silence_max
    }

    /// Ends the back-off, because the operator may have removed the cause of the failures.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        (self.retry_at, self.failing_since) = (now, None);
    }

    pub(crate) fn close_link(&mut self) {
        if let Some((_, handle)) = self.link.take() {
            handle.stop();
        }
        self.queue.clear();
        self.state = LinkState::Down;
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.close_link();
    }
}
