//! Feeds the coordinator and performs its decisions.

use std::time::Instant;

use idem_cluster::failover::{LogState, Service, TICK_EVERY};
use idem_cluster::{Event as RaftEvent, View};
use idem_protocol::Epoch;
use idem_protocol::control::{Control, Role};
use idem_replica::Progress;
use idem_replica::members::Member;

use super::state::{Cluster, timeouts};
use crate::clients::DropReason;
use crate::core::Core;
use crate::core::events::Event;
use crate::os::exit::end_at_once;
use crate::replication::state::{LinkState, Upstream};

impl Core {
    /// Makes a shard that has not served yet a cluster node. It rejects writes until the register gives it an epoch.
    pub fn join_cluster(&mut self, cluster: Cluster) {
        let events = self.events.clone();
        // A send fails only after the shard has stopped.
        cluster
            .consensus
            .subscribe(Box::new(move |event| drop(events.send(Event::Raft(event)))));
        let replication = &mut self.state.replication;
        (replication.cluster, replication.upstream) = (Some(Box::new(cluster)), None);
        self.node.demote();
    }

    pub(crate) fn cluster(&mut self) -> &mut Cluster {
        self.state
            .replication
            .cluster
            .as_mut()
            .expect("the caller has checked the role")
    }

    /// Begins a switchover before a shutdown. Returns false unless this node is a primary with a member in reach.
    pub(crate) fn begin_leaving(&mut self) -> bool {
        self.state
            .replication
            .cluster
            .as_mut()
            .is_some_and(|cluster| cluster.coordinator.begin_switchover(None).is_ok())
    }

    /// Whether that switchover still needs this node. The successor may depend on it to learn the new register.
    pub(crate) fn is_leaving(&self) -> bool {
        self.overview().cluster.is_paused()
            || (self.node.is_replica() && self.overview().living_primary().is_none())
    }

    pub(crate) fn raft_event(&mut self, event: RaftEvent) {
        match event {
            // Acting on an older register is always safe. The next start gets the newest one.
            _ if self.is_closing() => {}
            RaftEvent::View(view) => self.learn(view),
            RaftEvent::Status(node, status) => {
                self.cluster().coordinator.receive_status(node, status);
                if !std::mem::replace(&mut self.cluster().is_recognized, true) {
                    self.update_links();
                }
            }
            RaftEvent::Refused(reason) => self.cluster().refusal = Some(reason),
        }
    }

    fn learn(&mut self, view: View) {
        if !std::mem::replace(&mut self.cluster().is_role_stored, true) {
            self.store_or_exit(|control| {
                (control.role, control.primary_address) = (Role::ClusterNode, String::new())
            });
        }
        let cluster = self.cluster();
        let old = std::mem::replace(&mut cluster.view, view);
        let View { register, voters, .. } = &cluster.view;
        cluster.was_voter |= voters
            .iter()
            .any(|voter| voter.id == cluster.coordinator.rules().id());
        if old.register != *register {
            let members: Vec<String> = register.members.iter().map(|node| cluster.name(*node)).collect();
            tracing::info!(
                "register version {}: epoch {}, primary {}, members {} (minimum {})",
                register.version,
                register.epoch,
                cluster.name(register.primary),
                members.join(" "),
                register.minimum
            );
        }
        let have_voters_changed = old.voters != *voters;
        if cluster.coordinator.learn(register, voters) {
            self.enter_epoch();
        }
        if have_voters_changed {
            // Only a hello carries the addresses.
            self.state.replication.stop_outside_links();
        }
        self.update_links();
    }

    /// Rule 3. No link of an older epoch survives, so every later record and ack belongs to the new one.
    fn enter_epoch(&mut self) {
        if !self.node.is_replica() {
            let is_unconfirmed = self.drop_waiting_clients();
            // After a planned switchover, the node is an ordinary replica, and the paused reads must not fail.
            self.cluster().may_be_outdated = is_unconfirmed || !self.cluster().is_paused();
            self.node.demote();
            self.update_sync_policy();
            self.wake_waiters();
            tracing::warn!(
                "this node is no longer the primary; its log ends at lsn {}",
                self.node.appended()
            );
        }
        let cluster = self.cluster();
        cluster.round_base = cluster.confirmed_round;
        // The nonce is not known before the EpochStart.
        let epoch = Epoch {
            number: cluster.coordinator.rules().epoch(),
            nonce: 0,
        };
        let replication = &mut self.state.replication;
        replication.stop_senders();
        (replication.upstream, replication.newest_epoch) = (None, epoch);
        self.store_or_exit(|control| control.newest_epoch = control.newest_epoch.max(epoch));
    }

    /// Follows the register's primary, and closes the links of nodes that have become voters or were removed.
    fn update_links(&mut self) {
        let replication = &mut self.state.replication;
        let cluster = replication
            .cluster
            .as_deref()
            .expect("the caller has checked the role");
        let coordinator = &cluster.coordinator;
        let fence = coordinator
            .rules()
            .fence()
            .filter(|_| cluster.is_recognized && coordinator.is_data_node(replication.node));
        let primary = fence.and_then(|fence| cluster.address_of(fence.primary));
        if replication.upstream.as_ref().map(|upstream| &upstream.address) != primary.as_ref() {
            replication.upstream = primary.map(|address| Upstream::new(address, false));
        }
        for sender in replication.senders.values() {
            if sender.is_voter != sender.node.is_some_and(|node| coordinator.is_data_node(node)) {
                sender.handle.stop();
            }
        }
    }

    /// Runs after every event.
    pub(crate) fn cluster_work(&mut self, now: Instant) {
        let rules = self.cluster().coordinator.rules();
        let (is_named, epoch) = (rules.is_primary(), rules.epoch());
        if is_named && self.node.is_replica() && !self.is_closing() && self.begin_epoch(epoch) {
            let end = self.node.appended();
            self.stats.elections_won += 1;
            self.node.await_members();
            self.cluster().coordinator.begin_epoch(end);
            self.update_sync_policy();
        }
        self.observe_upstream(now);

        let log = LogState {
            epoch: self.node.epoch().number,
            appended: self.node.appended(),
            written: self.node.written(),
            synced: self.node.synced(),
            is_full: self.is_disk_full(),
            lacks_space: self.log.lacks_space(),
        };
        let (timeouts, is_closing) = (timeouts(self.config.options()), self.is_closing());
        let cluster = self.cluster();
        if now >= cluster.tick_at {
            cluster.tick_at = now + TICK_EVERY;
        }
        cluster.coordinator.set_timeouts(timeouts);
        let proposal = cluster.coordinator.tick(now - cluster.started, log);
        if !is_closing {
            cluster.consensus.publish(cluster.coordinator.status());
            if let Some(proposal) = proposal {
                cluster.consensus.propose(proposal);
            }
            if !cluster.coordinator.has_unproven_tail() && std::mem::take(&mut cluster.is_unproven_stored) {
                self.store_or_exit(|control| control.pending_change = 0);
            }
        }
        if !self.node.is_replica() {
            self.release_replies();
            self.advance_links();
        }
        self.update_service();
        self.update_member_space();
        self.check_changes(now);
        self.announce_primary();
    }

    fn observe_upstream(&mut self, now: Instant) {
        let Some(upstream) = self
            .state
            .replication
            .upstream
            .as_ref()
            .filter(|_| !self.is_closing())
        else {
            return;
        };
        let (state, has_caught_up) = (upstream.state, self.node.synced() >= upstream.primary_end);
        let is_silent = now - upstream.last_contact >= timeouts(self.config.options()).failover;
        let cluster = self.cluster();
        match state {
            // A copy can take longer than the failover timeout. Its link has a timeout of its own.
            LinkState::Copying => cluster.coordinator.receive_heartbeat(),
            // After a partition, a new connection is faster than the back-off of TCP.
            LinkState::Up if is_silent && cluster.coordinator.status().is_healthy => {
                let error = std::io::Error::other("the primary sent no heartbeat within failover-timeout-ms");
                self.link_failed(&error.into(), now);
            }
            LinkState::Up if has_caught_up => {
                cluster.coordinator.caught_up();
                (cluster.may_be_outdated, cluster.can_truncate) = (false, true);
            }
            LinkState::Up | LinkState::Connecting | LinkState::Down => {}
        }
    }

    /// Rule 4.
    fn release_replies(&mut self) {
        let cluster = self.cluster();
        let committed = cluster.coordinator.rules().committed();
        if cluster.round_base + committed.round > cluster.confirmed_round {
            cluster.confirmed_round = cluster.round_base + committed.round;
            self.wake_waiters();
        }
        if committed.lsn > self.node.barrier_at(|| self.clock.now()) {
            self.node.set_replicated(committed.lsn);
            self.clients.barrier_moved(committed.lsn);
        }
    }

    fn update_service(&mut self) {
        let cluster = self.cluster();
        let new = cluster.coordinator.service();
        let old = std::mem::replace(&mut cluster.service, new);
        match new {
            _ if new == old => return,
            None => {}
            Some(Service::Open) => tracing::info!("the primary accepts commands"),
            Some(Service::Paused) => tracing::info!("the primary pauses commands for a switchover"),
            Some(Service::Refusing) => {
                tracing::warn!("too few members are in reach; commands get NOREPLICAS")
            }
            Some(Service::Stuck) => {
                tracing::error!(
                    "a member or the local disk has not acknowledged within failover-timeout-ms; closing the connections \
                     that wait. Commands get NOREPLICAS"
                );
                self.drop_waiting_clients();
                self.close_silent_links();
                self.state.replication.stop_outside_links();
            }
        }
        self.drop_stranded_clients(new);
        if old == Some(Service::Paused) {
            self.clients.resume();
        }
    }

    fn update_member_space(&mut self) {
        let lack_space = self.cluster().coordinator.members_lack_space();
        match (
            std::mem::replace(&mut self.log.members_lack_space, lack_space),
            lack_space,
        ) {
            (false, true) => tracing::error!(
                "too few members have free disk space; writes other than COMPLETE and ABORT get MISCONF"
            ),
            (true, false) => tracing::info!("the members' disk space no longer limits writes"),
            _ => {}
        }
    }

    /// A proxy can deliver heartbeats while it loses the acks. The members would then keep a primary that cannot commit.
    fn close_silent_links(&self) {
        let (replication, timeout) = (&self.state.replication, timeouts(self.config.options()).member);
        let is_silent = |member: &&Member| !member.is_copying && member.last_contact.elapsed() >= timeout;
        for member in replication.members.iter().filter(is_silent) {
            let links = replication
                .senders
                .values()
                .filter(|sender| sender.is_voter && sender.node == Some(member.node));
            links.for_each(|sender| sender.handle.stop());
        }
    }

    /// Closes each connection with a reply that the members have not confirmed, because its outcome is unknown. Returns
    /// whether the log has unconfirmed records.
    fn drop_waiting_clients(&mut self) -> bool {
        let released = Progress {
            lsn: self.node.barrier(self.clock.now()),
            round: self.cluster().confirmed_round,
        };
        let is_unconfirmed = released.lsn < self.node.appended();
        for client in self.clients.active(None) {
            // A queued Pub/Sub message may announce an unconfirmed write.
            if !released.covers(client.depends_on.get()) || (is_unconfirmed && !client.messages.is_empty()) {
                client.disconnect(DropReason::NotCommitted);
            }
        }
        is_unconfirmed
    }

    /// A node that cannot store its epoch must not act in it. The other nodes continue without this one.
    fn store_or_exit(&self, change: impl FnOnce(&mut Control)) {
        if let Err(error) = self.state.replication.store(change) {
            end_at_once(&format!("cannot update the control file: {error}"));
        }
    }
}
