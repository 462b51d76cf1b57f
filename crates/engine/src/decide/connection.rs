//! `PING` and `ECHO`. They need nothing of the server, so a transaction can contain them.

use idem_protocol::command::errors;
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::Reply;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::view::View;

pub(super) fn ping<'c: 'k, 'k>(call: Call<'c>, view: &View<'k>) -> Decided<'c, 'k> {
    let session = view.session();
    Ok(Decision::reply(match call.args.len() {
        // A RESP2 subscriber expects only arrays.
        1 | 2 if session.subscribed && session.protocol == Protocol::Resp2 => {
            Reply::Array(vec![Reply::text("pong"), Reply::Bulk(call.arg(1))])
        }
        1 => Reply::Pong,
        2 => Reply::Bulk(call.arg(1)),
        _ => return Err(errors::wrong_arguments(call.name())),
    }))
}

pub(super) fn echo<'c: 'k, 'k>(call: Call<'c>) -> Decided<'c, 'k> {
    Ok(Decision::reply(Reply::Bulk(call.arg(1))))
}
