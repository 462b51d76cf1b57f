//! The steps of a cluster's primary, from its EpochStart to its demotion.

use idem_link::Progress;

use super::{ClusterNode, ClusterRole};
use crate::failover::Service;
use crate::role::downstream::{Downstream, Link, Peer};
use crate::role::effect::{Effect, Level, Stranding};
use crate::role::local::Local;

impl ClusterNode {
    pub(super) fn step_down(&mut self, service: Service, local: &mut Local) {
        let end = local.inputs.log.appended;
        // After a planned switchover, the node is an ordinary replica, and the paused reads must not fail.
        let is_planned = service == Service::Paused && local.inputs.barrier >= end;
        self.may_be_outdated = !is_planned;
        // The barrier of a replica does not wait for members, so the demotion would release these replies.
        self.drop_waiting_clients(local);
        local.emit(Effect::Demote);
        local.emit(Effect::ResumeClients);
        self.drop_stranded_clients(Stranding::Replaced, local);
        local.log(
            Level::Warn,
            format!("this node is no longer the primary; its log ends at lsn {end}"),
        );
    }

    pub(in crate::role) fn epoch_started(&mut self, downstream: &mut Downstream, local: &mut Local) {
        assert!(
            matches!(self.role, ClusterRole::Elected),
            "only an elected node begins an epoch"
        );
        self.coordinator.begin_epoch(local.inputs.log.appended);
        // The tick finds the real service before any command runs.
        self.role = ClusterRole::Primary(Service::Paused);
        self.tick(downstream, local);
    }

    /// Rule 4: releases the replies that every member has confirmed. Then feeds the links and updates the service.
    pub(super) fn lead(&mut self, old: Service, downstream: &mut Downstream, local: &mut Local) {
        let committed = self.coordinator.rules().committed();
        if self.read_index_base + committed.read_index > self.confirmed_read_index {
            self.confirmed_read_index = self.read_index_base + committed.read_index;
            local.emit(Effect::ReadIndexConfirmed);
        }
        if committed.lsn > local.inputs.barrier {
            assert!(
                committed.lsn <= local.inputs.log.synced,
                "a reply must wait for the primary's own disk too"
            );
            local.inputs.barrier = committed.lsn;
            local.emit(Effect::ReleaseReplies(committed.lsn));
        }
        let head = Progress {
            lsn: local.inputs.log.written,
            read_index: self.coordinator.read_index(),
        };
        downstream.advance(local, |peer| match peer {
            Peer::DataNode(_) => Some(head),
            Peer::External { read_index, .. } if read_index > self.confirmed_read_index => None,
            Peer::External { .. } => Some(Progress {
                read_index: 0,
                ..committed
            }),
        });
        let new = self.coordinator.service().expect("a primary has begun its epoch");
        if new != old {
            self.role = ClusterRole::Primary(new);
            self.enter_service(new, downstream, local);
            if old == Service::Paused {
                local.emit(Effect::ResumeClients);
            }
        }
    }

    fn enter_service(&self, service: Service, downstream: &mut Downstream, local: &mut Local) {
        match service {
            Service::Open => local.log(Level::Info, "the primary accepts commands"),
            Service::Paused => local.log(Level::Info, "the primary pauses commands for a switchover"),
            Service::Refusing => local.log(
                Level::Warn,
                "too few members are in reach; commands get NOREPLICAS",
            ),
            Service::TimedOut => {
                local.log(
                    Level::Error,
                    "a member or the local disk has not acknowledged within failover-timeout-ms; closing the connections \
                     of all clients. Commands get NOREPLICAS",
                );
                self.drop_waiting_clients(local);
                self.drop_stranded_clients(Stranding::TimedOut, local);
                // A proxy can deliver heartbeats while it loses the acks. The members would then keep a primary that
                // cannot commit. External replicas search for the primary again.
                let now = local.inputs.now;
                let timeout = local.inputs.timeouts.member;
                let is_silent = |link: &Link| {
                    let replica = link.replica.as_ref();
                    replica
                        .is_some_and(|replica| !replica.is_copying && now >= replica.last_contact + timeout)
                };
                downstream.close("the primary cannot commit", local, |link| {
                    is_silent(link) || matches!(link.peer, Peer::External { .. })
                });
            }
        }
    }

    fn drop_waiting_clients(&self, local: &mut Local) {
        local.emit(Effect::DropWaitingClients(Progress {
            lsn: local.inputs.barrier,
            read_index: self.confirmed_read_index,
        }));
    }

    pub(super) fn drop_stranded_clients(&self, cause: Stranding, local: &mut Local) {
        let except = self.changes.clients().collect();
        local.emit(Effect::DropStrandedClients { cause, except });
    }
}
