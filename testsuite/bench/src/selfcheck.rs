//! Checks before measuring that idemd and the Redis scripts behave identically.

use idem_protocol::resp::value::Value;

use super::failure::Failure;
use super::server::Server;
use super::wire::{Arguments, Phase};

/// Phase, key, fingerprint, owner, result, and the expected reply.
type CheckedCall = (
    Phase,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    Expected,
);

#[derive(Clone, Copy, Debug)]
enum Expected {
    Words(&'static [&'static str]),
    Number(i64),
    Error(&'static str),
}

/// The rows of the IDEM contract that the measured phases depend on.
const STEPS: &[CheckedCall] = &[
    (Phase::Complete, "k", "f", "o", "r", Expected::Number(0)),
    (Phase::Begin, "k", "f", "o", "", Expected::Words(&["acquired"])),
    (Phase::Begin, "k", "f", "o", "", Expected::Words(&["pending"])),
    (Phase::Begin, "k", "f", "other", "", Expected::Words(&["pending"])),
    (
        Phase::Begin,
        "k",
        "other",
        "o",
        "",
        Expected::Words(&["conflict"]),
    ),
    (Phase::Complete, "k", "other", "o", "r", Expected::Number(0)),
    (Phase::Complete, "k", "f", "other", "r", Expected::Number(0)),
    (Phase::Complete, "k", "f", "o", "r", Expected::Number(1)),
    (Phase::Complete, "k", "f", "o", "r", Expected::Number(1)),
    (Phase::Complete, "k", "f", "o", "another", Expected::Number(0)),
    (Phase::Complete, "k", "f", "other", "r", Expected::Number(0)),
    (
        Phase::Begin,
        "k",
        "f",
        "other",
        "",
        Expected::Words(&["completed", "r"]),
    ),
    (
        Phase::Begin,
        "k",
        "other",
        "o",
        "",
        Expected::Words(&["conflict"]),
    ),
    (
        Phase::Begin,
        "empty",
        "f",
        "o",
        "",
        Expected::Words(&["acquired"]),
    ),
    (Phase::Complete, "empty", "f", "o", "", Expected::Number(1)),
    (
        Phase::Begin,
        "empty",
        "f",
        "o",
        "",
        Expected::Words(&["completed", ""]),
    ),
    (Phase::Begin, "plain", "f", "o", "", Expected::Error("WRONGTYPE")),
    (
        Phase::Complete,
        "plain",
        "f",
        "o",
        "r",
        Expected::Error("WRONGTYPE"),
    ),
];

/// The value of `k` after all steps.
const RECORD: &[u8] = b"IDM\x01\x01\x01\x01\x01\0\0\0for";

/// Runs all steps on an empty server, and empties it again.
pub(crate) fn check(server: &Server) -> Result<(), Failure> {
    let mut client = server.client()?;
    let name = server.system().word();
    let mut call = |words: &[&[u8]]| {
        client
            .call(words)
            .map_err(|error| Failure::new(format!("self-check of {name}: {error}")))
    };
    call(&[b"SET", b"plain", b"no record"])?;
    for step in STEPS {
        let (phase, key, fingerprint, owner, result, expected) = *step;
        let args = Arguments {
            key: key.as_bytes(),
            fingerprint: fingerprint.as_bytes(),
            owner: owner.as_bytes(),
            result: result.as_bytes(),
        };
        let reply = call(&server.dialect().command(phase, &args))?;
        if !is_expected(&reply, expected) {
            return Err(Failure::new(format!(
                "self-check: {name} answers {step:?} with {reply:?}"
            )));
        }
    }
    let stored = call(&[b"GET", b"k"])?;
    if stored != Value::Bulk(RECORD.to_vec()) {
        return Err(Failure::new(format!("self-check: {name} stores {stored:?}")));
    }
    // COMPLETE must keep the deadline of BEGIN.
    match call(&[b"PTTL", b"k"])? {
        Value::Int(1..=86_400_000) => {}
        other => {
            return Err(Failure::new(format!(
                "self-check: {name} keeps a TTL of {other:?}"
            )));
        }
    }
    call(&[b"FLUSHALL"])?;
    Ok(())
}

fn is_expected(reply: &Value, expected: Expected) -> bool {
    match (reply, expected) {
        (Value::Array(items), Expected::Words(words)) => {
            items.len() == words.len()
                && items
                    .iter()
                    .zip(words)
                    .all(|(item, word)| matches!(item, Value::Bulk(bytes) if bytes == word.as_bytes()))
        }
        (Value::Int(found), Expected::Number(number)) => *found == number,
        (Value::Error(text), Expected::Error(code)) => text.starts_with(code),
        _ => false,
    }
}
