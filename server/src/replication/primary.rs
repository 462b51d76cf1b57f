//! The core's part in serving replicas.

use std::time::Instant;

use idem_protocol::repl::{Hello, LinkKind};
use idem_replica::sender::{self, SenderEvent, Source, SourceRole};
use idem_replica::{LinkError, NodeList};
use idem_transport::Stream;

use super::state::Sender;
use super::threads::{self, LinkEvent};
use crate::core::Core;
use crate::os::logging::ClientLine;

impl Core {
    /// Moves a connection to a sender thread after `IDEMREPL`. `input` holds the bytes after that command.
    ///
    /// A cluster node has already read the `peer`'s hello into `input`, because the hello decides how it serves the link.
    pub(crate) fn accept_link(&mut self, stream: Stream, input: Vec<u8>, peer: Option<&Hello>, user: &str) {
        // The user may have changed since `IDEMREPL`.
        if !self.state.acl.users.may_link(user) {
            return;
        }
        if peer.is_some_and(|peer| peer.kind == LinkKind::Voter) {
            self.state.acl.voter_users.insert(user.to_owned());
            return self.cluster().consensus.accept(stream, input);
        }
        let node = peer
            .filter(|peer| peer.kind == LinkKind::Replica)
            .map(|peer| peer.node);
        let is_voter = node.is_some_and(|node| self.cluster().coordinator.is_data_node(node));
        // Several connections can pass the check in the command before the first one arrives here.
        if !is_voter && let Err(error) = self.state.replication.check_link_limit() {
            return self.warn_about_link(format_args!("rejecting a replica: {error}"));
        }
        if self.stopping {
            return;
        }
        let source = self.source(is_voter);
        let replication = &mut self.state.replication;
        // A voter is exempt from the link limit, so it gets only one link.
        if let Some((&old, _)) = replication
            .senders
            .iter()
            .find(|(_, old)| is_voter && old.node == node)
        {
            replication.stop_sender(old);
        }
        // A replaced primary cannot complete a new round, so it never makes an outside replica resync.
        let round = replication
            .cluster
            .as_mut()
            .filter(|_| !is_voter)
            .and_then(|cluster| cluster.require_round());
        replication.last_link += 1;
        let spawned = threads::spawn(replication.last_link, &self.events, move |handle, report| {
            let Err(error) = sender::serve(stream, input, &source, handle, &|event| {
                report(LinkEvent::Sender(event))
            });
            Err(error)
        });
        match spawned {
            Ok(handle) => drop(replication.senders.insert(
                replication.last_link,
                Sender {
                    handle,
                    user: user.to_owned(),
                    node,
                    is_voter,
                    round: round.unwrap_or(0),
                },
            )),
            Err(error) => self.warn_about_link(format_args!("cannot serve a replication link: {error}")),
        }
        self.advance_links();
    }

    /// Closes the links of the `killed` user, and of the users that were deleted or have lost `+idemrepl`.
    pub(crate) fn close_revoked_links(&mut self, killed: Option<&str>) {
        let (acl, replication) = (&mut self.state.acl, &self.state.replication);
        let is_revoked = |user: &str| killed == Some(user) || !acl.users.may_link(user);
        for sender in replication
            .senders
            .values()
            .filter(|sender| is_revoked(&sender.user))
        {
            sender.handle.stop();
        }
        // The Raft thread does not know users. Voters that still have the permission reconnect.
        if let Some(cluster) = &replication.cluster
            && acl.voter_users.iter().any(|user| is_revoked(user))
        {
            acl.voter_users.clear();
            cluster.consensus.close_accepted();
        }
    }

    /// This node as the replica of a new link sees it.
    fn source(&self, is_voter: bool) -> Source {
        let (replication, clock, mut hello) = (&self.state.replication, self.clock.clone(), self.hello());
        let role = match &replication.cluster {
            Some(cluster) if !is_voter => {
                let voters = cluster.view.voters.iter().map(|voter| voter.address.as_str());
                // The log of a witness or of an empty node has a provisional cluster id.
                (hello.address, hello.cluster) =
                    (NodeList::new(voters).join(&cluster.address), cluster.view.cluster);
                match self.overview().living_primary() {
                    Some(_) if !self.node.is_replica() => SourceRole::Primary,
                    primary => SourceRole::Replica(primary.and_then(|voter| voter.address.parse().ok())),
                }
            }
            _ if self.node.is_replica() => SourceRole::Replica(
                replication
                    .upstream
                    .as_ref()
                    .map(|upstream| upstream.address.clone()),
            ),
            Some(_) => SourceRole::ClusterPrimary,
            None => SourceRole::Primary,
        };
        Source {
            storage: self.storage.clone(),
            hello,
            snapshot: self.snapshots.last_start(),
            role,
            clock: Box::new(move || clock.now()),
        }
    }

    pub(super) fn sender_event(&mut self, link: u64, event: LinkEvent, now: Instant) {
        let replication = &mut self.state.replication;
        match event {
            LinkEvent::Sender(SenderEvent::Acknowledged(progress)) => {
                if let Some(member) = replication.members.acknowledge(link, progress.lsn, now)
                    && let Some(cluster) = &mut replication.cluster
                    && replication.senders[&link].is_voter
                    && !member.is_copying
                {
                    cluster.coordinator.acknowledge(member.node, progress);
                }
                self.wake_waiters();
            }
            LinkEvent::Sender(SenderEvent::Joined { member, had_log }) => {
                self.stats.count_replica(member.is_copying, had_log);
                let (address, plan) = (
                    member.address.clone(),
                    if member.is_copying {
                        "makes a full copy"
                    } else {
                        "continues its log"
                    },
                );
                self.client_log.write(ClientLine::Link, now, || {
                    tracing::info!("replica {address} {plan}")
                });
                let Some((old_link, old)) = replication.members.join(link, member) else {
                    return;
                };
                replication.stop_sender(old_link);
                if old.address != address {
                    self.warn_about_link(format_args!(
                        "replicas {} and {address} have the same node id; if one is a copy of the other, give it an empty directory",
                        old.address
                    ));
                }
            }
            LinkEvent::Ended(error) => match replication.stop_sender(link) {
                _ if matches!(error, LinkError::Disk(_)) => {
                    self.client_log.write(ClientLine::Link, now, || {
                        tracing::error!(
                            "cannot serve a replica: {error}; run `walctl verify`. \
 BGSAVE lets new copies skip older segments"
                        )
                    })
                }
                Some(member) if !member.is_copying => self.warn_about_link(format_args!(
                    "lost replica {} at lsn {}: {error}",
                    member.address, member.durable
                )),
                // The replica closes the link when its copy is complete, so the error says nothing.
                Some(member) if matches!(error, LinkError::Network(_)) => {
                    self.client_log.write(ClientLine::Link, now, || {
                        tracing::info!("replica {} has closed the link of its full copy", member.address)
                    })
                }
                _ => self.client_log.write(ClientLine::Link, now, || {
                    tracing::info!("a replication link ended: {error}")
                }),
            },
            _ => unreachable!("a sender thread reports no other event"),
        }
    }

    fn warn_about_link(&mut self, text: std::fmt::Arguments<'_>) {
        self.client_log
            .write(ClientLine::Link, Instant::now(), || tracing::warn!("{text}"));
    }

    /// Whether every replica that follows this node has synced the whole log.
    pub(crate) fn replicas_are_current(&self) -> bool {
        self.state
            .replication
            .members
            .iter()
            .all(|member| member.is_copying || member.durable >= self.node.appended())
    }
}
