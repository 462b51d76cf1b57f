//! Three cluster nodes with the benchmark's executable, directory and cores.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use idem_harness::nodes::reserve_port;
use idem_harness::process::{IdemdOptions, Policy};
use socket2::Socket;

use crate::failure::Failure;
use crate::options::Options;
use crate::pin::{self, Cores};
use crate::server::{Server, Testbed, idemd_options, info_text};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Nodes {
    pub(super) servers: Vec<Server>,
    commands: Vec<(PathBuf, IdemdOptions)>,
    cores: Option<Cores>,
    ports: [(Socket, SocketAddr); 6],
}

impl Nodes {
    /// Starts the nodes with these extra options. Node 0 becomes the primary.
    pub(super) fn start(
        testbed: &Testbed,
        node: IdemdOptions,
        extra: &[(&str, &str)],
    ) -> Result<Nodes, Failure> {
        let ports = [(); 6].map(|()| reserve_port());
        let addresses = [0, 1, 2].map(|node| format!("{}@{}", ports[node].1, ports[3 + node].1.port()));
        let mut shared = node.option("cluster-nodes", addresses.join(","));
        for (name, value) in extra {
            shared = shared.option(name, value);
        }
        let mut nodes = Nodes {
            servers: Vec::new(),
            commands: Vec::new(),
            cores: testbed.cores,
            ports,
        };
        for (node, address) in addresses.iter().enumerate() {
            let command = shared
                .clone()
                .port(nodes.ports[node].1.port())
                .option("announce", address);
            nodes
                .commands
                .push((testbed.root.join(format!("node-{node}")), command));
            nodes.servers.push(nodes.spawn(node)?);
        }
        Ok(nodes)
    }

    fn spawn(&self, node: usize) -> Result<Server, Failure> {
        let (dir, options) = &self.commands[node];
        pin::on_server_core(self.cores.filter(|_| node == 0), || {
            Server::start_with(dir, options)
        })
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
    let defaults = idemd_options(testbed, Policy::Always);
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
