//! The primary's commands and links, like the server's connections and `replica/src/sender.rs`.

use std::time::Duration;

use idem_cluster::failover::Service;
use idem_engine::{NoHost, Request, Session};
use idem_protocol::repl::{self, Hello, Message};
use idem_protocol::resp::Args;
use idem_protocol::{Epoch, Lsn};
use idem_replica::feeder::Feeder;
use idem_replica::history::{Relation, compare, newest_epoch};
use idem_wal::reader::LogTail;
use idem_wal::storage::sim::SimStorage;

use super::log::DiskResult;
use super::{Process, TIMEOUTS};
use crate::sim::clients::{Answer, Reply};
use crate::sim::env::Env;
use crate::sim::network::Packet;
use crate::sim::rule::Rule;

/// Small messages split the records of a backlog.
const CHUNK_BYTES: usize = 700;

pub(super) struct Sender {
    pub(super) link: u64,
    pub(super) replica: Hello,
    machine: usize,
    hello: Hello,
    /// Present once the log is written up to the end that `hello` names.
    stream: Option<(Feeder, LogTail<SimStorage>)>,
    is_copying: bool,
    /// The time of the last ack.
    heard_at: Option<Duration>,
}

impl Sender {
    pub(super) fn has_timed_out(&self, now: Duration) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|(feeder, _)| feeder.check_timeout(now).is_err())
    }

    fn begin_stream(&mut self, env: &mut Env<'_>, storage: &SimStorage, out: &mut Vec<u8>) -> DiskResult {
        repl::encode(&Message::Hello(self.hello.clone()), out);
        let relation = compare(&self.replica, &self.hello);
        self.is_copying = relation != Relation::Prefix || env.rng.chance(env.mix.noise.copy_percent);
        let lsn = if self.is_copying {
            Lsn::ZERO
        } else {
            self.replica.durable
        };
        if self.is_copying {
            repl::encode(
                &Message::FullResync {
                    reason: format!("{relation:?}"),
                },
                out,
            );
        }
        repl::encode(&Message::Continue { lsn }, out);
        let feeder = Feeder::new(newest_epoch(&self.hello), lsn, env.boot_time());
        self.stream = Some((feeder, LogTail::open(storage, lsn)?.0));
        Ok(())
    }
}

impl Process {
    pub(super) fn begin_epoch(&mut self, env: &mut Env<'_>) {
        let epoch = Epoch {
            number: self.coordinator.rules().epoch(),
            nonce: env.rng.next(),
        };
        // The engine would end the process. The run continues, to find the loss that the missing rule causes.
        if env.without.is_some() && epoch.number < self.engine.epoch().number {
            return;
        }
        if self.engine.promote(epoch, self.id, self.time(env), &mut self.log) {
            self.engine.await_members();
            self.coordinator.begin_epoch(self.engine.appended());
            self.note(
                env,
                format_args!(
                    "is the primary of epoch {epoch} at lsn {}",
                    self.engine.appended()
                ),
            );
            env.coverage.epochs += 1;
        }
    }

    /// A refused request, or one on a replica, is dropped. Its error reply would reveal nothing.
    pub(super) fn run_requests(&mut self, env: &mut Env<'_>) {
        while let Some(request) = self.requests.front() {
            match self.coordinator.service() {
                Some(Service::Open) => {}
                Some(Service::Paused) => return,
                Some(Service::Refusing | Service::Stuck) | None => return self.requests.clear(),
            }
            let (line, appended, mut out) = (request.command.line(), self.engine.appended(), Vec::new());
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let resolved =
                Request::resolve(Args::from(&words[..]), self.time(env)).expect("the command is valid");
            let Ok(depends_on) = self.engine.execute(
                &mut Session::default(),
                resolved,
                &mut self.log,
                &mut NoHost,
                &mut out,
            ) else {
                return;
            };
            let needs_round =
                depends_on > Lsn::ZERO && depends_on <= appended && !env.lacks(Rule::ConfirmReads);
            let epoch = self.engine.epoch().number;
            env.coverage.deposed_requests += u64::from(epoch < env.view().register.epoch);
            self.waiting.push(Reply {
                answer: Answer::parse(&request.command, &out)
                    .expect("an open primary replies without an error"),
                request: self.requests.pop_front().expect("the loop has checked it"),
                epoch,
                depends_on,
                round: needs_round
                    .then(|| self.coordinator.require_round())
                    .flatten()
                    .unwrap_or(0),
            });
        }
    }

    pub(super) fn release_replies(&mut self, env: &Env<'_>) {
        let committed = self.coordinator.rules().committed();
        self.engine.set_replicated(committed.lsn);
        if self.waiting.is_empty() {
            return;
        }
        let barrier = self.engine.barrier(self.time(env));
        self.released.extend(self.waiting.extract_if(.., |reply| {
            reply.depends_on <= barrier && reply.round <= committed.round
        }));
    }

    /// A primary that becomes stuck drops its waiting clients and its silent links.
    pub(super) fn update_service(&mut self, env: &mut Env<'_>) {
        let is_stuck = self.coordinator.service() == Some(Service::Stuck);
        if !std::mem::replace(&mut self.is_stuck, is_stuck) && is_stuck {
            self.waiting.clear();
            let now = env.boot_time();
            self.stop_senders(env, |sender| {
                !sender.is_copying && sender.heard_at.is_some_and(|at| now - at >= TIMEOUTS.member)
            });
        }
    }

    pub(super) fn accept_link(
        &mut self,
        env: &mut Env<'_>,
        machine: usize,
        link: u64,
        bytes: &[u8],
    ) -> DiskResult {
        let Some((Message::Hello(replica), _)) = repl::decode(bytes)? else {
            unreachable!("a link begins with a hello");
        };
        if self.engine.is_replica() || !self.coordinator.is_data_node(replica.node) {
            // The server sends its hello before it refuses. The replica must not act on that hello.
            let mut out = Vec::new();
            repl::encode(&Message::Hello(self.hello()), &mut out);
            env.send(self.machine, machine, Packet::Bytes(link, out));
            env.send(self.machine, machine, Packet::Close(link));
            return Ok(());
        }
        self.stop_senders(env, |old| old.replica.node == replica.node);
        self.senders.push(Sender {
            link,
            replica,
            machine,
            hello: self.hello(),
            stream: None,
            is_copying: false,
            heard_at: None,
        });
        Ok(())
    }

    pub(super) fn receive_ack(
        &mut self,
        env: &mut Env<'_>,
        from: usize,
        link: u64,
        bytes: &[u8],
    ) -> DiskResult {
        let Some(sender) = self.senders.iter_mut().find(|sender| sender.link == link) else {
            env.send(self.machine, from, Packet::Close(link));
            return Ok(());
        };
        let (feeder, _) = sender.stream.as_mut().expect("an ack follows the handshake");
        let (message, _) = repl::decode(bytes)?.expect("a packet holds whole messages");
        let progress = feeder.receive(&message, env.boot_time())?;
        sender.heard_at = Some(env.boot_time());
        if !sender.is_copying {
            self.coordinator.acknowledge(sender.replica.node, progress);
        }
        Ok(())
    }

    pub(super) fn stop_senders(&mut self, env: &mut Env<'_>, is_selected: impl Fn(&Sender) -> bool) {
        for sender in self.senders.extract_if(.., |sender| is_selected(sender)) {
            env.send(self.machine, sender.machine, Packet::Close(sender.link));
            if sender.heard_at.is_some() {
                self.coordinator.disconnect(sender.replica.node);
            }
        }
    }

    pub(super) fn advance_links(&mut self, env: &mut Env<'_>) -> DiskResult {
        let (written, round, time) = (self.engine.written(), self.coordinator.round(), self.time(env));
        for sender in &mut self.senders {
            let mut out = Vec::new();
            if sender.stream.is_none() && written >= sender.hello.durable {
                sender.begin_stream(env, &self.log.storage, &mut out)?;
            }
            let Some((feeder, tail)) = &mut sender.stream else {
                continue;
            };
            if let Some(heartbeat) = feeder.begin_round(round, time) {
                repl::encode(&heartbeat, &mut out);
                env.send(self.machine, sender.machine, Packet::Bytes(sender.link, out));
            }
            while tail.lsn() < written {
                let (mut chunk, mut out) = (Vec::new(), Vec::new());
                tail.read(written, CHUNK_BYTES, &mut chunk)?;
                repl::encode(&feeder.data(&chunk), &mut out);
                env.send(self.machine, sender.machine, Packet::Bytes(sender.link, out));
            }
        }
        Ok(())
    }
}
