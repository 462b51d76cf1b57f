//! Transaction workloads, and their checks for atomicity.

use idem_protocol::resp::value::Value;

use super::connection::{Command, Connection, words};
use crate::process::Client;

/// The transactions of one writer, numbered from 1, and the state that each leaves.
pub trait Workload: Sync {
    /// The commands to send before the MULTI of transaction `n`.
    fn setup(&self, writer: usize, n: u64) -> Vec<Command>;
    /// The commands of transaction `n`, each with its expected reply in EXEC.
    fn commands(&self, writer: usize, n: u64) -> Vec<(Command, Value)>;
    /// The number of the last recovered transaction, which should be in `min..=max`. Fails when a transaction is partly
    /// applied.
    fn last_recovered(&self, client: &mut Client, writer: usize, min: u64, max: u64) -> Result<u64, String>;
    /// Reads the writer's keys in one transaction. Returns the number of the observed transaction, 0 for none, or
    /// `None` after a disconnect. `newest` is approximately the last transaction sent.
    fn observe(&self, connection: &mut Connection, writer: usize, newest: u64)
    -> Result<Option<u64>, String>;
}

/// Each transaction updates a string and a hash, creates one of two alternating keys, and deletes the other.
#[derive(Clone, Copy, Debug)]
pub struct ThreeKeys;

impl ThreeKeys {
    fn keys(writer: usize) -> [String; 4] {
        ["string", "hash", "even", "odd"].map(|name| format!("{name}:{writer}"))
    }

    /// Three long values span pages, so that a write can tear inside a transaction. Each value also fits into a hash.
    fn value(n: u64) -> Vec<u8> {
        let padding = usize::try_from(n * 7_919 % 4_000).expect("the number is small");
        let mut value = format!("{n}:").into_bytes();
        value.resize(value.len() + padding, b'x');
        value
    }

    fn number(value: &Value) -> Result<u64, String> {
        let bytes = match value {
            Value::Null => return Ok(0),
            Value::Bulk(bytes) => bytes,
            other => return Err(format!("expected a bulk string, got {other:?}")),
        };
        let digits: String = bytes
            .iter()
            .map_while(|byte| byte.is_ascii_digit().then_some(char::from(*byte)))
            .collect();
        let n = digits
            .parse()
            .map_err(|_| format!("{digits:?} is not a number"))?;
        (*bytes == ThreeKeys::value(n))
            .then_some(n)
            .ok_or(format!("the value of transaction {n} is corrupt"))
    }

    fn queries(writer: usize) -> Vec<Command> {
        let [string, hash, even, odd] = ThreeKeys::keys(writer);
        vec![
            words(&[b"GET", string.as_bytes()]),
            words(&[b"HGET", hash.as_bytes(), b"n"]),
            words(&[b"GET", even.as_bytes()]),
            words(&[b"GET", odd.as_bytes()]),
        ]
    }

    /// The transaction that wrote these values. Fails when they come from different transactions.
    fn common_transaction(replies: &[Value]) -> Result<u64, String> {
        let found: Vec<u64> = replies.iter().map(ThreeKeys::number).collect::<Result<_, _>>()?;
        let n = found[0];
        let expected = if n.is_multiple_of(2) {
            [n, n, n, 0]
        } else {
            [n, n, 0, n]
        };
        if found == expected {
            Ok(n)
        } else {
            Err(format!(
                "the keys string, hash, even and odd come from transactions {found:?}"
            ))
        }
    }
}

impl Workload for ThreeKeys {
    fn setup(&self, _: usize, _: u64) -> Vec<Command> {
        Vec::new()
    }

    fn commands(&self, writer: usize, n: u64) -> Vec<(Command, Value)> {
        let [string, hash, even, odd] = ThreeKeys::keys(writer);
        let (made, deleted) = if n.is_multiple_of(2) {
            (even, odd)
        } else {
            (odd, even)
        };
        let value = ThreeKeys::value(n);
        let is_first = i64::from(n == 1);
        vec![
            (
                words(&[b"SET", string.as_bytes(), &value]),
                Value::Simple("OK".into()),
            ),
            (
                words(&[b"HSET", hash.as_bytes(), b"n", &value]),
                Value::Int(is_first),
            ),
            (
                words(&[b"SET", made.as_bytes(), &value]),
                Value::Simple("OK".into()),
            ),
            (words(&[b"DEL", deleted.as_bytes()]), Value::Int(1 - is_first)),
        ]
    }

    fn last_recovered(&self, client: &mut Client, writer: usize, _: u64, _: u64) -> Result<u64, String> {
        ThreeKeys::common_transaction(&call_all(client, &ThreeKeys::queries(writer))?)
    }

    fn observe(&self, connection: &mut Connection, writer: usize, _: u64) -> Result<Option<u64>, String> {
        match connection.transaction(&ThreeKeys::queries(writer))? {
            Some(replies) => ThreeKeys::common_transaction(&replies).map(Some),
            None => Ok(None),
        }
    }
}

/// Each transaction completes a new IDEM key, and sets a ONCE marker and a string as its side effect.
#[derive(Clone, Copy, Debug)]
pub struct Completion;

impl Completion {
    fn keys(writer: usize, n: u64) -> [String; 3] {
        ["job", "once", "effect"].map(|name| format!("{name}:{writer}:{n}"))
    }

    fn result(n: u64) -> Vec<u8> {
        [b"\xff\r\n".as_slice(), &ThreeKeys::value(n)].concat()
    }

    /// Whether transaction `n` was applied. Fails when it was applied partly.
    fn is_done(replies: &[Value], n: u64) -> Result<bool, String> {
        let state = replies[0].entry(b"state").and_then(Value::as_bytes);
        match (state, &replies[1], &replies[2]) {
            (Some(b"completed"), Value::Int(1), Value::Bulk(effect)) if *effect == Completion::result(n) => {
                Ok(true)
            }
            // BEGIN is outside the transaction, so it may survive alone.
            (Some(b"pending") | None, Value::Int(0), Value::Null) => Ok(false),
            _ => Err(format!("transaction {n} is partly applied: {replies:?}")),
        }
    }

    fn queries(writer: usize, n: u64) -> Vec<Command> {
        let [job, once, effect] = Completion::keys(writer, n);
        vec![
            words(&[b"IDEM", job.as_bytes(), b"INSPECT"]),
            words(&[b"EXISTS", once.as_bytes()]),
            words(&[b"GET", effect.as_bytes()]),
        ]
    }
}

impl Workload for Completion {
    fn setup(&self, writer: usize, n: u64) -> Vec<Command> {
        let [job, ..] = Completion::keys(writer, n);
        vec![words(&[
            b"IDEM",
            job.as_bytes(),
            b"BEGIN",
            b"fingerprint",
            b"owner",
            b"3600000",
        ])]
    }

    fn commands(&self, writer: usize, n: u64) -> Vec<(Command, Value)> {
        let [job, once, effect] = Completion::keys(writer, n);
        let result = Completion::result(n);
        vec![
            (
                words(&[
                    b"IDEM",
                    job.as_bytes(),
                    b"COMPLETE",
                    b"fingerprint",
                    b"owner",
                    &result,
                ]),
                Value::Int(1),
            ),
            (words(&[b"ONCE", once.as_bytes(), b"3600000"]), Value::Int(1)),
            (
                words(&[b"SET", effect.as_bytes(), &result]),
                Value::Simple("OK".into()),
            ),
        ]
    }

    fn last_recovered(&self, client: &mut Client, writer: usize, min: u64, max: u64) -> Result<u64, String> {
        // Check the last 20 transactions that must be present, and all that may be.
        let first = min.saturating_sub(20).max(1);
        let mut last = first - 1;
        for n in first..=max {
            if !Completion::is_done(&call_all(client, &Completion::queries(writer, n))?, n)? {
                continue;
            }
            if last + 1 != n {
                return Err(format!("transaction {n} was recovered, but {} was not", last + 1));
            }
            last = n;
        }
        Ok(last)
    }

    fn observe(
        &self,
        connection: &mut Connection,
        writer: usize,
        newest: u64,
    ) -> Result<Option<u64>, String> {
        match connection.transaction(&Completion::queries(writer, newest))? {
            Some(replies) => Ok(Some(if Completion::is_done(&replies, newest)? {
                newest
            } else {
                0
            })),
            None => Ok(None),
        }
    }
}

/// Runs the commands in turn and returns their replies. Fails on an error reply.
fn call_all(client: &mut Client, commands: &[Command]) -> Result<Vec<Value>, String> {
    let ask = |command: &Command| {
        let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        match client.call(&words) {
            Ok(Value::Error(text)) => Err(text),
            Ok(value) => Ok(value),
            Err(error) => Err(error.to_string()),
        }
    };
    commands.iter().map(ask).collect()
}
