//! `SET key value [NX | XX] [GET] [EX seconds | PX ms | EXAT seconds | PXAT ms | KEEPTTL]` and its legacy forms
//! `SETNX`, `SETEX` and `PSETEX`.

use idem_protocol::Deadline;
use idem_protocol::command::args::is;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::{DeleteReason, Record};

use super::call::{Call, Decided};
use super::time::{Base, Expiry, Unit};
use crate::decision::Decision;
use crate::view::View;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Condition {
    #[default]
    None,
    Missing,
    Present,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Expires<'c> {
    #[default]
    Never,
    Keep,
    At(Expiry<'c>),
}

#[derive(Clone, Copy, Default)]
struct Options<'c> {
    condition: Condition,
    expires: Expires<'c>,
    get: bool,
}

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let options = options(call)?;
    store(call, view, call.arg(2), options, (Reply::Ok, Reply::Null))
}

pub(super) fn setnx<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let options = Options {
        condition: Condition::Missing,
        ..Options::default()
    };
    store(call, view, call.arg(2), options, (Reply::Int(1), Reply::Int(0)))
}

/// `SETEX` and `PSETEX`: key, time, value.
pub(super) fn setex<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>, unit: Unit) -> Decided<'c, 'k> {
    let options = Options {
        expires: Expires::At(Expiry {
            unit,
            base: Base::Now,
            time: call.arg(2),
        }),
        ..Options::default()
    };
    store(call, view, call.arg(3), options, (Reply::Ok, Reply::Null))
}

/// The last argument has the replies without the GET option: after a write, and after a failed condition.
fn store<'c: 'k, 'k>(
    call: Call<'c>,
    view: &mut View<'k>,
    value: &'c [u8],
    options: Options<'c>,
    (stored, refused_reply): (Reply<'k>, Reply<'k>),
) -> Decided<'c, 'k> {
    let key = call.arg(1);
    let given = match options.expires {
        Expires::Never | Expires::Keep => None,
        Expires::At(expiry) => Some(expiry.deadline(call.name(), view)?),
    };

    let found = view.live(call.db, key).map(|entry| entry.deadline);
    let previous = if options.get {
        view.count_lookups();
        Some(view.string(call.db, key)?)
    } else {
        None
    };
    // With GET, the reply is the old value even if the condition fails.
    let reply = |otherwise: Reply<'k>| match previous {
        Some(previous) => previous.map_or(Reply::Null, Reply::Bulk),
        None => otherwise,
    };
    let refused = match options.condition {
        Condition::None => false,
        Condition::Missing => found.is_some(),
        Condition::Present => found.is_none(),
    };
    if refused {
        return Ok(Decision::reply(reply(refused_reply)));
    }
    let deadline = match (options.expires, given) {
        (Expires::Keep, _) => found.unwrap_or(Deadline::NONE),
        (_, given) => given.unwrap_or(Deadline::NONE),
    };
    let stored = reply(stored);
    // A deadline in the past deletes the key.
    if deadline.has_expired(view.now()) {
        return Ok(match found {
            Some(_) => Decision::record(
                call.db,
                Record::Delete {
                    reason: DeleteReason::Command,
                    key,
                },
                stored,
            ),
            None => Decision::reply(stored),
        });
    }
    Ok(Decision::record(
        call.db,
        Record::StringPut { key, deadline, value },
        stored,
    ))
}

fn options<'c>(call: Call<'c>) -> Result<Options<'c>, Text> {
    let mut options = Options::default();
    let mut at = 3;
    while let Some(word) = call.args.get(at) {
        if is(word, "NX") && options.condition != Condition::Present {
            options.condition = Condition::Missing;
        } else if is(word, "XX") && options.condition != Condition::Missing {
            options.condition = Condition::Present;
        } else if is(word, "GET") {
            options.get = true;
        } else if is(word, "KEEPTTL") && !matches!(options.expires, Expires::At(_)) {
            options.expires = Expires::Keep;
        } else if let Some(given) = Expiry::option(call.args, at)
            && match options.expires {
                Expires::Never => true,
                Expires::Keep => false,
                Expires::At(before) => given.is_same_option(before),
            }
        {
            options.expires = Expires::At(given);
            at += 1;
        } else {
            return Err(errors::syntax());
        }
        at += 1;
    }
    Ok(options)
}
