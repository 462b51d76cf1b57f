//! The core's part in serving replicas.

use std::net::TcpStream;
use std::time::Instant;

use idem_replica::sender::{self, SenderEvent, Source};

use super::threads::{self, LinkEvent};
use crate::core::Core;
use crate::logging::ClientLine;

impl Core {
    /// Moves a connection to a sender thread after `IDEMREPL`. `input` holds the bytes after that command.
    pub(crate) fn accept_link(&mut self, stream: TcpStream, input: Vec<u8>) {
        // Several connections can pass the check in the command before the first one arrives here.
        if self.stopping || self.state.replication.check_link_limit().is_err() {
            return;
        }
        let (clock, hello) = (self.clock.clone(), self.hello());
        let replication = &mut self.state.replication;
        let source = Source {
            storage: self.storage.clone(),
            hello,
            snapshot: self.snapshots.last_start(),
            primary: replication
                .upstream
                .as_ref()
                .map(|upstream| upstream.address.clone()),
            clock: Box::new(move || clock.now()),
        };
        replication.last_link += 1;
        let spawned = threads::spawn(replication.last_link, &self.events, move |handle, report| {
            let Err(error) = sender::serve(stream, input, &source, handle, &|event| {
                report(LinkEvent::Sender(event))
            });
            Err(error)
        });
        match spawned {
            Ok(handle) => drop(replication.senders.insert(replication.last_link, handle)),
            Err(error) => self.warn_about_link(format_args!("cannot serve a replication link: {error}")),
        }
        self.advance_links();
    }

    pub(super) fn sender_event(&mut self, link: u64, event: LinkEvent, now: Instant) {
        let replication = &mut self.state.replication;
        match event {
            LinkEvent::Sender(SenderEvent::Durable(lsn)) => {
                replication.members.acknowledge(link, lsn, now);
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
                replication
                    .senders
                    .remove(&old_link)
                    .inspect(|handle| handle.stop());
                if old.address != address {
                    self.warn_about_link(format_args!(
                        "replicas {} and {address} have the same node id; if one is a copy of the other, give it an empty directory",
                        old.address
                    ));
                }
            }
            LinkEvent::Ended(error) => {
                replication.senders.remove(&link);
                match replication.members.leave(link) {
                    Some(member) if !member.is_copying => self.warn_about_link(format_args!(
                        "lost replica {} at lsn {}: {error}",
                        member.address, member.durable
                    )),
                    _ => self.client_log.write(ClientLine::Link, now, || {
                        tracing::info!("a replication link ended: {error}")
                    }),
                }
            }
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
