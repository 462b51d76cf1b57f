//! `MULTI`, `DISCARD`, `WATCH` and `UNWATCH`. `node/transaction.rs` implements `EXEC`.

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::session::SessionChange;
use crate::transaction::watch::WATCHED_MAX;
use crate::view::View;

pub(super) fn multi<'c, 'k>(view: &View<'k>) -> Decided<'c, 'k> {
    if view.session().transaction.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    Ok(Decision::session(SessionChange::Multi))
}

pub(super) fn discard<'c, 'k>(view: &View<'k>) -> Decided<'c, 'k> {
    if view.session().transaction.is_none() {
        return Err("ERR DISCARD without MULTI".into());
    }
    Ok(Decision::session(SessionChange::Discard))
}

/// Only reached outside a transaction. Inside one, the node intercepts EXEC.
pub(super) fn exec<'c, 'k>() -> Decided<'c, 'k> {
    Err("ERR EXEC without MULTI".into())
}

/// The reply reveals nothing about the keys, so it does not wait for the log.
pub(super) fn watch<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    if view.session().transaction.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".into());
    }
    let keys = call.args.tail(1);
    if view.session().watched.len().saturating_add(keys.len()) > WATCHED_MAX {
        return Err(format!("ERR a connection can watch {WATCHED_MAX} keys at most").into());
    }
    Ok(Decision::session(SessionChange::Watch(
        keys.iter().map(|key| view.watch(call.db, key)).collect(),
    )))
}

pub(super) fn unwatch<'c, 'k>() -> Decided<'c, 'k> {
    Ok(Decision::session(SessionChange::Unwatch))
}
