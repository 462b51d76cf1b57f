//! Accepts the links of replicas, runs their senders, and reports their acks.

use std::io;

use idem_cluster::role::{Event, LinkId};
use idem_protocol::repl::{self, Message};
use idem_replica::sender::SourceRole;
use idem_replica::{LinkEvent, Progress};

use super::Process;
use super::log::DiskResult;
use super::sender::{Owner, Sender, Sources};
use super::socket::SimSocket;
use crate::sim::env::Env;
use crate::sim::network::Packet;

impl Process {
    pub(super) fn accept(
        &mut self,
        env: &mut Env<'_>,
        machine: usize,
        connection: u64,
        bytes: &[u8],
    ) -> DiskResult {
        let Some((Message::Hello(replica), _)) = repl::decode(bytes)? else {
            unreachable!("a link begins with a hello");
        };
        let (link, peer) = (self.role.new_link(), Some(replica.node));
        let sender = Sender {
            socket: SimSocket::new(connection, self.machine, machine),
            owner: Owner::Thread,
            replica,
            hello: self.hello(),
            snapshot: self.workers.store.newest_snapshot(),
            // The sender refuses the link unless `Effect::Serve` gives it another role.
            role: SourceRole::Replica(None),
            position: Progress::default(),
            is_counted: None,
            stream: None,
            differs: false,
            joined: None,
            missing: Vec::new(),
        };
        self.senders.insert(link, sender);
        self.drive(env, Event::Incoming { link, peer })
    }

    pub(super) fn serve(&mut self, link: LinkId, role: SourceRole) {
        self.senders
            .get_mut(&link)
            .expect("the link has just arrived")
            .role = role;
    }

    /// Passes the waiting groups to a free wal thread. A primary sends each one before that thread writes it.
    pub(super) fn submit(&mut self, env: &mut Env<'_>) -> DiskResult {
        let count = self.log.submit();
        if self.engine.is_replica() {
            return Ok(());
        }
        for index in 0..count {
            self.backlog.push(&self.log.submitted[index]);
            self.run_senders(env)?;
        }
        Ok(())
    }

    pub(super) fn run_senders(&mut self, env: &mut Env<'_>) -> DiskResult {
        let time = self.time(env);
        let is_new = |sender: &Sender| sender.stream.is_none() && !sender.is_refused();
        if !self.is_unreadable {
            self.is_damaged = false;
        } else if self.senders.values().any(is_new) {
            self.is_damaged = true;
        }
        if self.is_damaged {
            self.end_senders(env, "unreadable", is_new)?;
        }
        let log = Sources {
            storage: &self.log.storage,
            written: self.engine.written(),
            backlog: &self.backlog,
        };
        let mut overtaken = Vec::new();
        for sender in self.senders.values_mut() {
            match sender.run(env, &log, time) {
                // Retention has removed the snapshot or the segment.
                Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::NotFound) => {
                    overtaken.push(sender.socket.connection)
                }
                result => result?,
            }
            if let (SourceRole::Primary, Some(stream)) = (&sender.role, &sender.stream) {
                assert!(
                    stream.sent() <= self.engine.synced(),
                    "a replica outside a cluster has got a record before its sync"
                );
            }
            for id in sender.missing.drain(..) {
                self.workers.report_damage(id, "a copy lacks it".to_owned());
            }
        }
        if !overtaken.is_empty() {
            self.end_senders(env, "fell behind", |sender| {
                overtaken.contains(&sender.socket.connection)
            })?;
        }
        self.end_senders(env, "refused", |sender| sender.is_refused() || sender.differs)
    }

    pub(super) fn receive_ack(
        &mut self,
        env: &mut Env<'_>,
        from: usize,
        connection: u64,
        bytes: &[u8],
    ) -> DiskResult {
        let Some((&link, sender)) = self
            .senders
            .iter_mut()
            .find(|(_, sender)| sender.uses(connection))
        else {
            env.send(self.machine, from, Packet::Close(connection));
            return Ok(());
        };
        let stream = sender.stream.as_mut().expect("an ack follows the handshake");
        let (message, _) = repl::decode(bytes)?.expect("a packet holds whole messages");
        let progress = stream.receive(&message, env.boot_time())?;
        for event in sender
            .joined
            .take()
            .into_iter()
            .chain([LinkEvent::Acknowledged(progress)])
        {
            self.drive(env, Event::Link(link, event))?;
        }
        Ok(())
    }

    /// Reports the failure of the selected links.
    pub(super) fn end_senders(
        &mut self,
        env: &mut Env<'_>,
        reason: &'static str,
        is_selected: impl Fn(&Sender) -> bool,
    ) -> DiskResult {
        let selected = self.senders.iter().filter(|(_, sender)| is_selected(sender));
        for link in selected.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.drive(
                env,
                Event::Link(link, LinkEvent::Ended(io::Error::other(reason).into())),
            )?;
        }
        Ok(())
    }
}
