//! Concurrent writers, each with one command in flight, and the ledger of their replies.
//!
//! A command without a reply is *unknown*: it may or may not have taken effect.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use idem_protocol::resp::value::Value;

use super::client::{Client, bulks, format_reply};
use super::server::Server;
use crate::failure::Failure;

/// Long enough that no record expires during the demo.
pub(super) const TTL_MS: u64 = 600_000;
/// How many connections write.
pub(super) const WRITERS: usize = 4;
/// The server is killed after this many acknowledged writes.
const KILL_AFTER_WRITES: u64 = 4000;
/// On a slow disk, the server is killed after this time instead.
const KILL_AFTER_TIME: Duration = Duration::from_secs(4);

/// The outcome of one transition, as the client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    NotSent,
    /// The command was sent, but no reply arrived.
    Unknown,
    Acknowledged,
}

/// One operation. Its fingerprint, owner and result are derived from its name.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) name: String,
    pub(super) begin: Outcome,
    pub(super) complete: Outcome,
    /// Unix time before BEGIN was sent, and after the call returned.
    pub(super) begin_window_ms: (u64, u64),
    /// The deadline, when the client asked for it before the kill.
    pub(super) deadline_ms: Option<i64>,
}

impl Operation {
    pub(super) fn fingerprint(&self) -> String {
        format!("request-{}", self.name)
    }

    pub(super) fn owner(&self) -> String {
        format!("attempt-{}", self.name)
    }

    pub(super) fn result(&self) -> String {
        format!("receipt for {}", self.name)
    }
}

/// The operations of all writers.
#[derive(Debug, Default)]
pub(super) struct Ledger(pub(super) Vec<Operation>);

impl Ledger {
    fn count(&self, outcome: Outcome) -> u64 {
        let transitions = self
            .0
            .iter()
            .flat_map(|operation| [operation.begin, operation.complete]);
        transitions.filter(|found| *found == outcome).count() as u64
    }

    /// Transitions whose reply arrived.
    pub(super) fn acknowledged(&self) -> u64 {
        self.count(Outcome::Acknowledged)
    }

    /// Transitions that were in flight at the kill.
    pub(super) fn unknown(&self) -> u64 {
        self.count(Outcome::Unknown)
    }

    /// The key of a completed operation.
    pub(super) fn completed_key(&self) -> Option<&str> {
        let completed = self
            .0
            .iter()
            .rfind(|operation| operation.complete == Outcome::Acknowledged);
        completed.map(|operation| operation.name.as_str())
    }
}

/// Threads that write until their connections break.
pub(super) struct Writers(Vec<JoinHandle<Result<Vec<Operation>, Failure>>>);

impl Writers {
    /// Joins the writers. Call this after the kill.
    pub(super) fn collect(self) -> Result<Ledger, Failure> {
        let mut all = Vec::new();
        for writer in self.0 {
            let known = writer
                .join()
                .map_err(|_| Failure::new("a writer of the demo panicked"))?;
            all.extend(known?);
        }
        Ok(Ledger(all))
    }
}

/// Starts the writers and waits until it is time for the kill. Returns the running writers and the number of
/// acknowledged writes.
pub(super) fn start(server: &Server) -> Result<(Writers, u64), Failure> {
    let (sender, acknowledgements) = channel();
    let mut writers = Vec::new();
    for index in 0..WRITERS {
        let client = server.connect()?;
        let sender = sender.clone();
        writers.push(thread::spawn(move || write(index, client, &sender)));
    }
    drop(sender);
    let writers = Writers(writers);
    let Some(acknowledged) = wait(&acknowledgements) else {
        // All writers have stopped. Report the error of a writer, if there is one.
        writers.collect()?;
        return Err(Failure::new(format!(
            "all writers lost their connections to {} before the kill",
            server.address()
        )));
    };
    if acknowledged == 0 {
        return Err(Failure::new("timed out waiting for the first acknowledged write"));
    }
    Ok((writers, acknowledged))
}

/// Counts acknowledgements until it is time for the kill. `None` when all writers have stopped.
fn wait(acknowledgements: &Receiver<()>) -> Option<u64> {
    let until = Instant::now() + KILL_AFTER_TIME;
    let mut count = 0;
    while count < KILL_AFTER_WRITES {
        match acknowledgements.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(()) => count += 1,
            Err(RecvTimeoutError::Timeout) => break,
            Err(RecvTimeoutError::Disconnected) => return None,
        }
    }
    Some(count)
}

/// Runs operations until the connection breaks. Fails on a wrong reply.
fn write(index: usize, mut client: Client, acknowledged: &Sender<()>) -> Result<Vec<Operation>, Failure> {
    let mut operations = Vec::new();
    for number in 0u64.. {
        let mut operation = Operation {
            name: format!("stream:{index}:{number}"),
            begin: Outcome::Unknown,
            complete: Outcome::NotSent,
            begin_window_ms: (now_ms(), u64::MAX),
            deadline_ms: None,
        };
        let open = step(&mut client, &mut operation, number, acknowledged)?;
        operations.push(operation);
        if !open {
            break;
        }
    }
    Ok(operations)
}

/// Runs the commands of one operation. Returns false when the connection has broken.
fn step(
    client: &mut Client,
    operation: &mut Operation,
    number: u64,
    acknowledged: &Sender<()>,
) -> Result<bool, Failure> {
    let (fingerprint, owner) = (operation.fingerprint(), operation.owner());
    let (name, ttl) = (operation.name.clone(), TTL_MS.to_string());
    let reply = client.call(&["IDEM", &name, "BEGIN", &fingerprint, &owner, &ttl]);
    operation.begin_window_ms.1 = now_ms();
    let Ok(reply) = reply else { return Ok(false) };
    require(&reply, &bulks(&["acquired"]), &name)?;
    operation.begin = Outcome::Acknowledged;
    // The receiver is dropped shortly before the kill.
    let _ = acknowledged.send(());

    // Sample some exact deadlines. The remaining deadlines are checked against the time of the call.
    if number.is_multiple_of(8) {
        let Ok(reply) = client.call(&["IDEM", &name, "INSPECT"]) else {
            return Ok(false);
        };
        operation.deadline_ms = reply.entry(b"deadline_ms").and_then(Value::as_int);
        if operation.deadline_ms.is_none() {
            return Err(Failure::new(format!("INSPECT of {name} has no deadline")));
        }
    }
    // Leave some operations pending, as if their worker had died.
    if number % 5 == 4 {
        return Ok(true);
    }
    operation.complete = Outcome::Unknown;
    let Ok(reply) = client.call(&[
        "IDEM",
        &name,
        "COMPLETE",
        &fingerprint,
        &owner,
        &operation.result(),
    ]) else {
        return Ok(false);
    };
    require(&reply, &Value::Int(1), &name)?;
    operation.complete = Outcome::Acknowledged;
    let _ = acknowledged.send(());
    Ok(true)
}

fn require(reply: &Value, expected: &Value, name: &str) -> Result<(), Failure> {
    if reply == expected {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{name}: the reply is {} instead of {}",
        format_reply(reply),
        format_reply(expected)
    )))
}

/// Unix milliseconds now.
fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
