//! `IDEMMERGE key deadline_ms record [SUPERSEDE owner]`. [`merge`] has the rules.
//!
//! The record is packed as the key's value would be. Its times are absolute, so a repeated command offers the same record.

use idem_protocol::Deadline;
use idem_protocol::command::errors::Text;
use idem_protocol::idem::IdemRecord;
use idem_protocol::idem::merge::{self, Existing, Merge, Timed};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;

use super::call::{Call, Decided};
use super::expire::with_deadline;
use crate::decision::Decision;
use crate::view::{Content, View};

/// PEXPIREAT accepts deadlines up to this bound, so a copy can have them.
const DEADLINE_MS_MAX: u64 = i64::MAX.unsigned_abs();

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let key = call.arg(1);
    let offer = parse_offer(call)?;
    let superseded_owner = parse_superseded_owner(call)?;
    if view.is_expired(offer.deadline) {
        return Ok(Decision::reply(Reply::bulks(&[b"expired"])));
    }
    let existing = look_up(view, call.db, key)?;
    let is_named =
        matches!(existing, Existing::Record(found) if superseded_owner == Some(found.record.owner));
    let outcome = merge::decide(existing, offer.record);
    let mut decision = match outcome {
        // The log gets what PEXPIREAT would write. A merged record thus never replaces a result, and `walctl verify` checks that.
        Merge::Unchanged if is_named && merge::prolongs(existing, offer) => {
            let found = view.peek(call.db, key).expect("the key was just found");
            let record = with_deadline(call, found, offer.deadline)?;
            Decision::record(call.db, record, Reply::bulks(&[b"stored"]))
        }
        Merge::Unchanged => Decision::reply(Reply::bulks(&[b"unchanged"])),
        Merge::Differs => Decision::reply(attempt(b"differs", existing)),
        Merge::Supersede if !is_named => Decision::reply(attempt(b"contested", existing)),
        Merge::Store | Merge::Supersede => {
            let Timed { record, deadline } = merge::stored(existing, offer, view.now());
            let record = Record::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged: true,
            };
            Decision::record(call.db, record, Reply::bulks(&[b"stored"]))
        }
    };
    // An unchanged record may still have the life that a command has shortened.
    decision.effects.is_key_back =
        decision.effects.record.is_some() || (outcome == Merge::Differs && existing != Existing::Other);
    Ok(decision)
}

fn parse_offer(call: Call<'_>) -> Result<Timed<'_>, Text> {
    let deadline = Deadline::at(call.positive(2, "deadline_ms", DEADLINE_MS_MAX)?);
    let record = IdemRecord::decode(call.arg(3)).map_err(|error| format!("ERR record: {error}"))?;
    if !merge::is_offered(record.state) {
        return Err("ERR record must be completed or pending, and not forgotten".into());
    }
    Ok(Timed { record, deadline })
}

fn parse_superseded_owner(call: Call<'_>) -> Result<Option<&[u8]>, Text> {
    match call.args.len() {
        4 => Ok(None),
        6 if call.arg(4).eq_ignore_ascii_case(b"supersede") => Ok(Some(call.arg(5))),
        _ => Err("ERR syntax error: only SUPERSEDE owner may follow the record".into()),
    }
}

/// Other commands fail on an unreadable key. A merge must continue, and report that key like any other that it cannot decide.
fn look_up<'k>(view: &mut View<'k>, db: u8, key: &[u8]) -> Result<Existing<'k>, Text> {
    let found = view.live(db, key);
    if view.failure.take().is_some() {
        return Ok(Existing::Other);
    }
    let Some(found) = found else {
        return Ok(Existing::Nothing);
    };
    if matches!(found.value, Content::Hash(_) | Content::Lost) {
        return Ok(Existing::Other);
    }
    Ok(match IdemRecord::decode_stored(found.value.string()?) {
        Ok(record) => Existing::Record(Timed {
            record,
            deadline: found.deadline,
        }),
        Err(_) => Existing::Other,
    })
}

/// The reply `outcome`, followed by the server's attempt if the key has one.
fn attempt<'k>(outcome: &'static [u8], existing: Existing<'k>) -> Reply<'k> {
    match existing {
        Existing::Record(Timed { record, .. }) => {
            let state = record.state.word().as_bytes();
            Reply::Array(
                [outcome, state, record.fingerprint, record.owner]
                    .map(Reply::Bulk)
                    .into(),
            )
        }
        Existing::Nothing | Existing::Other => Reply::bulks(&[outcome]),
    }
}
