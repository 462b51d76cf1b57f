//! `ONCE key ttl_ms`: the first caller creates a marker and gets `1`. Later callers get `0` until the marker expires.
//!
//! The marker is the plain string `1`. A key written by `SET k 1` is therefore a marker too, even without a deadline.
//! Replying `0` is the safe choice there, because a second `1` would repeat the work. Any other value is WRONGTYPE.

use idem_protocol::Deadline;
use idem_protocol::command::errors;
use idem_protocol::idem::TTL_MS_MAX;
use idem_protocol::limit::ONCE_MARKER;
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::view::{Content, View};

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let key = call.arg(1);
    let ttl_ms = call.positive(2, "ttl_ms", TTL_MS_MAX)?;
    match view.live(call.db, key).map(|entry| entry.value) {
        None => Ok(Decision::record(
            call.db,
            Record::StringPut {
                key,
                deadline: Deadline::at(view.now().get() + ttl_ms),
                value: ONCE_MARKER,
            },
            Reply::Int(1),
        )),
        Some(Content::String(ONCE_MARKER)) => Ok(Decision::reply(Reply::Int(0))),
        Some(_) => Err(errors::wrong_type()),
    }
}
