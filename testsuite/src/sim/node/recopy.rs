//! A process whose log is too damaged for a start: the real `Recopy` and `Follower` on a simulated connection.

use idem_cluster::failover::Recopy;
use idem_protocol::Lsn;
use idem_protocol::control::Control;
use idem_protocol::repl::{self, LinkKind, Message};
use idem_replica::follower::{Follower, FollowerStep};
use idem_replica::{Fence, LinkError, history};
use idem_wal::recovery::rewind;
use idem_wal::storage::sim::{SimDisk, SimStorage};

use super::TIMER_MS;
use super::copy::{IncomingCopy, Incomplete};
use super::log::{DiskResult, Replay};
use crate::sim::env::Env;
use crate::sim::mix::{MACHINES, machine_at, name};
use crate::sim::network::Packet;

/// The delay of the real thread.
const RETRY_MS: u64 = 1000;
/// The real thread has this limit for a connect, and a longer one during the copy.
const SILENCE_MS_MAX: u64 = 2000;

pub(in crate::sim) struct Recopying {
    pub(in crate::sim) topology_index: usize,
    machine: usize,
    control: Control,
    storage: SimStorage,
    timer_at: u64,
    retry_at: u64,
    attempt: Option<Attempt>,
    /// A received copy, and the time at which it is synced. A new epoch does not stop its commit, as in the server.
    finished: Option<(u64, SimDisk)>,
}

struct Attempt {
    fence: Fence,
    /// The primary's machine.
    machine: usize,
    connection: u64,
    follower: Follower,
    copy: IncomingCopy,
    heard_at: u64,
}

impl Recopying {
    /// The log of `disk` counts as unreadable.
    pub(in crate::sim) fn start(
        env: &mut Env<'_>,
        machine: usize,
        disk: &SimDisk,
        topology_index: usize,
    ) -> DiskResult<Recopying> {
        rewind::finish(&disk.storage())?;
        let control = Replay::read(env, disk)?
            .1
            .control
            .ok_or("it has no control file")?;
        env.note(format_args!("{} starts without a log", name(control.node)));
        Ok(Recopying {
            topology_index,
            machine,
            control,
            storage: disk.storage(),
            timer_at: 0,
            retry_at: 0,
            attempt: None,
            finished: None,
        })
    }

    /// Handles the due events. Returns the copy once it is committed.
    pub(in crate::sim) fn step(&mut self, env: &mut Env<'_>) -> DiskResult<Option<SimDisk>> {
        while let Some((from, packet)) = env.network.receive(self.machine, env.now, 0) {
            let own = self.attempt.as_ref().map(|attempt| attempt.connection);
            match packet {
                Packet::Topology(topology_index) | Packet::Status { topology_index, .. } => {
                    self.topology_index = self.topology_index.max(topology_index);
                }
                Packet::Open(connection, _) => env.send(self.machine, from, Packet::Close(connection)),
                Packet::Bytes(connection, bytes) if own == Some(connection) => self.receive(env, &bytes)?,
                Packet::Close(connection) if own == Some(connection) => self.close_link(env),
                Packet::Bytes(..) | Packet::Close(_) | Packet::Gone(_) => {}
            }
        }
        if env.now >= self.timer_at {
            self.timer(env);
        }
        Ok(self
            .finished
            .take_if(|(at, _)| *at <= env.now)
            .map(|(_, disk)| disk))
    }

    fn timer(&mut self, env: &mut Env<'_>) {
        self.timer_at = env.now + TIMER_MS;
        let (recopy, topology_index) = (Recopy(&self.control), self.topology_index);
        let (node, topology) = (self.control.node, &env.topologies[topology_index]);
        let status = recopy.status(topology, env.wall_time(self.machine));
        let source = recopy.source(topology);
        let source = source.map(|(voter, fence)| (machine_at(&voter.address), fence));
        for to in (0..MACHINES).filter(|to| *to != self.machine) {
            let report = Packet::Status {
                node,
                topology_index,
                status,
            };
            env.send(self.machine, to, report);
        }
        match (&self.attempt, source) {
            (Some(attempt), Some((_, fence)))
                if attempt.fence == fence && env.now < attempt.heard_at + SILENCE_MS_MAX => {}
            (Some(_), _) => self.close_link(env),
            (None, Some((machine, fence))) if self.finished.is_none() && env.now >= self.retry_at => {
                let hello = history::hello(node, LinkKind::Replica, String::new(), None);
                let (connection, mut out) = (env.rng.next(), Vec::new());
                repl::encode(&Message::Hello(hello.clone()), &mut out);
                env.send(self.machine, machine, Packet::Open(connection, out));
                self.attempt = Some(Attempt {
                    fence,
                    machine,
                    connection,
                    follower: Follower::in_cluster(hello, fence, false, Lsn::ZERO),
                    copy: IncomingCopy::new(self.machine, node, self.control.newest_epoch),
                    heard_at: env.now,
                });
            }
            (None, _) => {}
        }
    }

    fn receive(&mut self, env: &mut Env<'_>, mut bytes: &[u8]) -> DiskResult {
        while let Some(attempt) = &mut self.attempt {
            attempt.heard_at = env.now;
            match attempt.follower.receive(&mut bytes) {
                Ok(None) => break,
                Ok(Some(FollowerStep::FullResync(_))) => {
                    Recopy(&self.control).check(attempt.follower.primary())?
                }
                Ok(Some(step)) => {
                    match attempt
                        .copy
                        .receive(env, &self.storage, attempt.follower.primary(), step)
                    {
                        Ok(None) => {}
                        Err(error) if !error.is::<Incomplete>() => return Err(error),
                        ended => {
                            self.finished = ended.ok().flatten();
                            self.close_link(env);
                        }
                    }
                }
                Err(LinkError::Fenced(_)) => self.close_link(env),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    pub(in crate::sim) fn close_link(&mut self, env: &mut Env<'_>) {
        if let Some(attempt) = self.attempt.take() {
            env.send(self.machine, attempt.machine, Packet::Close(attempt.connection));
            self.retry_at = env.now + RETRY_MS;
        }
    }
}
