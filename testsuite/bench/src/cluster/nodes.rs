//! Three cluster nodes with the benchmark's executable, directory and cores.

use std::time::{Duration, Instant};

use idem_harness::cluster::Cluster;
use idem_harness::process::IdemdOptions;

use crate::failure::Failure;
use crate::options::Options;
use crate::pin;
use crate::server::{Server, Testbed, idemd_options, info_text, node_in};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Nodes {
    pub(super) servers: Vec<Server>,
}

impl Nodes {
    /// Starts the nodes with these extra options. Node 0 becomes the primary.
    pub(super) fn start(
        testbed: &Testbed,
        node: IdemdOptions,
        extra: &[(&str, &str)],
    ) -> Result<Nodes, Failure> {
        let mut shared = node;
        for (name, value) in extra {
            shared = shared.option(name, value);
        }
        let nodes =
            [0, 1, 2].map(|index| node_in(&testbed.root.join(format!("node-{index}")), shared.clone()));
        let mut servers = Vec::new();
        for (index, node) in Cluster::of(nodes).nodes.into_iter().enumerate() {
            let cores = testbed.cores.filter(|_| index == 0);
            servers.push(pin::on_server_core(cores, || Server::start_node(node))?);
        }
        Ok(Nodes { servers })
    }

    /// Waits until all nodes are members and know the same register. Returns the primary.
    pub(super) fn wait_for_members(&self) -> Result<usize, Failure> {
        // A joining node restarts inside its process, which closes connections.
        let field = |server: &Server, name| info_text(&mut server.client().ok()?, name).ok();
        let all = |name, value: &str| {
            self.servers
                .iter()
                .all(|server| field(server, name).as_deref() == Some(value))
        };
        poll("a cluster of three members", || {
            let version = field(&self.servers[0], "cluster_version")?;
            let primary = self
                .servers
                .iter()
                .position(|server| field(server, "role").as_deref() == Some("master"))?;
            (all("cluster_members", "3") && all("cluster_state", "ok") && all("cluster_version", &version))
                .then_some(primary)
        })
    }
}

/// A quick run uses small segments. Filling the spare segments of nine nodes would take most of its time.
pub(super) fn node_options(testbed: &Testbed, options: &Options) -> IdemdOptions {
    let defaults = idemd_options(testbed);
    if options.wait_for_idle {
        defaults
    } else {
        defaults.option("wal-segment-bytes", "1mb")
    }
}

pub(super) fn poll<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> Result<T, Failure> {
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT {
        if let Some(found) = find() {
            return Ok(found);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Err(Failure::new(format!("timed out waiting for {what}")))
}
