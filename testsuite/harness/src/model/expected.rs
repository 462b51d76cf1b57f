//! Compares a reply with the model's, and notes the times and tokens that it reveals.

use idem_protocol::resp::value::Value;

use super::command::{Begin, ETERNAL_MS, PackedState, Payload, packed_head};
use super::record::{Key, Pending, Phase, Record, Stored};
use super::time::{Moment, Now};

/// The model's reply. Where it has no contents, they follow from the key's state after the command.
#[derive(Clone, Debug)]
pub(super) enum Expected {
    Ok,
    Int(i64),
    /// An error that begins with this text.
    Error(&'static str),
    Words(Vec<String>),
    /// `acquired`, to a BEGIN with these options.
    Acquired(Begin),
    Abandoned,
    Completed(Payload),
    /// The reply to INSPECT.
    Inspection,
    /// The reply to GET.
    Value,
    /// The reply to PEXPIRETIME.
    Deadline,
}

impl Expected {
    pub(super) fn words(words: &[&str]) -> Expected {
        Expected::Words(words.iter().map(|word| (*word).to_owned()).collect())
    }

    pub(super) fn flag(is_set: bool) -> Expected {
        Expected::Int(is_set.into())
    }

    /// Whether `reply` is right. If not, `key` is no longer meaningful.
    pub(super) fn accept(&self, reply: &Value, key: &mut Key, now: &mut Now<'_>) -> bool {
        let words = Vec::from_iter(reply.as_items().into_iter().flatten().map(Value::as_bytes));
        let words: Vec<&[u8]> = words.into_iter().collect::<Option<_>>().unwrap_or_default();
        match (self, &mut key.stored) {
            (Expected::Ok, _) => matches!(reply, Value::Simple(text) if text == "OK"),
            (Expected::Int(number), _) => *reply == Value::Int(*number),
            (Expected::Error(code), _) => reply.as_error().is_some_and(|error| error.starts_with(code)),
            (Expected::Words(expected), _) => words.iter().copied().eq(expected.iter().map(String::as_bytes)),
            (Expected::Completed(result), _) => words == [b"completed", &result.to_bytes()[..]],
            (Expected::Acquired(args), _) => accept_grant(*args, &words, key),
            (Expected::Abandoned, Stored::Record(record)) => accept_abandoned(record, &words, now),
            (Expected::Abandoned, _) => unreachable!("only a record is abandoned"),
            (Expected::Inspection, Stored::Record(record)) if !record.is_released() => {
                accept_inspection(record, reply, now)
            }
            (Expected::Inspection, _) | (Expected::Value, Stored::Nothing) => *reply == Value::Null,
            (Expected::Value, Stored::Text(value, _)) => reply.as_bytes() == Some(&value.to_bytes()),
            (Expected::Value, Stored::Record(record)) => {
                reply.as_bytes().is_some_and(|bytes| is_packed(record, bytes))
            }
            (Expected::Deadline, Stored::Nothing) => *reply == Value::Int(-2),
            (Expected::Deadline, Stored::Text(_, deadline_ms)) => {
                *reply == Value::Int(deadline_ms.map_or(-1, u64::cast_signed))
            }
            (Expected::Deadline, Stored::Record(record)) => reply
                .as_int()
                .is_some_and(|unix_ms| accept_deadline(record, unix_ms, now)),
        }
    }
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// The fencing token of a grant. Without shards, it is a time that the server has reached.
pub(super) fn fencing_token(reply: &Value) -> Option<i64> {
    match reply.as_items()? {
        [word, token] if word.as_bytes()? == b"acquired" => number(token.as_bytes()?),
        _ => None,
    }
}

fn accept_grant(args: Begin, words: &[&[u8]], key: &mut Key) -> bool {
    let token = match words {
        [b"acquired"] => return !args.has_fence,
        [b"acquired", token] => token,
        _ => return false,
    };
    let token_min = key.token + u64::from(key.has_grant_ended);
    key.token = number(token).unwrap_or(0);
    key.has_grant_ended = false;
    args.has_fence && key.token >= token_min.max(1)
}

fn accept_abandoned(record: &mut Record, words: &[&[u8]], now: &Now<'_>) -> bool {
    let ([b"abandoned", owner, since], Phase::Pending(Pending { hold: Some(hold), .. })) =
        (words, &mut record.phase)
    else {
        return false;
    };
    *owner == record.attempt.owner.as_bytes()
        && number(since).is_some_and(|unix_ms| now.reveal(hold, unix_ms))
}

fn accept_deadline(record: &mut Record, unix_ms: i64, now: &Now<'_>) -> bool {
    let is_eternal = unix_ms == ETERNAL_MS.cast_signed();
    match &mut record.deadline {
        None => is_eternal,
        Some(deadline) => !is_eternal && now.reveal(deadline, unix_ms),
    }
}

fn accept_inspection(record: &mut Record, reply: &Value, now: &mut Now<'_>) -> bool {
    let text = |name: &str| reply.entry(name.as_bytes()).and_then(Value::as_bytes);
    let int = |name: &str| reply.entry(name.as_bytes()).and_then(Value::as_int);
    let (Some(deadline_ms), Some(ttl_ms)) = (int("deadline_ms"), int("ttl_ms")) else {
        return false;
    };
    let server_ms = deadline_ms - ttl_ms;
    let has_identity = text("state") == Some(record.state().as_bytes())
        && text("fingerprint") == Some(record.attempt.fingerprint.as_bytes())
        && text("owner") == Some(record.attempt.owner.as_bytes());
    let label = record.label();
    let has_label = [("name", label.name), ("note", label.note)]
        .into_iter()
        .all(|(field, own)| text(field).unwrap_or_default() == own.as_bytes());
    let has_deadline = ttl_ms > 0
        && accept_deadline(record, deadline_ms, now)
        && record
            .deadline
            .is_none_or(|deadline| now.is_ahead_by(deadline, ttl_ms));
    let (result_bytes, hold, created) = match &mut record.phase {
        Phase::Pending(Pending { hold, kept, .. }) => (
            0,
            hold.as_mut(),
            kept.as_mut().map(|kept| &mut kept.origin.created),
        ),
        Phase::Completed(result) => (result.len(), None, None),
        Phase::Released(_) => unreachable!("INSPECT shows no released record"),
    };
    let accept_time = |moment: Option<&mut Moment>, name| match (moment, int(name)) {
        (Some(moment), Some(unix_ms)) => {
            now.reveal(moment, unix_ms) && now.is_ahead_by(*moment, unix_ms - server_ms)
        }
        (moment, shown) => moment.is_none() && shown.is_none(),
    };
    has_identity
        && has_label
        && has_deadline
        && int("result_bytes") == i64::try_from(result_bytes).ok()
        && accept_time(hold, "hold_until_ms")
        && accept_time(created, "created_ms")
        && now.note_server_time(server_ms)
}

/// Whether GET may return `bytes` for `record`. The times of a pending record are left to INSPECT.
fn is_packed(record: &Record, bytes: &[u8]) -> bool {
    let (state, tail_bytes) = match &record.phase {
        Phase::Completed(result) => {
            let head = packed_head(PackedState::Completed, &record.attempt, result.len());
            return bytes == [head, result.to_bytes()].concat();
        }
        Phase::Pending(Pending { kept: Some(_), .. }) => (PackedState::Kept, 33),
        Phase::Pending(Pending { hold: Some(_), .. }) => (PackedState::Held, 8),
        Phase::Pending(_) => (PackedState::Pending, 0),
        Phase::Released(_) => (PackedState::Released, 16),
    };
    let label = record.label().packed();
    let head = packed_head(state, &record.attempt, tail_bytes + label.len());
    bytes.starts_with(&head) && bytes.get(head.len() + tail_bytes..) == Some(&label)
}
