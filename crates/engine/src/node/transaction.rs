//! Queues commands after `MULTI` and runs them at `EXEC`.
//!
//! 1. Load the items that the commands need. Compute an upper bound of the record size ([`log_bound`]).
//! 2. Reserve that much log space. If that fails, no command has run.
//! 3. Run the commands in order on the keyspace, all at the same time value, and collect their records.
//! 4. Append them as one Transaction record, and register its changes with the barrier and the watches.
//!
//! During step 3 the keyspace is ahead of the log. No client or snapshot can observe that, because all steps run in one
//! call. Nothing is rolled back: as in Redis, a failing command gets an error reply and the rest still run.

use std::collections::BTreeSet;

use idem_protocol::command::errors::Text;
use idem_protocol::command::{CommandId, Flags};
use idem_protocol::resp::encode::{Reply, encode};
use idem_protocol::wal::{RECORD_BYTES_MAX, Record, SubRecordsBuf};
use idem_protocol::{Lsn, UnixMs};

use super::Node;
use super::host::Host;
use super::log_bound::log_bound;
use super::reserve::{Attempt, NO_SPACE, Obstacle, reserve};
use super::role::READ_ONLY;
use crate::counters::ErrorCode;
use crate::decide::call::Call;
use crate::decide::decide;
use crate::decision::{Decision, Scratch};
use crate::log::Log;
use crate::request::Request;
use crate::session::Session;
use crate::space::Write;
use crate::transaction::Transaction;
use crate::transaction::reply_budget::{REPLIES_TOO_LARGE, ReplyBudget};
use crate::view::Dependency;

const TOO_LARGE: &str =
    "ERR the transaction may need more bytes of the log than one record holds (512 MiB); split it";

const TOO_MANY_RESULTS: &str = "ERR the transaction needs more than 64 MiB of stored results; split it";

pub(super) fn aborted(reason: &str) -> Text {
    format!("EXECABORT Transaction discarded because of: {reason}").into()
}

/// The transaction's column in the space table: that of its most restricted write.
fn write_of(transaction: &Transaction, now: UnixMs) -> Write {
    let requests = transaction.requests(now).filter(Request::may_write);
    requests
        .map(|request| request.write())
        .min()
        .unwrap_or(Write::Edit)
}

/// The reason why EXEC runs none of its commands.
enum Abort {
    QueueingFailed,
    WatchedKeyChanged,
    Refused(Text),
}

impl Node {
    /// Queues a command, or rejects it and fails the transaction.
    pub(super) fn queue(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        can_write: bool,
        out: &mut Vec<u8>,
    ) {
        let flags = request.route.flags();
        let bytes_max = self.transaction_bytes_max;
        let transaction = session.transaction.as_mut().expect("the session is in MULTI");
        let error = if request.needs_memory() && self.is_out_of_memory() && !self.evicts() {
            self.no_memory()
        } else if flags.contains(Flags::WRITE) && !can_write {
            NO_SPACE.into()
        } else if !transaction.push(request.args, bytes_max) {
            format!("ERR the transaction has more than {bytes_max} bytes (client-query-buffer-limit)").into()
        } else {
            return encode(&Reply::Simple("QUEUED"), session.protocol, out);
        };
        self.reject(session, request.args, error, out);
    }

    /// One attempt to run EXEC. After an [`Obstacle`], the transaction is still queued.
    pub(super) fn try_exec<L: Log>(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        attempt: Attempt,
        log: &mut L,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<Lsn, Obstacle> {
        if self.catalog().indexed() > Lsn::ZERO && self.plan_transaction(session, attempt.now) {
            return Err(Obstacle::NotLoaded);
        }
        let transaction = session.transaction.as_deref().expect("the session is in MULTI");
        let mut view = self.view(session, attempt.now);
        let mut write = write_of(transaction, request.now);
        let abort = if transaction.has_failed() {
            Abort::QueueingFailed
        } else if self.is_replica && transaction.requests(request.now).any(|queued| queued.may_write()) {
            // The node was demoted after the write was queued.
            Abort::Refused(READ_ONLY.into())
        } else if session
            .watched
            .deadlines()
            .any(|deadline| view.is_expired(deadline))
            || self.watches.has_changed(&session.watched)
        {
            view.depend_on_everything();
            Abort::WatchedKeyChanged
        } else if self.lacks_values(session, request.now) {
            Abort::Refused(TOO_MANY_RESULTS.into())
        } else {
            let bound = log_bound(transaction, request.now, &mut view);
            // The bound has found that no command adds data, for example because a BEGIN is a duplicate.
            if write == Write::NewData && !bound.needs_memory {
                write = Write::Edit;
            }
            if bound.bytes > RECORD_BYTES_MAX {
                Abort::Refused(TOO_LARGE.into())
            } else if bound.bytes > 0
                && let Some(error) = self.check_write(write, bound.needs_memory, attempt)?
            {
                Abort::Refused(error)
            } else {
                // Any read may find an expired key. Only a transaction that writes starts its own commit group.
                let may_need_clock = attempt.now > self.barrier.log_time();
                if bound.bytes == 0 && view.dependency().ends_hold {
                    write = Write::Completion;
                }
                reserve(log, bound.bytes, may_need_clock, bound.bytes == 0, write)?;
                return Ok(self.run_transaction(session, request, attempt.now, log, host, out));
            }
        };
        // An abort reveals the state that caused it, so its reply waits like a read.
        let dependency = view.dependency();
        reserve(log, 0, dependency.needs_clock, false, write)?;
        self.abort(session, request, abort, out);
        Ok(self.commit_read(log, attempt.now, dependency))
    }

    fn abort(&mut self, session: &mut Session, exec: Request<'_>, abort: Abort, out: &mut Vec<u8>) {
        let reply = match &abort {
            Abort::QueueingFailed => {
                Reply::error("EXECABORT Transaction discarded because of previous errors.")
            }
            Abort::WatchedKeyChanged => Reply::NullArray,
            Abort::Refused(reason) => {
                // Alerts on OOM and MISCONF counts must also see refused transactions.
                self.counters.errors.count(ErrorCode::of(reason));
                Reply::Error(aborted(reason))
            }
        };
        if matches!(abort, Abort::Refused(_)) {
            self.command_stats.count_rejected(exec.args);
        } else {
            self.command_stats.count(exec.route, ErrorCode::of_reply(&reply));
        }
        self.discard_transaction(session);
        self.reply(session, &reply, out);
    }

    /// Runs the queued commands and appends their record into the reserved space. Returns the reply's lsn.
    fn run_transaction<L: Log>(
        &mut self,
        session: &mut Session,
        exec: Request<'_>,
        now: UnixMs,
        log: &mut L,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Lsn {
        let transaction = session.transaction.take().expect("the session is in MULTI");
        self.watches.remove(&mut session.watched);
        let first_db = session.db;
        let mut records = SubRecordsBuf::default();
        let mut deleted_keys = BTreeSet::new();
        let mut dependency = Dependency::default();
        let mut budget = ReplyBudget::new(out, transaction.queue().len(), self.config.bulk_bytes_max);
        out.extend_from_slice(format!("*{}\r\n", transaction.queue().len()).as_bytes());
        for request in transaction.requests(exec.now) {
            let admitted = if !budget.start_command(out) {
                Err(REPLIES_TOO_LARGE.into())
            } else if request.route.spec.id == CommandId::Select {
                // Without SELECT, later commands would change another database and could exceed the reservation.
                Ok(())
            } else {
                host.authorize(request, session)
            };
            if let Err(error) = admitted {
                self.command_stats.count_rejected(request.args);
                self.reply(session, &Reply::Error(error), out);
                continue;
            }
            let scratch = Scratch::default();
            let call = Call::new(request, session.db, &scratch);
            let mut view = self.view(session, now);
            view.follows_write = !records.is_empty();
            view.follows_deletion =
                request.route.spec.id == CommandId::Idem && deleted_keys.contains(&(call.db, call.arg(1)));
            let decided = decide(call, &mut view, &|key| host.may_read(key));
            let lookups = view.lookups();
            dependency.merge(view.dependency());
            // The plan has covered every read.
            let is_admitted = match &decided {
                Some(decision) => budget.admits(&decision.reply, out),
                None => false,
            };
            let decision = decided
                .filter(|_| is_admitted)
                .unwrap_or_else(|| Decision::error(REPLIES_TOO_LARGE));
            let (effects, error) = decision.encode(session.protocol, out);
            if let Some((db, record)) = &effects.record {
                self.audit(session, call, &effects, now, host);
                let position = self.appended().plus(records.records().len() as u64);
                records.push(*db, record);
                if matches!(request.route.spec.id, CommandId::Del | CommandId::Unlink) {
                    deleted_keys.extend(request.args.iter().skip(1).map(|key| (*db, key)));
                }
                self.keyspace.apply(position, now, *db, record);
            }
            self.counters.count_lookups(lookups);
            self.finish(session, call, effects, error);
        }
        self.counters.count_command(None);
        self.command_stats.count(exec.route, None);
        if records.is_empty() {
            return self.commit_read(log, now, dependency);
        }
        let records = records.records();
        self.append(log, now, first_db, &Record::Transaction { records })
    }
}
