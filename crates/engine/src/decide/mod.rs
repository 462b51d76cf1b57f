//! The data commands. Each is a function from a [`Call`] and a [`View`] to a [`Decision`].
//!
//! A new command needs a row in the command table, an arm in [`decide`] and a function in this directory. A write command
//! also needs an example in `tests/node/log_bound.rs`, which checks that EXEC reserves enough log space for it. A
//! command that reads a string's bytes belongs in [`reads_strings`]. A command must look up each key that it writes.
//!
//! Commands validate their arguments before they read keys, so that argument errors do not wait for the log.

mod begin_args;
pub(crate) mod call;
mod connection;
mod counter;
mod database;
mod expire;
mod hash;
mod horizon;
mod idem;
mod idem_args;
mod idem_begin;
mod idem_merge;
mod idem_scan;
mod keys;
mod limit;
pub mod limits;
mod multi_key;
mod once;
mod scan;
mod set;
mod string;
mod time;
mod transaction;

use idem_protocol::command::{CommandId, Flags, SubcommandId, errors};
use idem_protocol::wal::{Record, SubRecords};

use self::call::Call;
use self::time::{Base, Unit};
use crate::decision::{Decision, Scratch};
use crate::request::Request;

use crate::view::View;

/// Decides one command without changing anything. Returns `None` if the view wants reads first.
/// `may_read` is the client's permission for a key that the command does not name.
pub(crate) fn decide<'c: 'k, 'k>(
    call: Call<'c>,
    view: &mut View<'k>,
    may_read: &dyn Fn(&[u8]) -> bool,
) -> Option<Decision<'c, 'k>> {
    if is_read(call) {
        view.count_lookups();
    }
    let mut decided = match call.route.spec.id {
        CommandId::Horizon => horizon::decide(call, view),
        CommandId::Idem => idem::decide(call, view),
        CommandId::Idemmerge => idem_merge::decide(call, view),
        CommandId::Idemscan => idem_scan::decide(call, view, may_read),
        CommandId::Limit => limit::decide(call, view),
        CommandId::Once => once::decide(call, view),
        CommandId::Decr => counter::add(call, view, -1),
        CommandId::Decrby => counter::decrby(call, view),
        CommandId::Get => string::get(call, view),
        CommandId::Incr => counter::add(call, view, 1),
        CommandId::Incrby => counter::incrby(call, view),
        CommandId::Mget => multi_key::mget(call, view),
        CommandId::Psetex => set::setex(call, view, Unit::Milliseconds),
        CommandId::Set => set::decide(call, view),
        CommandId::Setex => set::setex(call, view, Unit::Seconds),
        CommandId::Setnx => set::setnx(call, view),
        CommandId::Strlen => string::strlen(call, view),
        CommandId::Del | CommandId::Unlink => multi_key::del(call, view),
        CommandId::Exists => keys::exists(call, view),
        CommandId::Keys => keys::keys(call, view),
        CommandId::Type => keys::type_of(call, view),
        CommandId::Expire => expire::expire(call, view, Unit::Seconds, Base::Now),
        CommandId::Expireat => expire::expire(call, view, Unit::Seconds, Base::Epoch),
        CommandId::Expiretime => expire::ttl(call, view, Unit::Seconds, Base::Epoch),
        CommandId::Pexpire => expire::expire(call, view, Unit::Milliseconds, Base::Now),
        CommandId::Pexpireat => expire::expire(call, view, Unit::Milliseconds, Base::Epoch),
        CommandId::Pexpiretime => expire::ttl(call, view, Unit::Milliseconds, Base::Epoch),
        CommandId::Ttl => expire::ttl(call, view, Unit::Seconds, Base::Now),
        CommandId::Pttl => expire::ttl(call, view, Unit::Milliseconds, Base::Now),
        CommandId::Persist => expire::persist(call, view),
        CommandId::Hset => hash::hset(call, view),
        CommandId::Hget => hash::hget(call, view),
        CommandId::Hgetall => hash::hgetall(call, view),
        CommandId::Scan => scan::scan(call, view),
        CommandId::Dbsize => database::dbsize(call, view),
        CommandId::Flushdb => database::flushdb(call, view),
        CommandId::Flushall => database::flushall(call, view),
        CommandId::Select => database::select(call, view),
        CommandId::Multi => transaction::multi(view),
        CommandId::Exec => transaction::exec(),
        CommandId::Discard => transaction::discard(view),
        CommandId::Watch => transaction::watch(call, view),
        CommandId::Unwatch => transaction::unwatch(),
        CommandId::Ping => connection::ping(call, view),
        CommandId::Echo => connection::echo(call),
        _ => Err(errors::unknown_command(call.args)),
    };
    if view.has_seen_item
        && let Ok(decision) = &mut decided
        && let Some((db, record)) = &mut decision.effects.record
    {
        *record = with_tombstones(*db, *record, call.scratch, view);
    }
    if let Some(failure) = view.failure {
        decided = Err(failure.into());
    }
    view.wanted
        .is_empty()
        .then(|| decided.unwrap_or_else(Decision::error))
}

/// Returns `record`, with a Tombstone before each part that edits an item. A command edits each key at most once.
#[cold]
fn with_tombstones<'c>(
    db: u8,
    record: Record<'c>,
    scratch: &'c Scratch<'c>,
    view: &mut View<'_>,
) -> Record<'c> {
    let mut parts = Vec::new();
    let mut push = |(db, part): (u8, Record<'c>)| {
        let tombstone = part.key().and_then(|key| {
            Some(Record::Tombstone {
                key,
                item: view.peek(db, key)?.item?,
            })
        });
        parts.extend(tombstone.into_iter().chain([part]).map(|record| (db, record)));
    };
    match record {
        Record::Transaction { records } => records.iter().for_each(push),
        single => push((db, single)),
    }
    Record::Transaction {
        records: SubRecords::Slice(scratch.with_tombstones(parts)),
    }
}

/// Whether the command's record repeats the value of a completed IDEM record.
pub(crate) fn edits_deadline(id: CommandId) -> bool {
    use CommandId::{Expire, Expireat, Persist, Pexpire, Pexpireat};
    matches!(id, Expire | Expireat | Persist | Pexpire | Pexpireat)
}

/// Whether the command may need the bytes of the strings under its keys. Reads for other commands skip the values.
pub(crate) fn reads_strings(request: Request<'_>) -> bool {
    use CommandId::{Get, Idem, Idemmerge, Mget, Set};
    match request.route.spec.id {
        Get | Idemmerge | Mget => true,
        Idem => !matches!(
            request.subcommand(),
            Some(SubcommandId::IdemAbort | SubcommandId::IdemExtend)
        ),
        Set => request
            .args
            .tail(3)
            .iter()
            .any(|option| option.eq_ignore_ascii_case(b"get")),
        id => edits_deadline(id),
    }
}

/// As in Redis, a write counts as a hit or miss only if it returns the stored value. For SET, that depends on an option.
fn is_read(call: Call<'_>) -> bool {
    call.route.flags().contains(Flags::READONLY) || call.subcommand() == Some(SubcommandId::IdemBegin)
}
