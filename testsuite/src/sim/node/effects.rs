//! Performs the effects of the role state machine on the simulated disk and network.

use idem_cluster::failover::LogState;
use idem_cluster::role::{Effect, Event, Inputs, LinkId};
use idem_protocol::Epoch;
use idem_protocol::horizon::HorizonCause;
use idem_replica::Progress;

use super::log::DiskResult;
use super::receiver::Receiver;
use super::{Process, Restart};
use crate::sim::env::Env;
use crate::sim::proposal::Proposal;
use crate::sim::rule::Rule;

impl Process {
    /// Passes `event` to the state machine, and performs all effects.
    pub(super) fn drive(&mut self, env: &mut Env<'_>, event: Event) -> DiskResult {
        let inputs = self.inputs(env);
        self.role.handle(event, inputs);
        while let Some(effect) = self.role.next_effect() {
            if let Some(result) = self.perform(env, effect)? {
                let inputs = self.inputs(env);
                self.role.handle(result, inputs);
            }
        }
        Ok(())
    }

    fn inputs(&mut self, env: &Env<'_>) -> Inputs {
        let (store, next) = (
            &self.workers.store,
            self.receiver.as_ref().and_then(Receiver::next_record_bytes),
        );
        let is_unwritable = store.probe_unwritable(&mut self.log.tail, next);
        let mut timeouts = env.timeouts;
        if env.lacks(Rule::WaitBeforeRejoin) {
            timeouts.rejoin = std::time::Duration::ZERO;
        }
        let (engine, time) = (&self.engine, self.time(env));
        Inputs {
            now: env.boot_time(),
            time,
            clock_offset_ms: self.clock.offset_ms(),
            log: LogState {
                epoch: engine.epoch().number,
                appended: engine.appended(),
                written: engine.written().max(self.backlog.end()),
                synced: engine.synced(),
                is_unwritable,
                lacks_space: self.lacks_space || store.lacks_space(),
                import_limit: None,
                is_damaged: self.is_damaged,
                is_repairing: store.damaged_files() > 0,
                needs_seal: store.needs_seal(),
            },
            epoch: engine.epoch(),
            log_time: engine.log_time(),
            barrier: engine.barrier(),
            inbox_bytes: self
                .receiver
                .as_ref()
                .map_or(0, |receiver| receiver.inbox_bytes()),
            timeouts,
            sync_replicas: env.pair.flatten(),
            max_downtime: std::time::Duration::ZERO,
        }
    }

    fn perform(&mut self, env: &mut Env<'_>, effect: Effect) -> DiskResult<Option<Event>> {
        if let Effect::AppendEpochStart { .. } | Effect::Connect { .. } = effect
            && let Some(cluster) = self.role.cluster()
        {
            let (stored, current) = (
                self.log.control.read().newest_epoch,
                cluster.topology().register.epoch,
            );
            assert!(
                stored.number >= current,
                "the node acts in an epoch that it has not stored"
            );
        }
        match effect {
            Effect::Store(change) => self.log.store(&change)?,
            Effect::TryStore(change) => {
                let stored = self.log.store(&change).map_err(|error| error.to_string());
                return Ok(Some(Event::Stored(change, stored)));
            }
            Effect::StoreCommitted(lsn) => {
                let stored = self.log.control.try_update(|control| control.committed = lsn);
                let result = stored.map(|()| lsn).map_err(|error| error.to_string());
                return Ok(Some(Event::FloorStored(result)));
            }
            Effect::LimitWrites(is_limited) => self.log.tail.limit_to_completions(is_limited),
            Effect::SetClock(_) if env.lacks(Rule::VoteOnTime) && self.overview().status().is_primary => {}
            Effect::SetClock(time) => self.clock.set(time, env.wall_time(self.machine), env.boot_time()),
            Effect::AppendEpochStart {
                number,
                awaits_members,
                horizon_due,
            } => {
                return Ok(self
                    .promote(env, number, awaits_members, horizon_due)
                    .then_some(Event::EpochStarted));
            }
            Effect::Demote => self.engine.demote(),
            Effect::CommitCopy(_) => return Ok(Some(Event::CopyCommitted(self.commit_copy(env)))),
            Effect::Restart {
                truncate_at: Some(lsn),
            } => self.restart = Some(Restart::Truncate(lsn)),
            Effect::Restart { truncate_at: None } => assert!(self.restart.is_some(), "a copy was committed"),

            Effect::Connect { link, address, terms } => self.connect(env, link, &address, terms),
            Effect::Serve { link, role, .. } => self.serve(link, role),
            Effect::Advance(link, position) => match (self.senders.get_mut(&link), &mut self.receiver) {
                (Some(sender), _) => sender.advance(position),
                (None, Some(receiver)) if receiver.link() == link => receiver.advance(position.lsn),
                _ => unreachable!("the link is open"),
            },
            Effect::TellCounted(link, is_counted) => {
                self.senders.get_mut(&link).expect("the link is open").is_counted = Some(is_counted);
            }
            Effect::Close(link) => self.close(env, link),

            Effect::HoldReplies => self.engine.await_replicas(),
            Effect::ReleaseReplies(lsn) => self.engine.set_replicated(lsn),
            Effect::ResumeClients => self.is_paused = false,
            Effect::DropWaitingClients(released) => self.waiting.retain(|reply| {
                released.covers(Progress {
                    lsn: reply.depends_on,
                    read_index: reply.read_index,
                })
            }),

            Effect::Propose(register) => self.proposal = Some(Proposal::new(register, self.overview())),
            Effect::Publish(status) => self.status = status,
            Effect::Log(_, text) | Effect::LogLink(_, text) => self.note(env, format_args!("logs: {text}")),
            // The simulated clients poll their replies, use no library, and ignore the outcome of FAILOVER.
            Effect::ReadIndexConfirmed
            | Effect::ReportSpace(..)
            | Effect::DropStrandedClients { .. }
            | Effect::Announce(_)
            | Effect::Answer { .. } => {}
            Effect::ChangeVoters(..) => unreachable!("no operator changes the voters"),
        }
        Ok(None)
    }

    fn promote(
        &mut self,
        env: &mut Env<'_>,
        number: u64,
        awaits_members: bool,
        horizon_due: Option<HorizonCause>,
    ) -> bool {
        // The engine would end the process. The run continues, to find the loss that the missing rule causes.
        if env.without.is_some() && number < self.engine.epoch().number {
            return false;
        }
        let nonce = env.rng.next();
        let now = self.time(env);
        if !self
            .engine
            .promote(Epoch { number, nonce }, self.id, horizon_due, now, &mut self.log)
        {
            return false;
        }
        if awaits_members {
            self.engine.await_members();
        }
        env.coverage.epochs += 1;
        true
    }

    pub(super) fn close(&mut self, env: &mut Env<'_>, link: LinkId) {
        if let Some(sender) = self.senders.remove(&link) {
            sender.socket.close(env);
        } else if self
            .receiver
            .as_ref()
            .is_some_and(|receiver| receiver.link() == link)
        {
            self.close_receiver(env);
        }
    }
}
