//! The path of every command: decide, make room, reserve, commit. `node/transaction.rs` has the part for EXEC.
//!
//! ```text
//!    ┌──▶ decide (EXEC: bound the record size)
//!    │    an item must be read, or the result files are behind ──▶ Retry
//!    ├─── memory full: evict, or refuse with OOM on the next attempt
//!    │    reserve log space ── log busy ──▶ Retry
//!    └─── log full: refuse writes with MISCONF on the next attempt
//!         encode the reply, append and apply the record
//! ```
//!
//! The node applies a record before the disk has it, and later commands build on that state at once. It therefore cannot
//! undo a command that turns out to lack memory or log space. So an *attempt* changes nothing until it has both: the
//! decision only reads, and describes its reply and its record. Nothing can fail after the reservation.
//!
//! An attempt that meets an `Obstacle` drops its decision, and the next attempt decides from the start. The old decision
//! could be wrong by then: other commands run during a [`Retry`], an eviction changes the keyspace, and a full log sets the
//! time back to that of its last record. A refusal is decided again too, because only a command that would write is
//! refused. A duplicate BEGIN thus gets its answer although the memory or the disk is full.
//!
//! The cost is that a command can be decided several times. A command function must therefore have no effect of its own,
//! and `Node::finish` updates the counters and the session only after the commit.

use idem_protocol::command::errors::Text;
use idem_protocol::command::{CommandId, Route};
use idem_protocol::resp::Args;
use idem_protocol::resp::encode::{Reply, encode};
use idem_protocol::wal::{RECORD_BYTES_MAX, Record};
use idem_protocol::{Lsn, UnixMs};

use super::Node;
use super::evict::Room;
use super::host::Host;
use super::reserve::{Attempt, Obstacle, reserve};
use super::role::READ_ONLY;
use super::transaction::aborted;
use crate::counters::{ErrorCode, IdemMetric};
use crate::decide::call::Call;
use crate::decide::{decide, reads_strings};
use crate::decision::{Decision, Effects, Scratch};
use crate::group;
use crate::log::Log;
use crate::request::Request;
use crate::session::{Session, SessionChange};
use crate::space::Write;
use crate::transaction::bypasses_queue;
use crate::view::{Dependency, State, View};

/// The command has not run and has no reply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Execute it again after the next event of the log or the store.
    Later,
    /// Execute it again after reading the records of [`Loads::take_wanted`](crate::results::Loads::take_wanted).
    LoadFirst,
}

impl Node {
    /// Runs one command and appends its reply to `out`. Returns the lsn that the reply depends on.
    ///
    /// # Errors
    /// [`Retry`] if the log or the memory has no room yet, or a record must be loaded. Keys may have been evicted, but
    /// no other data has changed.
    pub fn execute<L: Log>(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        log: &mut L,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<Lsn, Retry> {
        if self.is_replica && request.may_write() {
            self.reject(session, request.args, READ_ONLY.into(), out);
            return Ok(Lsn::ZERO);
        }
        let in_transaction = session.transaction.is_some();
        if in_transaction && !bypasses_queue(&request.route) {
            self.queue(session, request, log.can_write(), out);
            return Ok(Lsn::ZERO);
        }
        let mut can_write = log.can_write() && !self.is_replica;
        let mut out_of_memory = false;
        loop {
            let log_time = self.barrier.log_time();
            let now = if can_write {
                request.now.max(log_time)
            } else {
                log_time
            };
            let attempt = Attempt {
                now,
                can_write,
                out_of_memory,
            };
            let result = if in_transaction && request.route.spec.id == CommandId::Exec {
                self.try_exec(session, request, attempt, log, host, out)
            } else {
                self.try_command(session, request, attempt, log, host, out)
            };
            match result {
                Ok(depends_on) => {
                    session.loads.clear();
                    return Ok(depends_on);
                }
                Err(Obstacle::NotLoaded) => return Err(Retry::LoadFirst),
                Err(Obstacle::LogBusy | Obstacle::FilesBehind) => return Err(Retry::Later),
                Err(Obstacle::NoSpace) => can_write = false,
                Err(Obstacle::Memory) => {
                    match self.make_room(Call::new(request, session.db, &Scratch::default()), now, log) {
                        Room::Made => {}
                        Room::Later => return Err(Retry::Later),
                        Room::None => out_of_memory = true,
                        Room::NoSpace => can_write = false,
                    }
                }
            }
        }
    }

    /// Replies with `error` instead of running a command. The reply depends on no lsn.
    ///
    /// As in Redis, a rejected command fails the open transaction, and a rejected EXEC discards it. Cluster clients need
    /// the error of an EXEC at the wrong shard unchanged.
    pub fn reject(&mut self, session: &mut Session, args: Args<'_>, mut error: Text, out: &mut Vec<u8>) {
        if args.name().eq_ignore_ascii_case(b"exec") {
            self.discard_transaction(session);
            if !matches!(
                ErrorCode::of(&error),
                ErrorCode::Moved | ErrorCode::CrossSlot | ErrorCode::ClusterDown
            ) {
                error = aborted(error.strip_prefix("ERR ").unwrap_or(&error));
            }
        } else if let Some(transaction) = &mut session.transaction {
            transaction.fail();
        }
        session.loads.clear();
        self.command_stats.count_rejected(args);
        self.reply(session, &Reply::Error(error), out);
    }

    fn try_command<L: Log>(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        attempt: Attempt,
        log: &mut L,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<Lsn, Obstacle> {
        let scratch = Scratch::default();
        let call = Call::new(request, session.db, &scratch);
        let mut view = self.view(session, attempt.now);
        let Some(mut decision) = decide(call, &mut view, &|key| host.may_read(key)) else {
            let wanted = view.wanted;
            session
                .loads
                .want(wanted, self.read_budget(reads_strings(request)));
            return Err(Obstacle::NotLoaded);
        };
        let dependency = view.dependency();
        let lookups = view.lookups();
        let mut bytes = decision
            .effects
            .record
            .as_ref()
            .map_or(0, |(_, record)| record.encoded_len());
        let joins_group = group::eligible(session, request.route.spec);
        if decision.effects.postpones && !self.has_space_for(bytes, joins_group, attempt, log)? {
            (decision.effects.record, bytes) = (None, 0);
        }
        // A BEGIN that replaces a released record adds no key to the memory, but its result will need the disk.
        let reuses_entry = decision
            .effects
            .begins_kept
            .is_some_and(|kept| kept.replaces_released);
        let needs_memory = request.needs_memory() && !reuses_entry && !decision.effects.postpones;
        if bytes > RECORD_BYTES_MAX {
            let error =
                format!("ERR the command needs {bytes} bytes of the log, the limit is {RECORD_BYTES_MAX}");
            decision = Decision::error(error);
            bytes = 0;
        } else if bytes > 0
            && let Some(error) = self.check_write(request.write(), needs_memory, attempt)?
        {
            decision = Decision::error(error);
            bytes = 0;
        }
        reserve(
            log,
            bytes,
            dependency.needs_clock,
            joins_group,
            if bytes == 0 && dependency.ends_hold {
                Write::Completion
            } else {
                request.write()
            },
        )?;

        // The reply borrows from the keyspace, so it is encoded before the record is applied.
        let (effects, error) = decision.encode(session.protocol, out);
        let depends_on = match &effects.record {
            Some((db, record)) => {
                self.audit(session, call, &effects, attempt.now, host);
                self.commit(log, attempt.now, *db, record)
            }
            None => self.commit_read(log, attempt.now, dependency),
        };
        self.counters.count_lookups(lookups);
        self.finish(session, call, effects, error);
        Ok(depends_on)
    }

    /// Appends and counts the reply of a command that the server has run itself.
    pub fn finish_server_command(
        &mut self,
        session: &Session,
        route: Route,
        reply: &Reply<'_>,
        out: &mut Vec<u8>,
    ) {
        self.command_stats.count(route, ErrorCode::of_reply(reply));
        self.reply(session, reply, out);
    }

    pub(super) fn view<'k>(&'k self, session: &'k Session, now: UnixMs) -> View<'k> {
        let state = State {
            keyspace: &self.keyspace,
            barrier: &self.barrier,
            session,
            bulk_bytes_max: self.config.bulk_bytes_max,
            ttl_ms_max: self.ttl_ms_max,
            sliding_bytes_max: self.memory_limit.sliding_bytes_max(),
        };
        View::new(state, now)
    }

    /// Returns the lsn for a reply without a record of its own. Appends a Clock record if the reply reveals an expiry.
    pub(super) fn commit_read<L: Log>(&mut self, log: &mut L, now: UnixMs, dependency: Dependency) -> Lsn {
        if dependency.needs_clock {
            self.commit(log, now, 0, &Record::Clock)
        } else {
            dependency.lsn
        }
    }

    /// Updates counters and the session after a command's record is applied.
    #[inline(always)]
    pub(super) fn finish(
        &mut self,
        session: &mut Session,
        call: Call<'_>,
        effects: Effects<'_>,
        error: Option<ErrorCode>,
    ) {
        self.command_stats.count(call.route, error);
        self.counters.count_command(error);
        self.count_by_prefix(call, &effects);
        if let Some(metric) = effects.metric {
            self.counters.count(metric);
            // A copy's hold lasts longer by its time in transit. The target would revive a hold that this reply has ended.
            if matches!(metric, IdemMetric::Abandoned | IdemMetric::RefusedExtend)
                && let Some(export) = &mut self.export
            {
                export.note_key(&self.keyspace, call.arg(1), call.arg(1).len() as u64);
            }
        }
        if effects.begins_kept.is_some_and(|kept| kept.is_in_doubt) {
            self.counters.count(IdemMetric::InDoubt);
        }
        if let Some(resolved) = effects.resolved {
            self.census
                .note_resolved(&self.keyspace, call.db, call.arg(1), resolved);
        }
        if effects.is_key_back {
            self.destroyed
                .remove((call.db, self.keyspace.key_hash(call.arg(1))));
        }
        match effects.session {
            None => {}
            Some(SessionChange::Select(db)) => session.db = db,
            Some(SessionChange::Multi) => session.transaction = Some(Box::default()),
            Some(SessionChange::Discard) => self.discard_transaction(session),
            Some(SessionChange::Unwatch) => self.watches.remove(&mut session.watched),
            Some(SessionChange::Watch(keys)) => {
                for (key, watch) in keys {
                    self.watches.add(&mut session.watched, key, watch);
                }
            }
        }
    }

    /// Encodes and counts a reply that has no effects.
    pub(super) fn reply(&mut self, session: &Session, reply: &Reply<'_>, out: &mut Vec<u8>) {
        encode(reply, session.protocol, out);
        self.counters.count_command(ErrorCode::of_reply(reply));
    }
}
