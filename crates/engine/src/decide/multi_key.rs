//! Multi-key commands: `MGET`, `DEL` and `UNLINK`.
//!
//! A deletion logs one record: a plain record for one key, a Transaction for several. No log position lies inside a command.

use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::{DeleteReason, Record};

use super::call::{Call, Decided, distinct};
use super::limits::ReplyBytes;
use crate::decision::Decision;
use crate::request::count;
use crate::view::{Content, View};

/// Replies null for missing keys and for other types.
pub(super) fn mget<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let mut bytes = ReplyBytes::new(view);
    let mut values = Vec::with_capacity(call.args.len().saturating_sub(1));
    // The error for a reply that is too large comes first, because the values beyond that limit are not read.
    let mut failure = None;
    for key in call.args.tail(1).iter() {
        values.push(match view.live(call.db, key).map(|entry| entry.value) {
            Some(Content::Hash(_)) | None => Reply::Null,
            Some(value) => {
                bytes.count(value.string_len().unwrap_or(0))?;
                match value.string() {
                    Ok(string) => Reply::Bulk(string),
                    Err(error) => {
                        failure = Some(error);
                        Reply::Null
                    }
                }
            }
        });
    }
    failure.map_or(Ok(Decision::reply(Reply::Array(values))), Err)
}

/// Replies with the number of deleted keys. DEL and UNLINK both free large values incrementally.
pub(super) fn del<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let delete = |key| Record::Delete {
        reason: DeleteReason::Command,
        key,
    };
    let keys = call.args.tail(1);
    if keys.len() == 1 {
        let key = call.arg(1);
        return Ok(match view.live(call.db, key) {
            Some(_) => Decision::record(call.db, delete(key), Reply::Int(1)),
            None => Decision::reply(Reply::Int(0)),
        });
    }
    let mut found = Vec::new();
    let mut hashes = Vec::new();
    for key in keys.iter() {
        if let (Some(_), hash) = view.live_hashed(call.db, key) {
            found.push((call.db, delete(key)));
            hashes.push(hash);
        }
    }
    // A repeated key counts once. Distinct hashes prove that no key repeats. Sorting them is ten times faster than
    // building a set of keys, which matters for half a million keys.
    hashes.sort_unstable();
    if !hashes.is_sorted_by(|one, next| one < next) {
        let names = found.iter().filter_map(|(_, record)| record.key());
        found = distinct(names).map(|key| (call.db, delete(key))).collect();
    }
    let deleted = count(found.len());
    Ok(Decision::records(
        call.db,
        found,
        call.scratch,
        Reply::Int(deleted),
    ))
}
