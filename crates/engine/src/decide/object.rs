//! `OBJECT`. Clients use it to estimate memory or to check whether a hash is small.
//!
//! The keyspace does not use Redis's encodings. `ENCODING` reports what Redis 7.2 would choose for the value under
//! default limits. Unlike Redis, it ignores history: a hash that has shrunk is a `listpack` again.

use idem_protocol::command::SubcommandId;
use idem_protocol::command::args::parse_i64;
use idem_protocol::resp::encode::Reply;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::keyspace::{HashValue, ValueRef};
use crate::view::View;

/// Maximum decimal length of a 64-bit integer.
const INT_DIGITS_MAX: usize = 20;
/// Maximum length of an `embstr` in Redis.
const EMBEDDED_BYTES_MAX: usize = 44;
/// Redis's `hash-max-listpack-entries`.
const LISTPACK_FIELDS_MAX: usize = 512;
/// Redis's `hash-max-listpack-value`, which applies to fields and values.
const LISTPACK_BYTES_MAX: usize = 64;

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let Some(entry) = view.live(call.db, call.arg(2)) else {
        return Ok(Decision::reply(Reply::Null));
    };
    match call.subcommand() {
        Some(SubcommandId::ObjectRefcount) => Ok(Decision::reply(Reply::Int(1))),
        Some(SubcommandId::ObjectIdletime) => match view.idle_seconds(&entry) {
            Some(seconds) => Ok(Decision::reply(Reply::Int(i64::try_from(seconds).unwrap_or(i64::MAX)))),
            None => Err(
                "ERR idle time is not tracked: that needs maxmemory and an LRU maxmemory-policy".into(),
            ),
        },
        Some(SubcommandId::ObjectFreq) => Err(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust."
                .into(),
        ),
        _ => Ok(Decision::reply(Reply::text(encoding(&entry.value())))),
    }
}

fn encoding(value: &ValueRef<'_>) -> &'static str {
    match value {
        ValueRef::String(bytes) if bytes.len() <= INT_DIGITS_MAX && parse_i64(bytes).is_some() => "int",
        ValueRef::String(bytes) if bytes.len() <= EMBEDDED_BYTES_MAX => "embstr",
        ValueRef::Spilled(reference) if reference.value_bytes as usize <= EMBEDDED_BYTES_MAX => "embstr",
        ValueRef::String(_) | ValueRef::Spilled(_) => "raw",
        ValueRef::Hash(hash) if is_listpack(hash) => "listpack",
        ValueRef::Hash(_) => "hashtable",
    }
}

/// Whether Redis would store the hash as a listpack. Reads at most [`LISTPACK_FIELDS_MAX`] fields.
pub(super) fn is_listpack(hash: &HashValue) -> bool {
    hash.len() <= LISTPACK_FIELDS_MAX
        && hash
            .iter()
            .all(|(field, value)| field.len().max(value.len()) <= LISTPACK_BYTES_MAX)
}
