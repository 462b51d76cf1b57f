//! Two shards of three nodes, with the server's default settings.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use idem_harness::cluster::{Cluster, Network};
use idem_harness::nodes::Node;
use idem_harness::process::{IdemdOptions, binaries};
use idem_harness::shards::{Shard, Shards};

/// The folder of the nodes' data directories, in the output directory.
pub(crate) const DATA_FOLDER: &str = "data";

pub(crate) const SHARDS: usize = 2;

/// These flags tell a node its place, and let it begin a log. Any other flag would change how it serves.
const ALLOWED_FLAGS: [&str; 8] = [
    "--announce",
    "--auto-init",
    "--shard",
    "--cluster-nodes",
    "--config",
    "--dir",
    "--peer-port",
    "--port",
];

/// Dropping it writes the nodes' logs into the output directory, and kills the nodes.
pub(crate) struct Deployment {
    pub(crate) shards: Shards,
    /// By shard.
    pub(crate) networks: Vec<Network>,
    out: PathBuf,
}

impl Deployment {
    pub(crate) fn start(out: &Path) -> Deployment {
        let options = IdemdOptions::unmodified(binaries::idemd())
            .option("shard", "yes")
            .option("auto-init", "yes");
        let data = out.join(DATA_FOLDER);
        fs::create_dir(&data).expect("the output directory is writable");
        let new_shard = |_| {
            let mut nodes = Cluster::nodes(&options);
            for node in &mut nodes {
                node.data = data.join(name_of(node));
            }
            let (cluster, network) = Cluster::behind_proxies(nodes);
            (Shard::Three(Box::new(cluster)), network)
        };
        let (shards, networks): (Vec<_>, _) = (0..SHARDS).map(new_shard).unzip();
        let deployment = Deployment {
            shards: Shards::of(shards),
            networks,
            out: out.to_owned(),
        };
        deployment.nodes().for_each(assert_default_settings);
        deployment.shards.create(&Vec::from_iter(0..SHARDS));
        deployment
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.shards.all.iter().flat_map(Shard::nodes)
    }

    /// The listening address of each node, by its announced address.
    pub(crate) fn addresses(&self) -> BTreeMap<SocketAddr, SocketAddr> {
        let announced = self.networks.iter().flat_map(Network::addresses);
        announced.copied().zip(self.shards.addresses()).collect()
    }

    /// The sum of the shards' epochs. Each failover raises it by one.
    pub(crate) fn epochs(&self) -> u64 {
        self.shards
            .all
            .iter()
            .map(|shard| shard.primary().number("cluster_epoch"))
            .sum()
    }

    /// The other nodes would hide a crash from the clients.
    pub(crate) fn assert_all_nodes_run(&self) {
        for node in self.nodes() {
            assert!(node.is_running(), "{} has exited by itself", node.address);
        }
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        for node in self.nodes() {
            let path = self.out.join(name_of(node)).with_extension("log");
            if let Err(error) = fs::write(&path, node.logs()) {
                eprintln!("cannot write {}: {error}", path.display());
            }
        }
    }
}

fn name_of(node: &Node) -> String {
    format!("node-{}", node.address.port())
}

/// The harness adds flags that make other tests cheaper. This run must get none of them.
fn assert_default_settings(node: &Node) {
    let arguments =
        fs::read_to_string(format!("/proc/{}/cmdline", node.server().pid())).expect("the node runs");
    for flag in arguments.split('\0').filter(|word| word.starts_with("--")) {
        assert!(ALLOWED_FLAGS.contains(&flag), "{flag} changes a default setting");
    }
}
