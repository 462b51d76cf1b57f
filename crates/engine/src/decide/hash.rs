//! HSET, HGET and HGETALL. A hash is one small [`PackedHash`], so a write logs all of it, together with the key's deadline.

use idem_protocol::Deadline;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::{HASH_BYTES_MAX, PackedHash, Record};

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::request::count;
use crate::view::View;

/// Replies with the number of new fields.
pub(super) fn hset<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    if !call.args.len().is_multiple_of(2) {
        return Err(errors::wrong_arguments(call.name()));
    }
    let key = call.arg(1);
    let found = view.hash(call.db, key)?;
    let given = || {
        (2..call.args.len())
            .step_by(2)
            .map(|at| (call.arg(at), call.arg(at + 1)))
    };
    // The search below is quadratic, so the arguments alone must fit too, even if they repeat one field.
    PackedHash::pack(given()).ok_or_else(too_large)?;
    let mut pairs = Vec::from_iter(found.into_iter().flat_map(|(hash, _)| hash.iter()));
    let old_count = pairs.len();
    for (field, value) in given() {
        match pairs.iter_mut().find(|(name, _)| *name == field) {
            Some((_, old_value)) => *old_value = value,
            None => pairs.push((field, value)),
        }
    }
    let created = pairs.len() - old_count;
    let packed = PackedHash::pack(pairs).ok_or_else(too_large)?;
    let record = Record::HashPut {
        key,
        deadline: found.map_or(Deadline::NONE, |(_, deadline)| deadline),
        fields: PackedHash::decode(call.scratch.copy(&packed)).expect("HSET has at least one pair"),
    };
    Ok(Decision::record(call.db, record, Reply::Int(count(created))))
}

fn too_large() -> Text {
    format!(
        "ERR a hash has at most {HASH_BYTES_MAX} bytes, including 8 for each field and 4 for the hash; store larger values with SET"
    )
    .into()
}

pub(super) fn hget<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let found = view.hash(call.db, call.arg(1))?;
    let value = found.and_then(|(hash, _)| hash.get(call.arg(2)));
    Ok(Decision::reply(value.map_or(Reply::Null, Reply::Bulk)))
}

pub(super) fn hgetall<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let found = view.hash(call.db, call.arg(1))?;
    let pairs = found.into_iter().flat_map(|(hash, _)| hash.iter());
    let pairs = pairs.map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value)));
    Ok(Decision::reply(Reply::Map(pairs.collect())))
}
