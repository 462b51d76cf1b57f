//! Everything that one case works with: an agent, a server behind a proxy, and a prefix.

use std::net::SocketAddr;
use std::sync::Arc;

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options, text};
use idem_harness::pair::Pair;
use idem_harness::process::{Client, IdemdOptions};
use idem_harness::shards::{Shard, Shards};
use idem_harness::wait::wait_until;
use idem_protocol::resp::value::Value as Reply;
use serde_json::{Value, json};

use crate::agent::{Agent, Executor, merged};
use crate::library::Library;
use crate::proxy::{Command, Proxy};

/// Only the cases use its members.
pub struct Scene {
    pub(crate) library: Library,
    pub(crate) agent: Arc<Agent>,
    pub(crate) proxy: Proxy,
    pub(crate) prefix: String,
    /// The field `store` of the next executor.
    pub(crate) store: Value,
    /// The runner's own way to the records, past the proxy.
    pub(crate) server: SocketAddr,
}

impl Scene {
    pub(crate) fn new(name: &str, library: Library, agent: Arc<Agent>, server: SocketAddr) -> Scene {
        let proxy = Proxy::default();
        Scene {
            library,
            agent,
            prefix: format!("{name}:"),
            store: store("server", [proxy.listen(server)]),
            proxy,
            server,
        }
    }

    /// Creates an executor with the case's prefix, or returns the event `error`.
    pub(crate) fn try_open(&self, options: Value) -> Result<Executor, Value> {
        let options = merged(json!({"prefix": self.prefix}), options);
        self.agent.try_open(&self.store, &options)
    }

    #[track_caller]
    pub(crate) fn open(&self, options: Value) -> Executor {
        self.try_open(options).unwrap()
    }

    /// Later executors run in a new process, which the case may pause, block or kill.
    pub(crate) fn use_own_agent(&mut self, library: Library) -> Arc<Agent> {
        self.agent = Agent::start_warm(library, self.server);
        Arc::clone(&self.agent)
    }

    /// Puts a new server behind the proxy.
    pub(crate) fn use_own_server(&mut self) -> Node {
        let node = Node::primary(options());
        self.server = node.address;
        self.proxy.point_to(node.address);
        node
    }

    /// Later executors use a new cluster, whose nodes announce addresses of the proxy.
    pub(crate) fn use_cluster(&mut self, options: &IdemdOptions) -> Cluster {
        let (cluster, addresses) = self.cluster(options);
        self.store = store("cluster", addresses);
        cluster.start()
    }

    /// Later executors use `pair`, without the proxy.
    pub(crate) fn use_pair(&mut self, pair: &Pair) {
        self.store = store("cluster", pair.addresses());
    }

    /// Like [`Scene::use_cluster`], for shards of one or three nodes.
    pub(crate) fn use_shards(&mut self, counts: &[usize]) -> Shards {
        let (options, mut addresses) = (options().option("shard", "yes"), Vec::new());
        let shards = Shards::of(counts.iter().map(|count| {
            if *count == 3 {
                let (cluster, announced) = self.cluster(&options);
                addresses.extend(announced);
                return Shard::Three(Box::new(cluster));
            }
            let mut node = Node::new("shard", options.clone());
            let (address, entry) = self.announce(&node);
            addresses.push(address);
            node.options = node.options.clone().option("announce", entry);
            Shard::Single(Box::new(node))
        }));
        shards.create(&Vec::from_iter(0..counts.len()));
        self.store = store("shards", addresses);
        shards
    }

    fn cluster(&self, options: &IdemdOptions) -> (Cluster, Vec<SocketAddr>) {
        let nodes = Cluster::nodes(options);
        let (addresses, entries): (_, Vec<_>) = nodes.iter().map(|node| self.announce(node)).unzip();
        (Cluster::announcing(nodes, &entries), addresses)
    }

    /// The node's address at the proxy, and its entry for `announce`.
    fn announce(&self, node: &Node) -> (SocketAddr, String) {
        let address = self.proxy.listen(node.address);
        (address, format!("{address}@{}", node.peer_port))
    }

    pub(crate) fn call(&self, words: &[&[u8]]) -> Reply {
        Client::connect(self.server).unwrap().call(words).unwrap()
    }

    /// Sends a command whose second word is a key without the prefix.
    pub(crate) fn ask(&self, command: &str) -> Reply {
        let command = command.replacen(' ', &format!(" {}", self.prefix), 1);
        self.call(&Vec::from_iter(command.split(' ').map(str::as_bytes)))
    }

    /// Runs a command that the proxy has lost, as if the network had only delayed it.
    pub(crate) fn deliver(&self, command: &Command) -> String {
        text(&self.call(&Vec::from_iter(command.0.iter().map(Vec::as_slice))))
    }

    /// A field of INSPECT, or `missing`.
    pub(crate) fn field(&self, key: &str, field: &str) -> String {
        let record = self.ask(&format!("IDEM {key} INSPECT"));
        record.entry(field.as_bytes()).map_or("missing".to_owned(), text)
    }

    /// A numeric field of INSPECT.
    #[track_caller]
    pub(crate) fn number(&self, key: &str, field: &str) -> u64 {
        self.field(key, field)[1..].parse().unwrap()
    }

    /// `missing`, `pending` or `completed`.
    pub(crate) fn state(&self, key: &str) -> String {
        self.field(key, "state")
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, key: &str, state: &str) {
        wait_until(&format!("the record {key} is {state}"), || {
            self.state(key) == state
        });
    }

    /// Sends COMPLETE or ABORT in the name of the record's owner, as an operator does.
    #[track_caller]
    pub(crate) fn resolve(&self, key: &str, result: Option<&str>) {
        let attempt = format!("{} {}", self.field(key, "fingerprint"), self.field(key, "owner"));
        let action = result.map_or(format!("ABORT {attempt}"), |result| {
            format!("COMPLETE {attempt} {result}")
        });
        assert_eq!(self.ask(&format!("IDEM {key} {action}")), Reply::Int(1));
    }

    /// Whether the server tells a duplicate `abandoned`. The record must exist.
    pub(crate) fn is_abandoned(&self, key: &str) -> bool {
        let fingerprint = self.field(key, "fingerprint");
        let reply = self.ask(&format!(
            "IDEM {key} BEGIN {fingerprint} duplicate 60000 HOLD 60000"
        ));
        reply
            .as_items()
            .is_some_and(|items| text(&items[0]) == "abandoned")
    }

    /// Leaves the record of a worker `dead`, without a fingerprint.
    #[track_caller]
    pub(crate) fn abandon(&self, key: &str) {
        self.abandon_as(key, "dead");
    }

    /// Like [`Scene::abandon`], with another owner.
    #[track_caller]
    pub(crate) fn abandon_as(&self, key: &str, owner: &str) {
        self.abandon_with(key, owner, &[]);
    }

    /// Like [`Scene::abandon_as`], with further options of BEGIN.
    #[track_caller]
    pub(crate) fn abandon_with(&self, key: &str, owner: &str, options: &[&str]) {
        let begin = format!("IDEM {}{key} BEGIN - {owner} 600000 HOLD 1 KEEP", self.prefix);
        let words = begin.split(' ').chain(options.iter().copied());
        self.call(&Vec::from_iter(words.map(str::as_bytes)));
        self.wait_until_abandoned(key);
    }

    #[track_caller]
    pub(crate) fn wait_until_abandoned(&self, key: &str) {
        wait_until(&format!("the record {key} is abandoned"), || {
            self.is_abandoned(key)
        });
    }
}

fn store(kind: &str, addresses: impl IntoIterator<Item = SocketAddr>) -> Value {
    let urls = addresses.into_iter().map(|address| format!("redis://{address}"));
    json!({"kind": kind, "urls": Vec::from_iter(urls)})
}

/// A part of the vectors that all libraries share.
pub(crate) fn vectors(pointer: &str) -> Value {
    let all: Value = serde_json::from_str(include_str!("../../../clients/testdata/vectors.json")).unwrap();
    all.pointer(pointer).unwrap().clone()
}

/// The elements of an array of the vectors.
pub(crate) fn vector_list(pointer: &str) -> Vec<Value> {
    vectors(pointer).as_array().unwrap().clone()
}
