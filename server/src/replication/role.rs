//! Role changes, and the core's entry points for both roles.

use std::time::Instant;

use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::{Epoch, Lsn};
use idem_replica::{Address, history};
use idem_wal::thread::Policy;

use super::address::announced_address;
use super::state::Upstream;
use super::threads::LinkEvent;
use crate::core::Core;
use crate::os::entropy::random;

/// The server stores the clock offset again when it has changed by this much.
const OFFSET_STEP_MS: u64 = 1000;

impl Core {
    /// Performs REPLICAOF. The command has already stored the role.
    pub(crate) fn set_primary(&mut self, primary: Option<Address>) {
        let (now, end) = (Instant::now(), self.node.appended());
        let replication = &mut self.state.replication;
        match (primary, &mut replication.upstream) {
            (None, None) => return,
            (None, Some(old)) if old.primary_end == Lsn::ZERO => {
                tracing::warn!(
                    "promoting this replica at lsn {end}; this process has never followed the old primary {}, which may be \
                     any amount ahead",
                    old.address
                );
                replication.upstream = None;
                self.store_clock_offset();
            }
            (None, Some(old)) => {
                let queued: u64 = old.queue.iter().map(|records| records.len() as u64).sum();
                tracing::warn!(
                    "promoting this replica at lsn {end}; the old primary {} was known to be {} bytes ahead, {} ms ago",
                    old.address,
                    old.primary_end.max(end.plus(queued)).bytes_since(end),
                    old.last_contact.elapsed().as_millis()
                );
                replication.upstream = None;
                self.store_clock_offset();
            }
            (Some(address), Some(present)) if present.address == address => {
                (present.may_resync, present.failing_since, present.retry_at) = (true, None, now);
            }
            (Some(address), _) => {
                tracing::info!("this node is now a replica of {address}, at lsn {end}");
                let nodes = replication.nodes_with(&address);
                replication.upstream.insert(Upstream::new(address, true)).nodes = nodes;
                replication.stop_senders();
                self.node.demote();
                self.wake_waiters();
            }
        }
        self.update_sync_policy();
        self.replication_work(now);
    }

    /// A replica syncs every group, so that its acks do not depend on `appendfsync`.
    pub(crate) fn update_sync_policy(&mut self) {
        let policy = match self.state.replication.upstream {
            Some(_) => Policy::Always,
            None if self.state.replication.cluster.is_some() && !self.node.is_replica() => Policy::Pipelined,
            None => self.config.options().appendfsync.into(),
        };
        self.commit.set_policy(policy, Instant::now());
    }

    /// Starts the work that any event can make due.
    pub(crate) fn replication_work(&mut self, now: Instant) {
        let replication = &self.state.replication;
        self.node.set_has_replicas(!replication.senders.is_empty());
        let in_cluster = replication.cluster.is_some();
        if self.node.is_replica() && !self.is_closing() {
            if replication.upstream.is_some() {
                self.follow(now);
            } else if !in_cluster {
                self.begin_epoch(
                    replication
                        .newest_epoch
                        .max(self.node.epoch())
                        .number
                        .saturating_add(1),
                );
            }
        }
        if in_cluster {
            self.cluster_work(now);
        }
    }

    /// Whether the log is about to close. The role must not change any more.
    pub(super) fn is_closing(&self) -> bool {
        self.stopping || self.state.replication.restarting
    }

    /// Completes a promotion. Returns false without log space: the node stays read-only and retries at the next event.
    pub(super) fn begin_epoch(&mut self, number: u64) -> bool {
        let replication = &mut self.state.replication;
        let epoch = Epoch {
            number,
            nonce: u64::from_le_bytes(random()),
        };
        let is_promoted = self
            .node
            .promote(epoch, replication.node, self.clock.now(), &mut self.log);
        if is_promoted {
            tracing::info!("this node is now the primary of epoch {epoch}");
            replication.newest_epoch = epoch;
            // Their hellos named the previous epoch.
            replication.stop_senders();
        }
        is_promoted
    }

    pub(crate) fn link_event(&mut self, link: u64, event: LinkEvent, now: Instant) {
        let replication = &self.state.replication;
        let receiver = replication
            .upstream
            .as_ref()
            .and_then(|upstream| upstream.link.as_ref());
        if receiver.is_some_and(|(number, _)| *number == link) {
            self.receiver_event(event, now);
        } else if replication.senders.contains_key(&link) {
            self.sender_event(link, event, now);
        }
    }

    /// Passes the log's progress to the links. A replica outside a cluster gets only the records that a reply could reveal.
    pub(crate) fn advance_links(&mut self) {
        let replication = &self.state.replication;
        for sender in replication.senders.values() {
            match replication.cluster.as_ref().filter(|_| !self.node.is_replica()) {
                Some(cluster) if sender.is_voter => {
                    sender.handle.advance(self.node.written());
                    sender.handle.begin_round(cluster.coordinator.round());
                }
                Some(cluster) if cluster.confirmed_round < sender.round => {}
                Some(cluster) => sender.handle.advance(cluster.coordinator.rules().committed().lsn),
                None => sender
                    .handle
                    .advance(self.node.barrier_at(|| self.clock.now()).min(self.node.written())),
            }
        }
        if let Some((_, handle)) = replication
            .upstream
            .as_ref()
            .and_then(|upstream| upstream.link.as_ref())
        {
            handle.advance(self.node.synced());
        }
    }

    /// Wakes the clients that wait for replicas. Each one registers again if it still waits.
    pub(crate) fn wake_waiters(&mut self) {
        while let Some(id) = self.state.replication.waiters.pop_first() {
            self.clients.get(id).inspect(|client| client.wake());
        }
    }

    /// Keeps the stored offset current. This continues after a promotion: if the operator then corrects the wall clock,
    /// a stale offset would move every deadline at the next start.
    pub(crate) fn store_clock_offset(&mut self) {
        let (replication, lead_ms) = (&mut self.state.replication, self.clock.lead_ms());
        let has_offset =
            self.node.is_replica() || replication.cluster.is_some() || replication.clock_offset_ms != 0;
        if has_offset && lead_ms.abs_diff(replication.clock_offset_ms) >= OFFSET_STEP_MS {
            match replication.store(|control| control.clock_offset_ms = lead_ms) {
                Ok(()) => replication.clock_offset_ms = lead_ms,
                Err(error) => tracing::error!("cannot store the clock offset: {error}; retrying"),
            }
        }
    }

    pub(super) fn hello(&self) -> Hello {
        let identity = &self.stats.identity;
        let address = match &self.state.replication.cluster {
            Some(cluster) => cluster.address.to_string(),
            None => announced_address(self.config.options(), identity.tcp_port),
        };
        history::hello(
            self.state.replication.node,
            LinkKind::Replica,
            address,
            Some((identity.cluster, &self.log.batch)),
        )
    }
}
