//! `SELECT`, `DBSIZE`, `FLUSHDB` and `FLUSHALL`.

use std::ops::RangeInclusive;

use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::horizon::{Horizon, HorizonCause};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::session::SessionChange;
use crate::view::View;

pub(super) fn select<'c: 'k, 'k>(call: Call<'c>, view: &View<'k>) -> Decided<'c, 'k> {
    let number = parse_i64(call.arg(1)).ok_or_else(errors::not_an_integer)?;
    if number != 0 && view.is_shard() {
        return Err("ERR SELECT is not allowed in cluster mode".into());
    }
    let db = u8::try_from(number)
        .ok()
        .filter(|db| u16::from(*db) < view.databases());
    let db = db.ok_or_else(errors::database_out_of_range)?;
    Ok(Decision::session(SessionChange::Select(db)))
}

pub(super) fn dbsize<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    Ok(Decision::reply(Reply::Int(
        i64::try_from(view.len(call.db)).unwrap_or(i64::MAX),
    )))
}

/// Logs a record even for an empty database. The reply then waits for all earlier records.
pub(super) fn flushdb<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    check_flush(call, view)?;
    Ok(flush(call, Record::FlushDb, call.db..=call.db, view))
}

pub(super) fn flushall<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    check_flush(call, view)?;
    Ok(flush(call, Record::FlushAll, 0..=u8::MAX, view))
}

/// Logs `record`, which empties `databases`. If it removes an IDEM record, the same transaction sets the horizon.
fn flush<'c: 'k, 'k>(
    call: Call<'c>,
    record: Record<'c>,
    mut databases: RangeInclusive<u8>,
    view: &mut View<'k>,
) -> Decision<'c, 'k> {
    let mut records = vec![(call.db, record)];
    if databases.any(|db| view.has_idem_records(db)) {
        let horizon = Horizon::fixed(view.now(), HorizonCause::Flush);
        records.push((0, Record::Horizon(Some(horizon))));
    }
    Decision::records(call.db, records, call.scratch, Reply::Ok)
}

fn check_flush(call: Call<'_>, view: &mut View<'_>) -> Result<(), Text> {
    check_flush_mode(call)?;
    if view.is_shard() && view.needs_foreign_keys() {
        return Err(
            "ERR This shard holds keys of slots that it does not own; nothing was flushed. Retry after the \
                    move, the adoption or `idemctl shards create`"
                .into(),
        );
    }
    Ok(())
}

/// Accepts ASYNC and SYNC and ignores the difference. Memory is always freed incrementally.
fn check_flush_mode(call: Call<'_>) -> Result<(), Text> {
    match call.args.get(1) {
        None => Ok(()),
        Some(word) if call.args.len() == 2 && (is(word, "ASYNC") || is(word, "SYNC")) => Ok(()),
        Some(_) => Err(errors::syntax()),
    }
}
