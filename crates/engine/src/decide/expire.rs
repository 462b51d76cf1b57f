//! The `EXPIRE` and `TTL` families and `PERSIST`. The `P…` variants use milliseconds. The `…AT` and `…TIME` variants
//! use Unix time.

use idem_protocol::Deadline;
use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::{DeleteReason, Record};

use super::call::{Call, Decided};
use super::time::{Base, Unit, absolute};
use crate::decision::Decision;
use crate::keyspace::is_completed;
use crate::request::excerpt;
use crate::view::{Found, View};

#[derive(Clone, Copy, Default)]
struct Conditions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

pub(super) fn expire<'c: 'k, 'k>(
    call: Call<'c>,
    view: &mut View<'k>,
    unit: Unit,
    base: Base,
) -> Decided<'c, 'k> {
    let key = call.arg(1);
    let conditions = conditions(call)?;
    let time = parse_i64(call.arg(2)).ok_or_else(errors::not_an_integer)?;
    let at = absolute(time, unit, base.ms(view.now()), call.name())?;

    let Some(found) = view.live(call.db, key) else {
        return Ok(Decision::reply(Reply::Int(0)));
    };
    let current = found.deadline;
    // For GT and LT, a missing deadline counts as infinite.
    let current_ms = if current.is_some() {
        i128::from(current.get())
    } else {
        i128::MAX
    };
    let refused = (conditions.nx && current.is_some())
        || (conditions.xx && current.is_none())
        || (conditions.gt && i128::from(at) <= current_ms)
        || (conditions.lt && i128::from(at) >= current_ms);
    if refused {
        return Ok(Decision::reply(Reply::Int(0)));
    }
    let deadline = u64::try_from(at).map_or(Deadline::NONE, Deadline::at);
    let record = if deadline.is_none() || deadline.has_expired(view.now()) {
        Record::Delete {
            reason: DeleteReason::Command,
            key,
        }
    } else {
        with_deadline(call, found, deadline)?
    };
    Ok(Decision::record(call.db, record, Reply::Int(1)))
}

fn conditions(call: Call<'_>) -> Result<Conditions, Text> {
    let mut found = Conditions::default();
    for word in call.args.tail(3).iter() {
        let flag = match () {
            () if is(word, "NX") => &mut found.nx,
            () if is(word, "XX") => &mut found.xx,
            () if is(word, "GT") => &mut found.gt,
            () if is(word, "LT") => &mut found.lt,
            () => return Err(format!("ERR Unsupported option {}", excerpt(word)).into()),
        };
        *flag = true;
    }
    if found.nx && (found.xx || found.gt || found.lt) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if found.gt && found.lt {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    Ok(found)
}

/// Replies with the remaining time, or with the deadline for [`Base::Epoch`]. −1 means no deadline and −2 no key.
pub(super) fn ttl<'c: 'k, 'k>(
    call: Call<'c>,
    view: &mut View<'k>,
    unit: Unit,
    base: Base,
) -> Decided<'c, 'k> {
    let time = match view.live(call.db, call.arg(1)).map(|entry| entry.deadline) {
        None => -2,
        Some(deadline) if deadline.is_none() => -1,
        Some(deadline) => {
            let ms = i64::try_from(deadline.get()).unwrap_or(i64::MAX);
            unit.count(ms.saturating_sub(base.ms(view.now())))
        }
    };
    Ok(Decision::reply(Reply::Int(time)))
}

pub(super) fn persist<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    Ok(
        match view
            .live(call.db, call.arg(1))
            .filter(|found| found.deadline.is_some())
        {
            Some(found) => Decision::record(
                call.db,
                with_deadline(call, found, Deadline::NONE)?,
                Reply::Int(1),
            ),
            None => Decision::reply(Reply::Int(0)),
        },
    )
}

/// The record that changes a deadline. It repeats a completed IDEM record, because an item never changes.
pub(super) fn with_deadline<'c>(
    call: Call<'c>,
    found: Found<'_>,
    deadline: Deadline,
) -> Result<Record<'c>, Text> {
    let key = call.arg(1);
    Ok(
        if found.item.is_some() || found.value.string().is_ok_and(is_completed) {
            Record::put(key, deadline, call.scratch.copy(found.value.string()?))
        } else {
            Record::DeadlinePut { key, deadline }
        },
    )
}
