//! One node, its log, its clock and one connection.

use idem_engine::{Log, NoHost, Node, NodeConfig, Request, Retry, Session};
use idem_protocol::resp::decode::{DecodeStep, Decoder, Limits};
use idem_protocol::resp::value::{ReplyDecoder, Value};
use idem_protocol::resp::{Args, Protocol};
use idem_protocol::wal::{EpochReason, Record};
use idem_protocol::{Epoch, Lsn, NodeId, UnixMs};

use super::log::MemoryLog;
use super::results::ResultFiles;

/// The result of one command.
#[derive(Debug)]
pub(crate) struct Executed {
    pub(crate) outcome: Result<Lsn, Retry>,
    pub(crate) depends_on: Lsn,
    /// None when nothing was written to the output.
    pub(crate) reply: Option<Value>,
    /// The appended records, as text.
    pub(crate) written: Vec<String>,
}

impl Executed {
    /// The reply as [`text`] shows it.
    pub(crate) fn text(&self) -> String {
        self.reply.as_ref().map_or_else(|| "(none)".to_owned(), text)
    }
}

pub(crate) struct World {
    pub(crate) node: Node,
    pub(crate) log: MemoryLog,
    pub(crate) results: ResultFiles,
    pub(crate) session: Session,
    pub(crate) now: u64,
}

const EPOCH: Epoch = Epoch { number: 1, nonce: 7 };

impl World {
    /// A node with an empty log at time 0. Records become durable only through [`World::sync`].
    pub(crate) fn new() -> Self {
        Self::open(MemoryLog::new(), 0)
    }

    /// Recovers a node from `log` like a server that starts at the wall clock time `wall`.
    pub(crate) fn open(mut log: MemoryLog, wall: u64) -> Self {
        let config = NodeConfig {
            databases: 16,
            hash_seed: [1, 2, 3, 4],
            bulk_bytes_max: 16 << 20,
            is_shard: false,
        };
        let mut node = Node::new(config);
        for raw in log.records(0) {
            let record = raw.decode().expect("the log holds what was encoded");
            node.recover(raw.end(), raw.time, raw.db, &record);
        }
        let now = wall.max(node.log_time().get());
        let record = Record::EpochStart {
            epoch: EPOCH,
            node: NodeId::default(),
            previous: Epoch::default(),
            reason: EpochReason::Start,
            horizon: None,
        };
        let end = log.append_unreserved(UnixMs::new(now), &record);
        node.open(end, UnixMs::new(now), EPOCH);
        World {
            node,
            log,
            results: ResultFiles::new(64),
            session: Session::default(),
            now,
        }
    }

    /// Replays the log up to `end`, without a new EpochStart and with the earliest possible clock.
    pub(crate) fn state_at(&self, end: Lsn) -> World {
        let log = self.log.prefix(end);
        let mut world = World::new();
        world.node.reset();
        for raw in log.records(0) {
            world.node.recover(
                raw.end(),
                raw.time,
                raw.db,
                &raw.decode().expect("the log holds what was encoded"),
            );
        }
        world.now = world.node.log_time().get();
        world.node.open(end, UnixMs::new(world.now), EPOCH);
        world.log = log;
        world
    }

    pub(crate) fn now(&self) -> UnixMs {
        UnixMs::new(self.now)
    }

    /// Runs one command on the world's connection.
    pub(crate) fn run(&mut self, arguments: &[&[u8]]) -> Executed {
        let before = self.log.len();
        let mut out = Vec::new();
        let args = Args::from(arguments);
        let outcome = match Request::resolve(args, self.now()) {
            Ok(request) => {
                self.node
                    .execute(&mut self.session, request, &mut self.log, &mut NoHost, &mut out)
            }
            Err(error) => {
                self.node.reject(&mut self.session, args, error, &mut out);
                Ok(Lsn::ZERO)
            }
        };
        let mut decoder = ReplyDecoder::new();
        decoder.push(&out);
        let reply = decoder.next().expect("replies are well-formed");
        assert_eq!(
            decoder.next().expect("replies are well-formed"),
            None,
            "one reply for a command"
        );
        assert!(!decoder.in_reply(), "a whole reply");
        let depends_on = outcome.unwrap_or(Lsn::ZERO);
        assert!(
            depends_on <= self.log.appended(),
            "a reply depends only on appended records"
        );
        assert_eq!(self.log.appended(), self.node.appended());
        Executed {
            outcome,
            depends_on,
            reply,
            written: self.written(before),
        }
    }

    /// Runs an inline command.
    pub(crate) fn line(&mut self, line: &str) -> Executed {
        let arguments = parse(line);
        self.run(&args(&arguments))
    }

    pub(crate) fn tick(&mut self) -> (usize, Vec<String>) {
        let before = self.log.len();
        let now = self.now();
        let expired = self.node.counters().expired_keys;
        self.node.tick(now, &mut self.log);
        let removed = self.node.counters().expired_keys - expired;
        (
            usize::try_from(removed).expect("a tick is small"),
            self.written(before),
        )
    }

    /// Makes all appended records durable.
    pub(crate) fn sync(&mut self) {
        let end = self.log.appended();
        self.node.progress(end, end);
    }

    fn written(&self, first: usize) -> Vec<String> {
        self.log
            .records(first)
            .map(|raw| show(&raw.decode().expect("the log holds what was encoded")))
            .collect()
    }
}

/// The words of a line, with Redis's quoting.
pub(crate) fn parse(line: &str) -> Vec<Vec<u8>> {
    let mut decoder = Decoder::default();
    let input = format!("{line}\r\n").into_bytes();
    let limits = Limits::with_bulk_bytes(16 << 20);
    assert_eq!(
        decoder.step(&input, &limits),
        DecodeStep::Command {
            consumed: input.len()
        },
        "{line}"
    );
    decoder.args(&input).iter().map(<[u8]>::to_vec).collect()
}

pub(crate) fn args(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

fn ascii(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// Formats a record for scripts.
fn show(record: &Record<'_>) -> String {
    match record {
        Record::StringPut { key, deadline, value } => {
            format!("put {} {deadline} {}", ascii(key), ascii(value))
        }
        Record::Delete { key, .. } => format!("delete {}", ascii(key)),
        Record::DeadlinePut { key, deadline } => format!("deadline {} {deadline}", ascii(key)),
        Record::HashPut {
            key,
            deadline,
            fields,
        } => {
            let fields: Vec<String> = fields
                .iter()
                .map(|(f, v)| format!("{}={}", ascii(f), ascii(v)))
                .collect();
            format!("hash {} {deadline} {}", ascii(key), fields.join(","))
        }
        Record::IdempotencyPut {
            key,
            deadline,
            record,
            ..
        } => {
            format!("idem {} {deadline} {}", ascii(key), record.state.word())
        }
        Record::FlushDb => "flushdb".to_owned(),
        Record::FlushAll => "flushall".to_owned(),
        Record::Clock => "clock".to_owned(),
        Record::Transaction { records } => {
            let parts: Vec<String> = records.iter().map(|(_, part)| show(&part)).collect();
            format!("all of ({})", parts.join(", "))
        }
        other => format!("{:?}", other.opcode()),
    }
}

/// A reply in one line: `OK`, `5`, `"text"`, `nil`, `[…]`, `{…}`, `-ERR …`, `=txt …`.
fn text(value: &Value) -> String {
    let all = |items: &[Value]| items.iter().map(text).collect::<Vec<_>>().join(" ");
    match value {
        Value::Simple(text) => String::from_utf8_lossy(text.as_ref()).into_owned(),
        Value::Error(text) => format!("-{text}"),
        Value::Int(value) => value.to_string(),
        Value::Bulk(bytes) => format!("\"{}\"", ascii(bytes)),
        Value::Null => "nil".to_owned(),
        Value::Array(items) | Value::Set(items) | Value::Push(items) => format!("[{}]", all(items)),
        Value::Map(pairs) => {
            let pairs: Vec<String> = pairs
                .iter()
                .map(|(key, value)| format!("{} {}", text(key), text(value)))
                .collect();
            format!("{{{}}}", pairs.join(" "))
        }
        other => format!("{other:?}"),
    }
}

impl World {
    /// Switches the session to RESP3.
    pub(crate) fn resp3(mut self) -> Self {
        self.session.protocol = Protocol::Resp3;
        self
    }
}
