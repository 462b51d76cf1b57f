//! A node with the server's command state, a manual clock and a log that only counts.

use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_engine::{Log, Node, NodeConfig, Reservation, Write};
use idem_protocol::resp::decode::{Decoder, Limits};
use idem_protocol::resp::value::{ReplyDecoder, Value};
use idem_protocol::resp::{Args, Protocol};
use idem_protocol::wal::Record;
use idem_protocol::{Epoch, Lsn, UnixMs, command};
use idem_server::acl::Acl;
use idem_server::clients::{Client, Endpoint, Wait};
use idem_server::commands::{self, Context};
use idem_server::config::{Configuration, Options};
use idem_server::core::{Phase, ServerAction, State};
use idem_server::os::clock::{Clock, boot_time};
use idem_server::stats::Identity;

#[derive(Default)]
pub(crate) struct CountingLog {
    pub(crate) records: usize,
    /// The number of commit groups closed.
    pub(crate) closed: usize,
    pub(crate) is_full: bool,
    bytes: u64,
}

impl Log for CountingLog {
    fn reserve(&mut self, _: Write, _: u64) -> Reservation {
        assert!(!self.is_full, "the node reserves nothing in a stalled log");
        Reservation::Granted
    }

    fn close_group(&mut self) -> bool {
        self.closed += 1;
        true
    }

    fn append(&mut self, _: UnixMs, _: u8, record: &Record<'_>) -> Lsn {
        self.records += 1;
        self.bytes += record.encoded_len();
        self.appended()
    }

    fn appended(&self) -> Lsn {
        Lsn::new(self.bytes)
    }

    fn can_write(&self) -> bool {
        !self.is_full
    }
}

/// The result of one command. Its actions are not performed.
#[derive(Debug)]
pub(crate) struct Executed {
    pub(crate) blocked: Option<Wait>,
    pub(crate) depends_on: Lsn,
    /// The first value of the output.
    pub(crate) reply: Option<Value>,
    pub(crate) actions: Vec<ServerAction>,
}

impl Executed {
    pub(crate) fn text(&self) -> String {
        match &self.reply {
            Some(reply) => text(reply),
            None if self.blocked == Some(Wait::Pause) => "(paused)".to_owned(),
            None => "(none)".to_owned(),
        }
    }
}

pub(crate) struct World {
    pub(crate) node: Node,
    pub(crate) log: CountingLog,
    pub(crate) state: State,
    /// The client that sends the commands.
    pub(crate) client: Rc<Client>,
    pub(crate) now: u64,
}

impl World {
    pub(crate) fn new() -> World {
        let mut node = Node::new(NodeConfig {
            databases: 16,
            hash_seed: [1, 2, 3, 4],
            bulk_bytes_max: 16 << 20,
            is_shard: false,
        });
        node.open(Lsn::ZERO, UnixMs::ZERO, Epoch { number: 1, nonce: 7 });
        let identity = Identity {
            tcp_port: 6379,
            ..Identity::default()
        };
        let mut state = State::new(
            Phase::Serving,
            Configuration::new(Options::default(), None),
            Acl::default(),
            identity,
        );
        World {
            node,
            log: CountingLog::default(),
            client: connect(&mut state),
            state,
            now: 0,
        }
    }

    pub(crate) fn resp3(self) -> World {
        self.client.session.borrow_mut().protocol = Protocol::Resp3;
        self
    }

    pub(crate) fn connect(&mut self) -> Rc<Client> {
        connect(&mut self.state)
    }

    /// Sends later commands from a new client. Returns the previous client, which stays connected.
    pub(crate) fn switch_client(&mut self) -> Rc<Client> {
        std::mem::replace(&mut self.client, connect(&mut self.state))
    }

    pub(crate) fn tick(&mut self) {
        self.node.tick(UnixMs::new(self.now), &mut self.log);
    }

    pub(crate) fn run(&mut self, words: &[&[u8]]) -> Executed {
        let args = Args::from(words);
        let now = UnixMs::new(self.now);
        let mut bytes = Vec::new();
        self.state.clock = Clock::start(now, now, boot_time());
        let mut context = Context {
            client: &self.client,
            state: &mut self.state,
        };
        let result = commands::execute(&mut context, &mut self.node, &mut self.log, args, now, &mut bytes);
        let mut decoder = ReplyDecoder::new();
        decoder.push(&bytes);
        let reply = decoder.next().unwrap();
        if !command::lookup(args.name()).is_some_and(|spec| spec.has_many_replies()) {
            assert!(
                decoder.next().unwrap().is_none() && !decoder.in_reply(),
                "one reply per command"
            );
        }
        Executed {
            blocked: result.err(),
            depends_on: result.unwrap_or(Lsn::ZERO),
            reply,
            actions: std::mem::take(&mut self.state.actions),
        }
    }

    /// Runs an inline command.
    pub(crate) fn line(&mut self, line: &str) -> Executed {
        let mut decoder = Decoder::default();
        let input = format!("{line}\r\n").into_bytes();
        decoder.step(&input, &Limits::with_bulk_bytes(16 << 20));
        self.run(&decoder.args(&input).iter().collect::<Vec<_>>())
    }
}

/// Adds a client that connected a minute ago.
fn connect(state: &mut State) -> Rc<Client> {
    let endpoint = Endpoint {
        address: ([10, 0, 0, 1], 7).into(),
        local: Some(([10, 0, 0, 2], 6379).into()),
        descriptor: 9,
    };
    let client = state
        .clients
        .add(endpoint, Instant::now() - Duration::from_secs(60));
    state.clients.set_user(&client, state.acl.users.automatic());
    client
}

/// Runs commands and checks their replies. Errors are matched by prefix.
pub(crate) fn check_lines(world: &mut World, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        let actual = world.line(line).text();
        let same = actual == *expected || (expected.starts_with('-') && actual.starts_with(expected));
        assert!(same, "{line}\n  got      {actual}\n  expected {expected}");
    }
}

/// Runs a script of `command => reply` lines. A line `@1000` sets the clock.
pub(crate) fn check_in(world: &mut World, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        match line.strip_prefix('@') {
            Some(time) => world.now = time.parse().unwrap(),
            None => check_lines(world, &[line.split_once(" => ").unwrap()]),
        }
    }
}

pub(crate) fn check(script: &str) {
    check_in(&mut World::new(), script);
}

/// A reply in one line: `OK`, `5`, `"text"`, `nil`, `[…]`, `{…}`, `-ERR …`, `=txt …`.
fn text(value: &Value) -> String {
    let all = |items: &[Value]| items.iter().map(text).collect::<Vec<_>>().join(" ");
    match value {
        Value::Simple(text) => String::from_utf8_lossy(text.as_ref()).into_owned(),
        Value::Error(text) => format!("-{text}"),
        Value::Int(value) => value.to_string(),
        Value::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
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
