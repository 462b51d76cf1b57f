//! The core's part in following a primary.

use std::sync::Arc;
use std::time::{Duration, Instant};

use idem_engine::{Log, NotReplicated, Reservation};
use idem_protocol::control::PENDING_UNPROVEN;
use idem_protocol::wal::{RawRecord, scan};
use idem_protocol::{Lsn, UnixMs};
use idem_replica::first_copy::Copied;
use idem_replica::follower::Follower;
use idem_replica::receiver::reconnect_delay;
use idem_replica::{LinkError, NodeList};
use idem_wal::recovery::epoch_start_bytes;

use super::state::{LinkState, Upstream};
use super::threads::{self, LinkEvent, copy_params};
use crate::os::clock::{boot_time, wall_time};
use crate::core::Core;
use crate::os::exit::end_at_once;

/// A heartbeat that is less late than this does not set the clock back.
const CLOCK_JITTER_MS: u64 = 250;

/// A cluster node reconnects without a back-off, because replies may wait for it.
const CLUSTER_RECONNECT_DELAY: Duration = Duration::from_millis(40);

impl Core {
    fn upstream(&mut self) -> &mut Upstream {
        self.state
            .replication
            .upstream
            .as_mut()
            .expect("the caller has checked the role")
    }

    /// Applies waiting records, or starts a link when one is due.
    pub(super) fn follow(&mut self, now: Instant) {
        // The hello names one end, so the whole log must be synced first.
        let is_synced = self.node.synced() == self.node.appended();
        // After this time, a cluster has replaced a silent primary. An earlier search could return to it.
        let silence_max = 2 * Duration::from_millis(self.config.options().failover_timeout_ms);
        let result = match self.upstream() {
            upstream if is_synced && upstream.has_lost_cluster(now, silence_max) => {
                Err(std::io::Error::other("the cluster's primary has stopped its heartbeats").into())
            }
            upstream if upstream.state == LinkState::Up => self.apply_queue(),
            upstream if upstream.state == LinkState::Down && is_synced && now >= upstream.retry_at => {
                self.connect()
            }
            _ => Ok(()),
        };
        if let Err(error) = result {
            self.link_failed(&error, now);
        }
        self.upstream().is_disk_full = self.is_disk_full();
    }

    /// The age of this replica's data. `None` without a primary or without data.
    pub(crate) fn replica_lag(&self) -> Option<Duration> {
        let lag = &self.state.replication.upstream.as_ref()?.lag;
        (self.node.appended() > Lsn::ZERO).then(|| lag.at(self.clock.now(), self.node.log_time()))
    }

    /// Whether the disk has no room for the next received record or for an EpochStart.
    pub(super) fn is_disk_full(&mut self) -> bool {
        let next = self
            .state
            .replication
            .upstream
            .as_ref()
            .and_then(|upstream| RawRecord::declared_len(upstream.queue.front()?));
        let bytes = next.unwrap_or(0).max(epoch_start_bytes());
        self.stats.log_stalled && self.log.reserve_completion(bytes) != Reservation::Granted
    }

    fn connect(&mut self) -> Result<(), LinkError> {
        let mut params = copy_params(&self.upstream().address.clone(), &self.config);
        #[cfg_attr(not(feature = "sabotage"), allow(unused_mut))]
        let mut follower = match &self.state.replication.cluster {
            Some(cluster) => {
                let rules = cluster.coordinator.rules();
                params.cluster_node = Some(rules.id());
                Follower::in_cluster(
                    self.hello(),
                    rules.fence().expect("the upstream comes from the fence"),
                    cluster.can_truncate,
                )
            }
            None => Follower::new(self.hello(), self.upstream().may_resync),
        };
        #[cfg(feature = "sabotage")]
        if self.state.replication.ignores_epochs {
            follower.ignore_epochs();
        }
        let (storage, lock) = (
            self.storage.clone(),
            Arc::clone(&self.state.replication.copy_lock),
        );
        self.state.replication.last_link += 1;
        let link = self.state.replication.last_link;
        let handle = threads::spawn(link, &self.events, move |handle, report| {
            threads::receive(follower, params, &storage, &lock, &handle, report)
        })?;
        let upstream = self.upstream();
        (upstream.link, upstream.state) = (Some((link, handle)), LinkState::Connecting);
        Ok(())
    }

    pub(super) fn receiver_event(&mut self, event: LinkEvent, now: Instant) {
        let appended = self.node.appended();
        let upstream = self.upstream();
        match event {
            LinkEvent::Following { epoch, end, nodes } => {
                tracing::info!(
                    "following the primary {} from lsn {appended}; it is in epoch {epoch} at lsn {end}",
                    upstream.address
                );
                (upstream.state, upstream.joining) = (LinkState::Up, Some(epoch));
                (upstream.primary_end, upstream.last_contact) = (end, now);
                upstream.has_diverged = false;
                upstream.error.clear();
                self.learn_nodes(&nodes);
            }
            LinkEvent::Records(records) => upstream.queue.push_back(records),
            LinkEvent::Time(time) => {
                let is_applied = upstream.queue.is_empty() && appended >= upstream.primary_end;
                upstream.lag.heartbeat(time, is_applied.then_some(appended));
                self.heartbeat(time, now);
            }
            LinkEvent::Copying(reason) => {
                if appended == Lsn::ZERO {
                    tracing::info!("copying the primary {}", upstream.address);
                } else {
                    tracing::warn!("starting over from the primary {}: {reason}", upstream.address);
                }
                (upstream.state, upstream.has_diverged) = (LinkState::Copying, true);
            }
            LinkEvent::Copied(copied) => self.commit_copy(*copied, now),
            LinkEvent::Ended(LinkError::Diverged(lsn)) => {
                tracing::warn!(
                    "the primary {} lacks the unacknowledged records from lsn {lsn} to {appended}; restarting to truncate them",
                    upstream.address
                );
                self.cluster().truncate_at = Some(lsn);
                self.state.replication.restarting = true;
            }
            LinkEvent::Ended(error) => self.link_failed(&error, now),
            LinkEvent::Sender(_) => unreachable!("only a sender thread reports this"),
        }
    }

    fn apply_queue(&mut self) -> Result<(), LinkError> {
        while let Some(mut records) = self.upstream().queue.pop_front() {
            let stopped = scan::records(&records)
                .find_map(|(at, raw)| Some((at, self.node.replicate(&raw, &mut self.log).err()?)));
            let reason = match stopped {
                None => continue,
                Some((at, NotReplicated::NoRoom)) => {
                    records.drain(..at);
                    self.upstream().queue.push_front(records);
                    break;
                }
                Some((_, NotReplicated::OutOfOrder)) => {
                    "its lsn or time does not continue the log".to_owned()
                }
                Some((_, NotReplicated::Malformed(error))) => error.to_string(),
            };
            return Err(LinkError::Protocol(format!(
                "the record at lsn {} is invalid: {reason}",
                self.node.appended()
            )));
        }
        Ok(())
    }

    fn heartbeat(&mut self, time: UnixMs, now: Instant) {
        let (time, own) = (time.max(self.node.log_time()), self.clock.now());
        if time > own || own.get() - time.get() > CLOCK_JITTER_MS {
            // Only the first heartbeat of a link is fresh; later ones may have waited behind a backlog. They set the
            // clock back by one millisecond each, which is enough to cancel drift.
            let floor = if self.upstream().joining.is_some() {
                0
            } else {
                own.get().saturating_sub(1)
            };
            self.clock
                .set(time.max(UnixMs::new(floor)), wall_time(), boot_time());
        }
        let upstream = self.upstream();
        upstream.last_contact = now;
        let (joining, had_permission) = (upstream.joining.take(), std::mem::take(&mut upstream.may_resync));
        // A link that fails right after each handshake must not reset the back-off.
        if joining.is_none() {
            upstream.failing_since = None;
            if let Some(cluster) = &mut self.state.replication.cluster {
                cluster.coordinator.receive_heartbeat();
            }
        }
        let replication = &mut self.state.replication;
        if had_permission || joining.is_some_and(|epoch| epoch != replication.newest_epoch) {
            replication.newest_epoch = replication.newest_epoch.max(joining.unwrap_or_default());
            replication.clock_offset_ms = self.clock.lead_ms();
            let stored = replication.store(|control| {
                control.newest_epoch = control.newest_epoch.max(replication.newest_epoch);
                control.clock_offset_ms = replication.clock_offset_ms;
                if control.pending_change != PENDING_UNPROVEN {
                    (control.pending_change, control.pending_detail) = (0, String::new());
                }
            });
            if let Err(error) = stored {
                self.upstream().may_resync = had_permission;
                self.link_failed(
                    &LinkError::Disk(format!("cannot update the control file: {error}")),
                    now,
                );
            }
        }
    }

    /// The core commits the copy itself. A link's thread could commit it after a promotion, and the next start would
    /// then replace acknowledged writes.
    fn commit_copy(&mut self, copied: Copied, now: Instant) {
        let end = copied.end;
        match copied.commit(self.node.epoch(), self.node.appended()) {
            Ok(()) => {
                tracing::info!("the new copy is complete at lsn {end}; restarting to use it");
                self.state.replication.restarting = true;
            }
            Err(LinkError::Fatal(error)) => end_at_once(&error.to_string()),
            Err(error) => self.link_failed(&error, now),
        }
    }

    /// Stores the voters of the cluster that this node follows from outside.
    fn learn_nodes(&mut self, nodes: &NodeList) {
        if self.state.replication.cluster.is_some() || self.upstream().nodes == *nodes {
            return;
        }
        self.upstream().nodes.clone_from(nodes);
        let field = nodes.join(&self.upstream().address);
        if let Err(error) = self
            .state
            .replication
            .store(|control| control.primary_address = field)
        {
            tracing::error!(
                "cannot store the addresses of the cluster: {error}; repeat REPLICAOF before the next restart"
            );
        }
    }

    pub(super) fn link_failed(&mut self, error: &LinkError, now: Instant) {
        if let LinkError::Redirected { nodes, .. } = error
            && !nodes.is_empty()
        {
            self.learn_nodes(nodes);
        }
        let in_cluster = self.state.replication.cluster.is_some();
        let upstream = self.upstream();
        let is_searching = !upstream.nodes.is_empty() && upstream.failing_since.is_some();
        let mut down_for = || now - *upstream.failing_since.get_or_insert(now);
        upstream.retry_at = now
            + match upstream.state {
                // A failed copy is expensive to repeat, so it keeps the back-off.
                LinkState::Copying => reconnect_delay(down_for()),
                _ if in_cluster => CLUSTER_RECONNECT_DELAY,
                _ => upstream.nodes.retry_delay(down_for()),
            };
        upstream.close_link();
        let next = upstream.nodes.next_after(&upstream.address, error);
        let failed = std::mem::replace(&mut upstream.address, next);
        let needs_operator = matches!(error, LinkError::OtherCluster { .. } | LinkError::UnknownEpoch(_));
        upstream.has_diverged |= needs_operator;
        let text = error.to_string().replace(char::is_control, " ");
        // The steps of a search must neither flood the log nor hide the cause in INFO.
        let is_search_step = is_searching
            && match error {
                // A failure of TLS needs an operator.
                LinkError::Network(error) => error.kind() != std::io::ErrorKind::InvalidData,
                other => matches!(other, LinkError::Redirected { .. }),
            };
        if text == upstream.error || (is_search_step && !upstream.error.is_empty()) {
            return;
        }
        if needs_operator {
            tracing::error!("refusing the primary {failed}: {text}");
        } else {
            tracing::warn!("the link to the primary {failed} is down: {text}; retrying");
        }
        upstream.error = text;
    }
}
