//! The link of a replica: the real `Follower` on a simulated connection.

use std::io;
use std::time::Duration;

use idem_cluster::role::{Event, LinkId, Terms};
use idem_engine::NotReplicated;
use idem_protocol::repl::{self, Message};
use idem_protocol::{Epoch, Lsn};
use idem_replica::feeder::HEARTBEAT_EVERY;
use idem_replica::follower::FollowerStep;
use idem_replica::history::newest_epoch;
use idem_replica::{Address, Fence, Inbox, LinkError, LinkEvent, Progress};

use super::copy::{IncomingCopy, Incomplete};
use super::log::DiskResult;
use super::receiver::{Phase, Receiver};
use super::{Process, Restart};
use crate::sim::env::Env;
use crate::sim::mix::{HEALED_AT, machine_at};
use crate::sim::network::Packet;
use crate::sim::rule::{PairRule, Rule};

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The socket timeouts of the real thread.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl Process {
    /// The primary's machine and the number of the connection.
    pub(in crate::sim) fn upstream_link(&self) -> Option<(usize, u64)> {
        self.receiver
            .as_ref()
            .map(|receiver| (receiver.machine, receiver.connection))
    }

    /// The epoch of the primary that continues this log.
    pub(in crate::sim) fn followed_epoch(&self) -> Option<Epoch> {
        let receiver = self.receiver.as_ref()?;
        matches!(receiver.phase, Phase::Following(_)).then(|| newest_epoch(receiver.follower.primary()))
    }

    pub(super) fn connect(&mut self, env: &mut Env<'_>, link: LinkId, primary: &Address, mut terms: Terms) {
        let mut machine = machine_at(primary);
        if env.lacks(Rule::Fence)
            && env.now < HEALED_AT
            && env.rng.chance(50)
            && let Terms::ClusterNode { fence, .. } = &mut terms
            && let Some(old) = env.topologies.iter().rfind(|topology| {
                topology.register.epoch < fence.epoch && topology.register.primary != self.id
            })
            && let Some(index) = old
                .voters
                .iter()
                .position(|voter| voter.id == old.register.primary)
        {
            machine = index;
            *fence = Fence {
                epoch: old.register.epoch,
                primary: old.register.primary,
            };
        }
        if self.may_discard || env.pair_lacks(PairRule::StayAhead) {
            terms = Terms::Replica { is_ahead: false };
        }
        let (mut hello, connection, mut out) = (self.hello(), env.rng.next(), Vec::new());
        if self.may_discard {
            hello.history.clear();
            hello.durable = Lsn::ZERO;
        }
        let follower = terms.follower(hello);
        repl::encode(&Message::Hello(follower.local().clone()), &mut out);
        env.send(self.machine, machine, Packet::Open(connection, out));
        let receiver = Receiver {
            link,
            machine,
            connection,
            position: follower.local().durable,
            follower,
            phase: Phase::Connecting,
            heard_at: env.boot_time(),
            last_ack: None,
        };
        assert!(
            self.receiver.replace(receiver).is_none(),
            "a node follows one primary at a time"
        );
    }

    pub(super) fn close_receiver(&mut self, env: &mut Env<'_>) {
        let receiver = self.receiver.take().expect("the caller has checked it");
        env.send(self.machine, receiver.machine, Packet::Close(receiver.connection));
        let keeps_copy = env.lacks(Rule::DiscardOldCopy)
            && newest_epoch(receiver.follower.primary()).number < self.overview().topology().register.epoch;
        self.finished_copy.take_if(|_| !keeps_copy);
    }

    fn report(&mut self, env: &mut Env<'_>, event: LinkEvent) -> DiskResult {
        let link = self.receiver.as_ref().expect("a report comes from a link").link;
        self.drive(env, Event::Link(link, event))
    }

    pub(super) fn end_receiver(&mut self, env: &mut Env<'_>, reason: &'static str) -> DiskResult {
        self.report(env, LinkEvent::Ended(io::Error::other(reason).into()))
    }

    pub(super) fn receive_stream(&mut self, env: &mut Env<'_>, mut bytes: &[u8]) -> DiskResult {
        while let Some(receiver) = &mut self.receiver {
            receiver.heard_at = env.boot_time();
            match receiver.follower.receive(&mut bytes) {
                Ok(None) => break,
                Ok(Some(step)) => self.take_step(env, step)?,
                Err(
                    error @ (LinkError::Fenced(_)
                    | LinkError::Diverged(_)
                    | LinkError::Ahead { .. }
                    | LinkError::Differs(_)),
                ) => {
                    self.may_discard |= env.pair_lacks(PairRule::CompareHistories)
                        && matches!(error, LinkError::Ahead { .. });
                    return self.report(env, LinkEvent::Ended(error));
                }
                // No simulated fault damages a message.
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn take_step(&mut self, env: &mut Env<'_>, step: FollowerStep) -> DiskResult {
        let receiver = self.receiver.as_mut().expect("a step comes from a link");
        let primary = receiver.follower.primary();
        match (step, &mut receiver.phase) {
            (FollowerStep::FullResync(reason), phase) => {
                let mut copy = IncomingCopy::new(self.machine, self.id, self.engine.epoch());
                let upstream = self.role.upstream().filter(|_| env.pair.is_some());
                copy.primary_address = upstream.map(|upstream| upstream.address().to_string());
                *phase = Phase::Copying(copy);
                self.report(env, LinkEvent::Copying(reason))?;
            }
            (FollowerStep::Continue(_), phase @ Phase::Connecting) => {
                *phase = Phase::Following(Inbox::default());
                let event = LinkEvent::following(primary);
                self.report(env, event)?;
            }
            (FollowerStep::Records(records), Phase::Following(inbox)) => inbox.push(records),
            (FollowerStep::Time(time), Phase::Following(_)) => {
                self.report(env, LinkEvent::Heartbeat(time))?
            }
            (FollowerStep::Counted(is_counted), Phase::Following(_)) => {
                self.report(env, LinkEvent::Counted(is_counted))?
            }
            (step, Phase::Copying(copy)) => match copy.receive(env, &self.log.storage, primary, step) {
                Ok(None) => {}
                Ok(finished) => self.finished_copy = finished,
                Err(error) if error.is::<Incomplete>() => self.end_receiver(env, "a file is missing")?,
                Err(error) => return Err(error),
            },
            (step, _) => unreachable!("the follower orders the steps: {step:?}"),
        }
        Ok(())
    }

    pub(super) fn apply_inbox(&mut self) -> DiskResult {
        if let Some(Phase::Following(inbox)) = self.receiver.as_mut().map(|receiver| &mut receiver.phase)
            && !self.workers.store.stops_reading()
        {
            inbox.drain(|raw| NotReplicated::check(self.engine.replicate(raw, &mut self.log)))?;
        }
        Ok(())
    }

    /// Checks the timeout, and sends an ack if one is due.
    pub(super) fn run_receiver(&mut self, env: &mut Env<'_>) -> DiskResult {
        let (Some(receiver), now) = (&mut self.receiver, env.boot_time()) else {
            return Ok(());
        };
        let (lsn, timeout) = match receiver.phase {
            Phase::Connecting => (Lsn::ZERO, CONNECT_TIMEOUT),
            Phase::Copying(_) => (Lsn::ZERO, READ_TIMEOUT),
            Phase::Following(_) if env.lacks(Rule::AckAfterSync) => (self.engine.appended(), READ_TIMEOUT),
            Phase::Following(_) => (receiver.position, READ_TIMEOUT),
        };
        if now >= receiver.heard_at + timeout {
            return self.end_receiver(env, "timed out");
        }
        let read_index = receiver.follower.read_index();
        let progress = Progress { lsn, read_index };
        if receiver
            .last_ack
            .is_none_or(|(sent, at)| !sent.covers(progress) || now > at + HEARTBEAT_EVERY)
            && let Some(ack) = receiver.follower.ack(lsn)
        {
            let mut out = Vec::new();
            repl::encode(&ack, &mut out);
            env.send(
                self.machine,
                receiver.machine,
                Packet::Bytes(receiver.connection, out),
            );
            receiver.last_ack = Some((progress, now));
        }
        Ok(())
    }

    pub(super) fn report_copy(&mut self, env: &mut Env<'_>) -> DiskResult {
        if self.restart.is_some() || self.finished_copy.as_ref().is_none_or(|(at, _)| *at > env.now) {
            return Ok(());
        }
        match self.receiver.as_ref().map(|receiver| &receiver.phase) {
            Some(Phase::Copying(_)) => self.report(env, LinkEvent::Copied),
            // Only a run without `Rule::DiscardOldCopy` keeps the copy of a closed link.
            _ => {
                self.commit_copy(env);
                Ok(())
            }
        }
    }

    /// Returns the end of the copy's source.
    pub(super) fn commit_copy(&mut self, env: &mut Env<'_>) -> Lsn {
        let (_, disk) = self.finished_copy.take().expect("the link has reported a copy");
        env.coverage.copies += u64::from(self.engine.appended() > Lsn::ZERO);
        self.restart = Some(Restart::Install(disk));
        self.receiver
            .as_ref()
            .map_or(Lsn::ZERO, |receiver| receiver.follower.primary().durable)
    }
}
