//! The two ends of a move's link, and the removal of keys. Each does one step per turn, so commands fall between them.

use idem_engine::NotImported;
use idem_protocol::shard::ShardMessage;
use idem_shard::NextMessage;

use super::Process;
use super::move_link::{Link, Receiving, SILENCE_MS, Sending};
use super::sharding::Sharding;
use crate::sim::env::{Actor, Env};
use crate::sim::rule::Rule;
use crate::sim::wire::{NodeIndex, Packet};

impl Process {
    pub(super) fn receive_on_move_link(
        &mut self,
        env: &Env<'_>,
        other: NodeIndex,
        number: u64,
        message: ShardMessage,
    ) {
        let sharding = self.sharding.as_mut().expect("the node belongs to a shard");
        let exporter = sharding.exporter.as_mut().filter(|link| link.number == number);
        let importer = sharding.importer.as_mut().filter(|link| link.number == number);
        let refuse = |reason: &str| {
            (
                other,
                Packet::Move(number, ShardMessage::Refused(reason.to_owned())),
            )
        };
        match (message, exporter, importer) {
            (ShardMessage::Start { source, id }, ..) => {
                match sharding
                    .shard
                    .offer(source, id, &mut self.engine, env.boot_time())
                {
                    Ok(()) => {
                        let (fails_at, next) = (env.now + SILENCE_MS, Some(Receiving::Prepare));
                        sharding.importer = Some(Link {
                            number,
                            other,
                            id,
                            fails_at,
                            is_ending: false,
                            next,
                        });
                    }
                    Err(reason) => sharding.outbox.push(refuse(reason)),
                }
            }
            (ShardMessage::Accepted, Some(link), _) if link.is_ending => sharding.exporter = None,
            (ShardMessage::Accepted, Some(link), _) => link.next = Some(Sending::Ask),
            (ShardMessage::Keys { time, records }, _, Some(link)) => {
                link.next = Some(Receiving::Append(time, records))
            }
            (ShardMessage::End, _, Some(link)) => link.next = Some(Receiving::Finish),
            (ShardMessage::Refused(reason), ..) => {
                let exported = sharding
                    .exporter
                    .take_if(|link| link.number == number)
                    .map(|link| link.id);
                let imported = sharding
                    .importer
                    .take_if(|link| link.number == number)
                    .map(|link| link.id);
                exported
                    .or(imported)
                    .inspect(|id| sharding.shard.fail_transfer(*id, &reason));
            }
            (ShardMessage::Accepted, ..) => {}
            _ => sharding.outbox.push(refuse("closed")),
        }
    }

    pub(super) fn step_moves(&mut self, env: &mut Env<'_>) {
        let mut sharding = self.sharding.take().expect("the node belongs to a shard");
        if let Some(link) = sharding.exporter.take_if(|link| env.now >= link.fails_at) {
            sharding.close(env, link, "timed out");
        }
        if let Some(link) = sharding.importer.take_if(|link| env.now >= link.fails_at) {
            sharding.close(env, link, "timed out");
        }
        self.step_export(env, &mut sharding);
        self.step_import(env, &mut sharding);
        if sharding.shard.is_cleaning() && self.may_append() && env.rng.chance(30) {
            let time = self.time(env);
            sharding.shard.clean(&mut self.engine, &mut self.log, time);
        }
        if sharding.exporter.as_ref().is_some_and(|link| link.next.is_some()) {
            env.wake_in(Actor::Machine(self.machine), 1, 30);
        }
        self.sharding = Some(sharding);
    }

    fn step_export(&mut self, env: &mut Env<'_>, sharding: &mut Sharding) {
        let (Some(link), time) = (&mut sharding.exporter, self.time(env)) else {
            return;
        };
        match link.next.take() {
            Some(Sending::Ask) => {
                match sharding
                    .shard
                    .export(link.id, &mut self.engine, env.boot_time(), time)
                {
                    NextMessage::Keys(batch) => link.next = Some(Sending::Load(batch)),
                    NextMessage::End => {
                        link.send(env, &mut sharding.outbox, ShardMessage::End);
                        link.is_ending = true;
                    }
                    NextMessage::Stop => sharding.exporter = None,
                }
            }
            Some(Sending::Load(batch)) if batch.unreadable.is_some() => {
                env.note_doubt("a move cannot read a result".to_owned());
                let link = sharding.exporter.take().expect("the link has failed");
                sharding.close(env, link, "the source cannot read a result");
            }
            Some(Sending::Load(batch)) if batch.records.is_empty() => {
                self.read_for_move(env);
                link.next = Some(Sending::Ask);
            }
            Some(Sending::Load(batch)) => {
                self.read_for_move(env);
                let (records, time) = (batch.records, time.max(self.engine.log_time()));
                link.send(env, &mut sharding.outbox, ShardMessage::Keys { time, records });
            }
            None => {}
        }
    }

    fn step_import(&mut self, env: &mut Env<'_>, sharding: &mut Sharding) {
        let (Some(link), shard, time) = (&mut sharding.importer, &mut sharding.shard, self.time(env)) else {
            return;
        };
        let is_done = match &mut link.next {
            None => return,
            Some(Receiving::Prepare) => shard.is_ready(link.id, &self.engine),
            Some(Receiving::Append(..)) if !self.may_append() => Err("switching over"),
            Some(Receiving::Append(sent, records)) => {
                let (mut rest, sent) = (
                    &records[..],
                    if env.lacks(Rule::ShiftDeadlines) {
                        time
                    } else {
                        *sent
                    },
                );
                match shard.import(link.id, &mut rest, sent, time, &mut self.engine, &mut self.log) {
                    Ok(()) => Ok(true),
                    Err(NotImported::Refused(reason)) => Err(reason),
                    Err(NotImported::Later | NotImported::LoadFirst) => {
                        self.read_for_move(env);
                        *records = rest.to_vec();
                        Ok(false)
                    }
                }
            }
            Some(Receiving::Finish) => shard.finish_import(link.id).map(|()| true),
        };
        match is_done {
            Ok(true) => {
                link.next = None;
                link.send(env, &mut sharding.outbox, ShardMessage::Accepted);
            }
            Ok(false) => {}
            Err(reason) => {
                let link = sharding.importer.take().expect("the link has failed");
                sharding.close(env, link, reason);
            }
        }
    }
}
