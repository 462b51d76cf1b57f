//! Role changes, and the core's entry points for both roles.

use std::time::Instant;

use idem_protocol::Epoch;
use idem_protocol::repl::{Hello, LinkKind};
use idem_replica::{Address, history};

use super::address::announced_address;
use super::state::Upstream;
use super::threads::LinkEvent;
use crate::config::FsyncPolicy;
use crate::core::Core;
use crate::entropy::random;

/// The server stores the clock offset again when it has changed by this much.
const OFFSET_STEP_MS: u64 = 1000;

impl Core {
    /// Performs REPLICAOF. The command has already stored the role.
    pub(crate) fn set_primary(&mut self, primary: Option<Address>) {
        let (now, end) = (Instant::now(), self.node.appended());
        let replication = &mut self.state.replication;
        match (primary, &mut replication.upstream) {
            (None, None) => return,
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
                (present.may_start_over, present.failing_since, present.retry_at) = (true, None, now);
            }
            (Some(address), _) => {
                tracing::info!("this node is now a replica of {address}, at lsn {end}");
                replication.upstream = Some(Upstream::new(address, true));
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
            Some(_) => FsyncPolicy::Always,
            None => self.config.options().appendfsync,
        };
        self.commit.set_policy(policy, Instant::now());
    }

    /// Starts the work that any event can make due.
    pub(crate) fn replication_work(&mut self, now: Instant) {
        let replication = &self.state.replication;
        self.node.set_has_replicas(!replication.senders.is_empty());
        if !self.node.is_replica() || self.stopping {
            return;
        }
        if replication.upstream.is_some() {
            self.follow(now);
        } else {
            self.begin_epoch();
        }
    }

    /// Completes a promotion. Without log space, the node stays read-only and retries at the next event.
    fn begin_epoch(&mut self) {
        let replication = &mut self.state.replication;
        let epoch = Epoch {
            number: replication
                .newest_epoch
                .max(self.node.epoch())
                .number
                .saturating_add(1),
            nonce: u64::from_le_bytes(random()),
        };
        if self
            .node
            .promote(epoch, replication.node, self.clock.now(), &mut self.log)
        {
            tracing::info!("this node is now the primary of epoch {epoch}");
            replication.newest_epoch = epoch;
            // Their hellos named the previous epoch.
            replication.stop_senders();
        }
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

    /// Passes the log's progress to the links. A sender gets only the records that a reply could reveal too.
    pub(crate) fn advance_links(&mut self) {
        let replication = &self.state.replication;
        for handle in replication.senders.values() {
            handle.advance(self.node.barrier_at(|| self.clock.now()).min(self.node.written()));
        }
        if let Some((_, handle)) = replication
            .upstream
            .as_ref()
            .and_then(|upstream| upstream.link.as_ref())
        {
            handle.advance(self.node.synced());
        }
    }

    /// Wakes the clients in WAIT, WAITAOF or CLIENT DURABILITY. Each one registers again if it still waits.
    pub(crate) fn wake_waiters(&mut self) {
        while let Some(id) = self.state.replication.waiters.pop_first() {
            self.clients.get(id).inspect(|client| client.wake());
        }
    }

    /// Keeps the stored offset current. This continues after a promotion: if the operator then corrects the wall clock,
    /// a stale offset would move every deadline at the next start.
    pub(crate) fn store_clock_offset(&mut self) {
        let (replication, lead_ms) = (&mut self.state.replication, self.clock.lead_ms());
        let has_offset = self.node.is_replica() || replication.clock_offset_ms != 0;
        if has_offset && lead_ms.abs_diff(replication.clock_offset_ms) >= OFFSET_STEP_MS {
            match replication.store(|control| control.clock_offset_ms = lead_ms) {
                Ok(()) => replication.clock_offset_ms = lead_ms,
                Err(error) => tracing::error!("cannot store the clock offset: {error}; retrying"),
            }
        }
    }

    pub(super) fn hello(&self) -> Hello {
        let identity = &self.stats.identity;
        let address = announced_address(self.config.options(), identity.tcp_port);
        history::hello(
            self.state.replication.node,
            LinkKind::Replica,
            address,
            Some((identity.cluster, &self.log.batch)),
        )
    }
}
