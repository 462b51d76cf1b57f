//! idemd with its default options: alone, as a synchronous pair, as a cluster of three, or as two shards.

use std::path::PathBuf;
use std::time::Duration;

use idem_harness::cluster::Cluster;
use idem_harness::files;
use idem_harness::nodes::Node;
use idem_harness::process::{IdemdOptions, Timeouts};
use idem_harness::testdir::TestDir;
use idem_protocol::shard::{Layout, ShardNode, SlotSet};
use idem_protocol::slot::slot;
use idem_transport::{Stream, Tls};

use super::connection::{PASSWORD, USER};
use super::deployment::{Deployment, Protocol, Status};
use super::reply::Reply;
use super::resp::{self, push_array};
use super::variant::Variant;
use crate::operation::{DUPLICATE_OWNER, Operation, Step};
use crate::plan::Plan;
use crate::usage;

/// The default hold of our libraries' executors. They shorten it to the retention.
const HOLD: Duration = Duration::from_secs(60);

/// These flags tell a node its place, and let it begin a log. Any other flag would change how it serves.
const ALLOWED_FLAGS: [&str; 7] = [
    "--announce",
    "--auto-init",
    "--cluster-nodes",
    "--dir",
    "--peer-port",
    "--port",
    "--replicaof",
];

pub(super) struct IdemdDeployment {
    nodes: Nodes,
    tls: Option<Tls>,
    retention_ms: String,
    hold_ms: String,
    _files: TestDir,
}

#[derive(Default)]
struct Nodes {
    /// One for each shard.
    primaries: Vec<Node>,
    replicas: Vec<Node>,
    /// Only a cluster has one.
    membership: Option<Membership>,
    /// The slots of the second shard, if there is one.
    second_slots: Option<SlotSet>,
}

/// A cluster stops waiting for a slow replica. That would raise its rate, so the report must say it.
struct Membership {
    first_epoch: u64,
    first_version: u64,
}

impl IdemdDeployment {
    pub(super) fn start(
        plan: &Plan,
        replicas: usize,
        variant: Variant,
        retention: Duration,
    ) -> IdemdDeployment {
        let (files, mut options) = (plan.directory("files"), plan.idemd.clone());
        if plan.is_quick {
            // A quick run must pass on a busy machine.
            options = options.timeouts(Timeouts::PATIENT);
        }
        if variant == Variant::NoSnapshots {
            options = options
                .option("snapshot-wal-bytes", "1000gb")
                .option("result-memory-bytes", "0");
        }
        if let Some((name, value)) = variant.environment(files.path()) {
            options = options.env(name, &value);
        }
        let identity = variant.identity(files.path());
        if let Some(identity) = &identity {
            let users = files.path().join("users.acl");
            let rules = format!("user {}\n", resp::user_rule());
            std::fs::write(&users, rules).expect("the directory is writable");
            options = options
                .identity(identity)
                .option("tls-auth-clients", "no")
                .option("users-file", users)
                .tls_only(identity.tls())
                .login(USER, PASSWORD);
        }
        let nodes = match replicas {
            0 if variant == Variant::TwoShards => start_shards(plan, &options),
            0 => Nodes {
                primaries: vec![start_node(plan, options)],
                ..Nodes::default()
            },
            1 => start_pair(plan, options),
            _ => start_cluster(plan, &options),
        };
        if variant == Variant::Plain && !plan.is_quick {
            nodes
                .primaries
                .iter()
                .chain(&nodes.replicas)
                .for_each(assert_default_options);
        }
        if !plan.is_quick {
            // A new node zero-fills its spare log segments after it has begun to serve.
            let all = nodes.primaries.iter().chain(&nodes.replicas);
            usage::wait_for_background_writes(&Vec::from_iter(all.map(|node| node.server().pid())));
        }
        IdemdDeployment {
            nodes,
            tls: identity.map(|identity| identity.tls()),
            retention_ms: retention.as_millis().to_string(),
            hold_ms: HOLD.min(retention).as_millis().to_string(),
            _files: files,
        }
    }
}

fn start_pair(plan: &Plan, options: IdemdOptions) -> Nodes {
    let primary = start_node(plan, options.clone());
    let replica = start_node(plan, options.option("replicaof", primary.address.to_string()));
    replica.catch_up(&primary);
    primary.wait_for("replicas_caught_up", "1");
    Nodes {
        primaries: vec![primary],
        replicas: vec![replica],
        ..Nodes::default()
    }
}

fn start_cluster(plan: &Plan, options: &IdemdOptions) -> Nodes {
    let cluster = Cluster::of([(); 3].map(|()| new_node(plan, options.clone()))).start();
    let index = cluster.wait_until_whole();
    let mut replicas = Vec::from(cluster.nodes);
    let primary = replicas.remove(index);
    let membership = Membership {
        first_epoch: primary.number("cluster_epoch"),
        first_version: primary.number("cluster_version"),
    };
    assert_eq!(
        primary.number("cluster_members"),
        3,
        "the new cluster has lost a member"
    );
    Nodes {
        primaries: vec![primary],
        replicas,
        membership: Some(membership),
        second_slots: None,
    }
}

/// Sends the command that `idemctl shards create` sends, so that the benchmark needs no other program.
fn start_shards(plan: &Plan, options: &IdemdOptions) -> Nodes {
    let primaries = [(); 2].map(|()| {
        let mut node = new_node(plan, options.clone().option("shard", "yes"));
        node.options = node.options.clone().option("announce", node.cluster_address());
        node.start();
        node
    });
    let entries = primaries.each_ref().map(|node| {
        let entry = ShardNode {
            // The reply pads the id with zeros to the 40 digits of an id in Redis.
            id: node.ask("CLUSTER MYID")[..32]
                .parse()
                .expect("the reply is an id"),
            host: node.address.ip().to_string(),
            port: node.address.port(),
            peer_port: node.peer_port,
        };
        (
            node.ask("CLUSTER MYSHARDID").parse().expect("the reply is an id"),
            vec![entry],
        )
    });
    let (layout, mut encoded) = (Layout::new(entries.to_vec()), Vec::new());
    layout.encode(&mut encoded);
    for node in &primaries {
        let reply = node
            .client()
            .call(&[b"SHARDS", b"CREATE", &encoded])
            .expect("idemd replies");
        assert_eq!(reply.as_bytes(), Some(b"OK".as_slice()), "{reply:?}");
    }
    Nodes {
        primaries: primaries.into(),
        second_slots: Some(layout.slots.slots_of(entries[1].0)),
        ..Nodes::default()
    }
}

impl Protocol for IdemdDeployment {
    fn connect(&self, shard: usize) -> Stream {
        resp::connect(self.nodes.primaries[shard].address, self.tls.as_ref())
    }

    fn request(&self, step: Step, operation: &Operation, out: &mut Vec<u8>) -> Reply {
        let Operation {
            key,
            fingerprint,
            owner,
            ..
        } = operation;
        // An executor of our libraries sends these options by default. With KEEP, the retention begins at the COMPLETE.
        let mut begin = |owner: &[u8]| {
            let (retention, hold) = (self.retention_ms.as_bytes(), self.hold_ms.as_bytes());
            push_array(
                out,
                &[
                    b"IDEM",
                    key,
                    b"BEGIN",
                    fingerprint,
                    owner,
                    retention,
                    b"HOLD",
                    hold,
                    b"KEEP",
                    b"RETRYABLE",
                ],
            );
        };
        Reply::exactly(match step {
            Step::Begin => {
                begin(owner);
                b"*1\r\n$8\r\nacquired\r\n".to_vec()
            }
            Step::Duplicate => {
                begin(DUPLICATE_OWNER);
                b"*1\r\n$7\r\npending\r\n".to_vec()
            }
            Step::Complete => {
                push_array(
                    out,
                    &[b"IDEM", key, b"COMPLETE", fingerprint, owner, &operation.result()],
                );
                b":1\r\n".to_vec()
            }
            Step::Replay => {
                begin(DUPLICATE_OWNER);
                let result = operation.result();
                let mut reply = Vec::with_capacity(result.len() + 64);
                push_array(&mut reply, &[b"completed", &result]);
                reply
            }
        })
    }

    fn shards(&self) -> usize {
        self.nodes.primaries.len()
    }

    fn shard_of(&self, operation: &Operation) -> usize {
        let second = self.nodes.second_slots.as_ref();
        usize::from(second.is_some_and(|slots| slots.contains(slot(&operation.key))))
    }
}

impl Deployment for IdemdDeployment {
    fn pids(&self) -> Vec<u32> {
        self.nodes
            .primaries
            .iter()
            .map(|node| node.server().pid())
            .collect()
    }

    fn directories(&self) -> Vec<PathBuf> {
        self.nodes
            .primaries
            .iter()
            .map(|node| node.data.clone())
            .collect()
    }

    fn status(&self) -> Status {
        let mut status = Status::default();
        for node in &self.nodes.primaries {
            let info = resp::Info::of(&mut node.client());
            let running = info.number("rdb_bgsave_in_progress");
            status.records += info.number("idem_records");
            status.snapshots += info.number("rdb_saves") + running;
            status.is_snapshot_running |= running > 0;
            let log = files::walk(&node.data.join("wal"))
                .into_iter()
                .map(|(path, _)| path);
            status
                .segments
                .extend(log.filter(|path| path.extension().is_some_and(|extension| extension == "wal")));
        }
        status
    }

    fn has(&self, operation: &Operation) -> bool {
        resp::exists(
            &mut self.nodes.primaries[self.shard_of(operation)].client(),
            operation,
        )
    }

    fn check_replicas(&self) -> Option<String> {
        let (primary, replicas) = (&self.nodes.primaries[0], &self.nodes.replicas);
        assert!(replicas.iter().all(Node::is_running), "a replica has exited");
        let Some(membership) = &self.nodes.membership else {
            // With this option, the primary replies with an error rather than without its replica.
            assert_eq!(
                primary.number("sync_replicas"),
                replicas.len() as u64,
                "the replica is not synchronous"
            );
            return None;
        };
        assert_eq!(
            primary.number("cluster_epoch"),
            membership.first_epoch,
            "the cluster has failed over"
        );
        let changes = primary.number("cluster_version") - membership.first_version;
        (changes > 0).then(|| {
            format!(
                "**The primary did not always wait for both replicas.** Changes of its members: {changes}."
            )
        })
    }
}

/// The harness would put the node's directory into memory.
fn new_node(plan: &Plan, options: IdemdOptions) -> Node {
    Node::in_dir(plan.directory("idemd"), options)
}

fn start_node(plan: &Plan, options: IdemdOptions) -> Node {
    let mut node = new_node(plan, options);
    node.start();
    node
}

/// The harness adds flags that make tests cheaper. A published run must get none of them.
fn assert_default_options(node: &Node) {
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", node.server().pid()));
    let arguments = arguments.expect("the node runs");
    for flag in arguments.split('\0').filter(|word| word.starts_with("--")) {
        assert!(ALLOWED_FLAGS.contains(&flag), "{flag} changes a default option");
    }
}
