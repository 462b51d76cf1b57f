//! `EXISTS`, `TYPE` and `KEYS`: commands for keys of any type.

use idem_protocol::command::args::Glob;
use idem_protocol::resp::encode::Reply;
use smallvec::SmallVec;

use super::call::{Call, Decided};
use super::limits;
use crate::decision::Decision;
use crate::request::count;
use crate::view::{Content, View};

/// A key that is named twice counts twice, as in Redis.
pub(super) fn exists<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let mut present = 0;
    for key in call.args.tail(1).iter() {
        present += usize::from(view.live(call.db, key).is_some());
    }
    Ok(Decision::reply(Reply::Int(count(present))))
}

/// Scans the whole database and blocks all other clients meanwhile. SCAN is the incremental alternative.
pub(super) fn keys<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let pattern = Glob::new(limits::pattern(call.arg(1))?, false);
    let mut found = SmallVec::new();
    view.scan(call.db, 0, usize::MAX, Some(call.arg(1)), &mut |key, _| {
        if pattern.matches(key) {
            found.push(key);
        }
    });
    Ok(Decision::reply(Reply::Bulks(found)))
}

pub(super) fn type_of<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let entry = view.live(call.db, call.arg(1));
    Ok(Decision::reply(Reply::Simple(
        entry.map_or("none", |entry| type_name(&entry.value)),
    )))
}

/// The name of a value's type, as `TYPE` and `SCAN … TYPE` spell it.
pub(super) fn type_name(value: &Content<'_>) -> &'static str {
    match value {
        Content::String(_) | Content::Skipped(_) | Content::Lost => "string",
        Content::Hash(_) => "hash",
    }
}
