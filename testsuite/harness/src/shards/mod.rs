//! Sharded deployments of real processes.
//!
//! ```text
//! let mut shards = Shards::start(&[3, 1, 1], &options());   // a cluster of three, and two single nodes
//! shards.create(&[0, 1]);
//! shards.add(2);
//! shards.rebalance(&[]);
//! assert_eq!(shards.router().ask("SET k v"), "OK");
//! shards.stop_and_verify();
//! ```

mod gate;
mod router;

use std::net::SocketAddr;
use std::ops::{Index, IndexMut};
use std::process::Command;
use std::time::{Duration, Instant};

use idem_protocol::shard::{Ownership, ShardId, SlotSet};
use idem_protocol::slot::slot;

pub use self::gate::Gate;
pub use self::router::Router;
use crate::cluster::Cluster;
use crate::model::{Clocks, Workload};
use crate::nodes::Node;
use crate::process::program::{self, Output};
use crate::process::{IdemdOptions, binaries};
use crate::wait::{TIMEOUT, wait_until};
use crate::walctl;
use crate::writers::{Role, Writers};

/// A key that begins with `prefix`, in one of `slots`.
pub fn key_in(prefix: &str, slots: &str) -> String {
    let slots: SlotSet = slots.parse().expect("the slots are valid");
    let mut keys = (0..).map(|number| format!("{prefix}{number}"));
    keys.find(|key| slots.contains(slot(key.as_bytes())))
        .expect("every slot has keys")
}

/// One shard.
pub enum Shard {
    /// A single node.
    Single(Box<Node>),
    /// A cluster of three.
    Three(Box<Cluster>),
}

impl Shard {
    /// A shard of one or three nodes that has not started. With a `gate`, the nodes announce its peer ports.
    pub fn new(count: usize, options: &IdemdOptions, gate: Option<&Gate>) -> Shard {
        let new_node = |name: &str| {
            let node = Node::new(name, options.clone().option("shard", "yes"));
            let port = gate.map_or(node.peer_port, |gate| gate.guard(node.peer_address()));
            let announced = format!("{}@{port}", node.address);
            (node, announced)
        };
        if count == 1 {
            let (mut node, announced) = new_node("shard");
            node.options = node.options.clone().option("announce", announced);
            return Shard::Single(Box::new(node));
        }
        let nodes = ["node-0", "node-1", "node-2"].map(new_node);
        let announced = nodes.each_ref().map(|(_, announced)| announced.clone());
        Shard::Three(Box::new(Cluster::announcing(
            nodes.map(|(node, _)| node),
            &announced,
        )))
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Node] {
        match self {
            Shard::Single(node) => std::slice::from_ref(node),
            Shard::Three(cluster) => &cluster.nodes,
        }
    }

    /// All nodes.
    pub fn nodes_mut(&mut self) -> &mut [Node] {
        match self {
            Shard::Single(node) => std::slice::from_mut(node),
            Shard::Three(cluster) => &mut cluster.nodes,
        }
    }

    /// Starts the nodes that do not run, and waits until all are members.
    #[track_caller]
    pub fn start(&mut self) {
        self.nodes_mut()
            .iter_mut()
            .filter(|node| !node.is_running())
            .for_each(Node::start);
        if let Shard::Three(cluster) = self {
            cluster.wait_until_whole();
        }
    }

    /// The shard of three nodes.
    #[track_caller]
    pub fn cluster(&self) -> &Cluster {
        let Shard::Three(cluster) = self else {
            panic!("the shard is a single node")
        };
        cluster
    }

    /// Waits for the primary.
    #[track_caller]
    pub fn primary(&self) -> &Node {
        match self {
            Shard::Single(node) => node,
            Shard::Three(cluster) => &cluster[cluster.primary()],
        }
    }

    /// The addresses of all nodes with commas, for idemctl.
    pub fn addresses(&self) -> String {
        Vec::from_iter(self.nodes().iter().map(|node| node.address.to_string())).join(",")
    }

    /// The shard's id.
    #[track_caller]
    pub fn id(&self) -> ShardId {
        self.primary()
            .ask("CLUSTER MYSHARDID")
            .parse()
            .expect("the reply is an id")
    }

    /// Waits until a primary has committed its newest record, and returns it.
    #[track_caller]
    pub fn record(&self) -> Ownership {
        let mut record = None;
        wait_until("the shard has a committed record", || {
            let node = self.primary();
            let state = node
                .options
                .connect(node.address)
                .and_then(|mut client| client.call(&[b"SHARDS", b"STATE"]));
            let state = state
                .ok()
                .filter(|state| state.entry(b"committed").and_then(|flag| flag.as_int()) == Some(1));
            record = state.and_then(|state| Ownership::decode(state.entry(b"record")?.as_bytes()?).ok());
            record.is_some()
        });
        record.expect("the wait has ended")
    }
}

/// The shards of a test. `shards[index]` is a [`Shard`].
pub struct Shards {
    /// All shards, also those outside the deployment.
    pub all: Vec<Shard>,
    /// The flags that idemctl needs for its connections.
    pub flags: String,
}

impl Shards {
    /// Starts shards with these numbers of nodes. They belong to no deployment yet.
    #[track_caller]
    pub fn start(counts: &[usize], options: &IdemdOptions) -> Shards {
        Shards::of(counts.iter().map(|count| Shard::new(*count, options, None)))
    }

    /// Starts these shards.
    #[track_caller]
    pub fn of(shards: impl IntoIterator<Item = Shard>) -> Shards {
        let mut all = Vec::from_iter(shards);
        all.iter_mut().flat_map(Shard::nodes_mut).for_each(Node::start);
        all.iter_mut().for_each(Shard::start);
        Shards {
            all,
            flags: String::new(),
        }
    }

    /// Starts shards, and divides the slots among all of them.
    #[track_caller]
    pub fn created(counts: &[usize], options: &IdemdOptions) -> Shards {
        let shards = Shards::start(counts, options);
        shards.create(&Vec::from_iter(0..counts.len()));
        shards
    }

    /// The addresses of all nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.all
            .iter()
            .flat_map(Shard::nodes)
            .map(|node| node.address)
            .collect()
    }

    /// A client that follows redirects.
    pub fn router(&self) -> Router {
        Router::new(self.addresses(), self.all[0].nodes()[0].options.clone())
    }

    /// Starts writers that use all shards, and waits for their first completions.
    ///
    /// Each command goes to a random node first, so a second owner of a slot would get its share.
    #[track_caller]
    pub fn writers(&self) -> Writers {
        let first = &self.all[0].nodes()[0];
        let role = Role {
            nodes: self.addresses(),
            options: first.options.clone(),
            pause: Duration::from_millis(4),
            only_writes: false,
        };
        Writers::spawn(vec![role; 4], Workload::new(Writers::KEYS), first.dir.seed())
    }

    /// Stops the writers, and lets the model judge their calls.
    #[track_caller]
    pub fn check(&self, writers: Writers) {
        writers.advance();
        let mut router = self.router();
        let ledger = writers.stop();
        ledger.assert_none(&ledger.violations_with(Clocks::Sharded, |words| router.call(words)));
    }

    /// The command `idemctl ARGUMENTS`. `@N` stands for the first node of shard N, and `@N,` for all its nodes.
    pub fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(binaries::idemctl());
        for word in arguments.split_whitespace().chain(self.flags.split_whitespace()) {
            let shard = word
                .strip_prefix('@')
                .and_then(|rest| rest.trim_end_matches(',').parse::<usize>().ok());
            command.arg(match shard {
                Some(index) if word.ends_with(',') => self[index].addresses(),
                Some(index) => self[index].nodes()[0].address.to_string(),
                None => word.to_owned(),
            });
        }
        command
    }

    /// Runs [`Shards::command`].
    pub fn idemctl(&self, arguments: &str) -> Output {
        program::run(&mut self.command(arguments), b"")
    }

    /// Runs [`Shards::command`], and asserts exit code 0. Returns stdout.
    #[track_caller]
    pub fn run(&self, arguments: &str) -> String {
        let output = self.idemctl(arguments);
        assert_eq!(output.code, Some(0), "idemctl {arguments}: {output:?}");
        output.stdout
    }

    /// `idemctl shards create` with these shards.
    #[track_caller]
    pub fn create(&self, indices: &[usize]) {
        self.run(&format!(
            "shards create {}",
            String::from_iter(indices.iter().map(|index| format!(" @{index}")))
        ));
    }

    /// `idemctl shards add`, to shard 0.
    #[track_caller]
    pub fn add(&self, index: usize) {
        self.run(&format!("shards add @{index} --to @0,"));
    }

    /// `idemctl shards rebalance` at shard 0.
    #[track_caller]
    pub fn rebalance(&self, drained: &[usize]) {
        let flags = String::from_iter(drained.iter().map(|index| format!(" --drain @{index}")));
        self.run(&format!("shards rebalance @0,{flags}"));
    }

    /// Begins one move, and returns when the source has committed `Moving`.
    #[track_caller]
    pub fn begin_move(&self, source: usize, target: usize, slots: &str) {
        let command = format!("SHARDS MOVE {} {slots}", self[target].id());
        wait_until("the source begins the move", || {
            self[source].primary().try_ask(&command).as_deref() == Some("OK")
        });
    }

    /// Moves slots. A busy machine can cancel a move, so this repeats it.
    #[track_caller]
    pub fn move_slots(&self, source: usize, target: usize, slots: &str) {
        let set: SlotSet = slots.parse().expect("the slots are valid");
        let is_idle = || {
            [source, target]
                .iter()
                .all(|index| self[*index].record().open.is_none())
        };
        let began = Instant::now();
        loop {
            wait_until("both shards are idle", is_idle);
            if set.without(&self[target].record().owned).is_empty() {
                return;
            }
            assert!(
                began.elapsed() < 3 * TIMEOUT,
                "the slots {slots} have not moved; the source's log has the reasons"
            );
            self.begin_move(source, target, slots);
        }
    }

    /// Waits until the running shards are idle and agree. Asserts that each slot has exactly one owner, and that no shard
    /// has a foreign key.
    #[track_caller]
    pub fn assert_one_owner(&self) {
        let running = Vec::from_iter(
            self.all
                .iter()
                .filter(|shard| shard.nodes().iter().any(Node::is_running)),
        );
        let mut records = Vec::new();
        wait_until(
            "the shards are idle, have one slot table, and have no foreign key",
            || {
                records = running.iter().map(|shard| shard.record()).collect();
                records
                    .iter()
                    .all(|record| record.open.is_none() && record.layout.slots == records[0].layout.slots)
                    && running
                        .iter()
                        .all(|shard| shard.primary().number("shard_foreign_keys") == 0)
            },
        );
        for record in &records {
            assert_eq!(record.owned, record.layout.slots.slots_of(record.shard));
        }
        assert_eq!(
            records.iter().map(|record| record.owned.len()).sum::<usize>(),
            SlotSet::all().len()
        );
    }

    /// Checks the owners, stops all nodes, compares each cluster's nodes, and replays each log with `verify --deep`.
    #[track_caller]
    pub fn stop_and_verify(&self) {
        self.assert_one_owner();
        for shard in self
            .all
            .iter()
            .filter(|shard| shard.nodes().iter().any(Node::is_running))
        {
            match shard {
                Shard::Single(node) => node.stop(),
                Shard::Three(cluster) => cluster.stop_and_compare(),
            }
            let verdict = walctl::run("verify", &shard.nodes()[0].data, &["--deep"]);
            assert_eq!(verdict.code, 0, "{verdict:?}");
        }
    }
}

impl Index<usize> for Shards {
    type Output = Shard;

    fn index(&self, index: usize) -> &Shard {
        &self.all[index]
    }
}

impl IndexMut<usize> for Shards {
    fn index_mut(&mut self, index: usize) -> &mut Shard {
        &mut self.all[index]
    }
}
