//! `INCR`, `DECR`, `INCRBY` and `DECRBY` on strings that hold a canonical 64-bit integer.
//!
//! The record contains the resulting value and the unchanged deadline.

use idem_protocol::Deadline;
use idem_protocol::command::args::parse_i64;
use idem_protocol::command::errors;
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::view::{Content, View};

pub(super) fn incrby<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let increment = parse_i64(call.arg(2)).ok_or_else(errors::not_an_integer)?;
    add(call, view, increment)
}

pub(super) fn decrby<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let decrement = parse_i64(call.arg(2)).ok_or_else(errors::not_an_integer)?;
    // `i64::MIN` cannot be negated.
    let increment = decrement.checked_neg().ok_or("ERR decrement would overflow")?;
    add(call, view, increment)
}

pub(super) fn add<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>, increment: i64) -> Decided<'c, 'k> {
    let key = call.arg(1);
    let found = view.live(call.db, key);
    let (before, deadline) = match found.map(|entry| (entry.value, entry.deadline)) {
        Some((Content::String(bytes), deadline)) => {
            (parse_i64(bytes).ok_or_else(errors::not_an_integer)?, deadline)
        }
        Some((Content::Skipped(_) | Content::Lost, _)) => return Err(errors::not_an_integer()),
        Some((Content::Hash(_), _)) => return Err(errors::wrong_type()),
        None => (0, Deadline::NONE),
    };
    let after = before
        .checked_add(increment)
        .ok_or("ERR increment or decrement would overflow")?;
    // The stored digits are canonical, so the write would change nothing.
    if found.is_some() && after == before {
        return Ok(Decision::reply(Reply::Int(after)));
    }
    let value = call.scratch.digits(after);
    Ok(Decision::record(
        call.db,
        Record::StringPut { key, deadline, value },
        Reply::Int(after),
    ))
}
