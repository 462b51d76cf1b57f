//! An in-process target: the engine and the server's commands, without sockets, files or threads.
//!
//! The log is a byte vector that counts as synced immediately. The clock advances only when a case waits. A restart
//! recovers a new node from the bytes and checks that its state is unchanged.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_engine::digest::digest;
use idem_engine::snapshot::SnapshotCursor;
use idem_engine::{Log, Node, NodeConfig};
use idem_harness::contract::{Connection, Target};
use idem_protocol::command::{self, CommandSpec};
use idem_protocol::resp::Args;
use idem_protocol::resp::value::{ReplyDecoder, Value};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{EpochReason, RawRecord, Record};
use idem_protocol::{Epoch, Lsn, NodeId, UnixMs};
use idem_server::acl::Acl;
use idem_server::clients::{Client, Wait};
use idem_server::commands::{self, Context};
use idem_server::config::{Configuration, Options};
use idem_server::core::{Phase, ServerAction, State};
use idem_server::os::clock::{Clock, boot_time};
use idem_server::stats::Identity;

use crate::stream::Stream;

/// The initial clock value.
const START_MS: u64 = 1_750_000_000_000;
/// Small, so that a snapshot takes several steps.
const SNAPSHOT_STEP_BYTES: usize = 256;

/// A node and its log. Clones share them.
#[derive(Clone)]
pub struct NodeTarget(Rc<RefCell<Server>>);

struct Server {
    node: Node,
    log: Stream,
    state: State,
    snapshot: Option<Snapshot>,
    now: UnixMs,
    epoch: Epoch,
}

#[derive(Debug)]
struct Snapshot {
    start: Lsn,
    items: Vec<u8>,
}

impl NodeTarget {
    /// An empty node.
    pub fn new() -> NodeTarget {
        let mut server = Server {
            node: new_node(0),
            log: Stream::default(),
            state: State::new(
                Phase::Serving,
                Configuration::new(Options::default(), None),
                Acl::default(),
                Identity::default(),
            ),
            snapshot: None,
            now: UnixMs::new(START_MS),
            epoch: Epoch::default(),
        };
        server.open();
        NodeTarget(Rc::new(RefCell::new(server)))
    }
}

impl Default for NodeTarget {
    fn default() -> Self {
        NodeTarget::new()
    }
}

fn new_node(start: u64) -> Node {
    Node::new(NodeConfig {
        databases: 16,
        // Each restart uses a new seed, because no reply may depend on it.
        hash_seed: [start, 1, 2, 3],
        bulk_bytes_max: 16 << 20,
        is_shard: false,
    })
}

impl Server {
    fn open(&mut self) {
        let previous = self.epoch;
        self.epoch = Epoch {
            number: previous.number + 1,
            nonce: previous.number + 1,
        };
        self.now = self.now.max(self.node.log_time());
        let start = Record::EpochStart {
            epoch: self.epoch,
            node: NodeId([1; 16]),
            previous,
            reason: EpochReason::Start,
            horizon: None,
        };
        let end = self.log.append(self.now, 0, &start);
        self.node.open(end, self.now, self.epoch);
    }

    fn restart(&mut self) {
        let before = digest(self.node.keyspace(), self.node.log_time());
        self.node = new_node(self.epoch.number);
        self.node.reset();
        let mut from = 0;
        if let Some(snapshot) = &self.snapshot {
            // A snapshot item carries the lsn at which it was captured. It occupies no log bytes.
            for raw in records(&snapshot.items) {
                let item = SnapshotItem::decode(&raw).expect("the snapshot holds what was encoded");
                self.node.recover_item(raw.lsn, raw.time, raw.db, &item);
            }
            from = usize::try_from(snapshot.start.get()).expect("it is an index into a vector");
        }
        for raw in records(&self.log.0[from..]) {
            let record = raw.decode().expect("the log holds what was encoded");
            self.node.recover(raw.end(), raw.time, raw.db, &record);
        }
        assert_eq!(
            digest(self.node.keyspace(), self.node.log_time()),
            before,
            "state equals replay"
        );
        self.open();
    }

    /// This target has no result files, so a snapshot starts before the first item.
    fn take_snapshot(&mut self) {
        let (end, time) = (self.log.appended(), self.node.log_time());
        let previous = self
            .snapshot
            .as_ref()
            .map_or(Lsn::ZERO, |snapshot| snapshot.start);
        let start = if self.node.catalog().is_empty() {
            end
        } else {
            previous
        };
        let (mut cursor, mut items) = (SnapshotCursor::new(self.node.keyspace(), start), Vec::new());
        while !cursor.step(self.node.keyspace(), end, time, SNAPSHOT_STEP_BYTES, &mut items) {}
        self.snapshot = Some(Snapshot { start, items });
    }

    fn execute(&mut self, client: &Client, args: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        let (node, log, now) = (&mut self.node, &mut self.log, self.now);
        node.tick(now, log);
        self.state.clock = Clock::start(now, now, boot_time());
        let mut context = Context {
            client,
            state: &mut self.state,
        };
        let depends_on = match commands::execute(&mut context, node, log, Args::from(args), now, &mut out) {
            Ok(depends_on) => depends_on,
            // A real client would wait. No other thread can end the pause here.
            Err(Wait::Pause) => {
                self.state.pause.end();
                return self.execute(client, args);
            }
            Err(wait) => panic!("the log is never busy, but the command waits for {wait:?}"),
        };
        node.progress(log.appended(), log.appended());
        assert!(
            depends_on <= node.barrier(),
            "a reply depends only on appended records"
        );
        for action in std::mem::take(&mut self.state.actions) {
            match action {
                ServerAction::Configure(_) => self
                    .node
                    .limit_memory(self.state.config.options().memory_limit(0, 0)),
                ServerAction::BackgroundSave => self.take_snapshot(),
                ServerAction::Save => {
                    self.take_snapshot();
                    out.extend_from_slice(b"+OK\r\n");
                }
                _ => {}
            }
        }
        out
    }
}

fn records(mut bytes: &[u8]) -> impl Iterator<Item = RawRecord<'_>> {
    std::iter::from_fn(move || {
        let raw =
            (!bytes.is_empty()).then(|| RawRecord::parse(bytes).expect("the bytes are whole records"))?;
        bytes = &bytes[raw.bytes.len()..];
        Some(raw)
    })
}

/// A client of the in-process node.
pub struct NodeConnection {
    server: Rc<RefCell<Server>>,
    client: Rc<Client>,
    replies: VecDeque<Value>,
    decoder: ReplyDecoder,
}

impl NodeConnection {
    /// Decodes `bytes`, which must contain only complete values.
    fn take(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.decoder.push(bytes);
        while let Some(value) = self.decoder.next().map_err(|error| error.to_string())? {
            self.replies.push_back(value);
        }
        if self.decoder.in_reply() {
            Err("the node wrote an incomplete value".to_owned())
        } else {
            Ok(())
        }
    }
}

impl Drop for NodeConnection {
    fn drop(&mut self) {
        let mut server = self.server.borrow_mut();
        server
            .node
            .discard_transaction(&mut self.client.session.borrow_mut());
        server.state.clients.remove(&self.client);
    }
}

impl Connection for NodeConnection {
    fn send(&mut self, args: &[&[u8]]) -> Result<(), String> {
        let bytes = self.server.borrow_mut().execute(&self.client, args);
        let before = self.replies.len();
        self.take(&bytes)?;
        let count = self.replies.len() - before;
        let several = command::lookup(args[0]).is_some_and(CommandSpec::has_many_replies);
        if count == 1 || (count > 1 && several) {
            Ok(())
        } else {
            Err(format!("the node wrote {count} replies"))
        }
    }

    fn receive(&mut self) -> Result<Value, String> {
        self.replies
            .pop_front()
            .ok_or_else(|| "no reply is pending".to_owned())
    }
}

impl Target for NodeTarget {
    type Connection = NodeConnection;

    fn connect(&mut self) -> NodeConnection {
        let address = SocketAddr::from(([127, 0, 0, 1], 50_000));
        let inner = &mut *self.0.borrow_mut();
        let client = inner.state.clients.add(address, Instant::now());
        inner
            .state
            .clients
            .set_user(&client, inner.state.acl.users.automatic());
        NodeConnection {
            server: Rc::clone(&self.0),
            client,
            replies: VecDeque::new(),
            decoder: ReplyDecoder::new(),
        }
    }

    fn idle(&mut self, time: Duration) {
        let mut server = self.0.borrow_mut();
        let ms = u64::try_from(time.as_millis()).expect("cases wait for seconds at most");
        server.now = UnixMs::new(server.now.get() + ms);
    }

    fn restart(&mut self) {
        self.0.borrow_mut().restart();
    }
}
