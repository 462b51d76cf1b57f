//! `GET` and `STRLEN`. An IDEM record is an ordinary string, so GET returns its packed bytes.

use idem_protocol::resp::encode::Reply;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::request::count;
use crate::view::View;

pub(super) fn get<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let value = view.string(call.db, call.arg(1))?;
    Ok(Decision::reply(value.map_or(Reply::Null, Reply::Bulk)))
}

pub(super) fn strlen<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let length = view
        .live(call.db, call.arg(1))
        .map_or(Ok(0), |found| found.value.string_len())?;
    Ok(Decision::reply(Reply::Int(count(length))))
}
