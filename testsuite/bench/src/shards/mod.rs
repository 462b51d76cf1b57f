//! The part `shards`: the cost of a move for clients.

pub(crate) mod moves;

use std::process::{Command, Stdio};

use idem_harness::process::IdemdOptions;

use super::failure::Failure;
use super::server::{Server, Testbed, node_in};

/// Starts a shard of one node on the caller's core.
fn start(testbed: &Testbed, name: &str, options: IdemdOptions) -> Result<Server, Failure> {
    let mut node = node_in(&testbed.root.join(format!("idemd-shard-{name}")), options);
    node.options = node
        .options
        .clone()
        .option("cluster-enabled", "yes")
        .option("peer-port", node.peer_port.to_string());
    Server::start_node(node)
}

/// Runs `idemctl shards ARGUMENTS`.
fn idemctl(testbed: &Testbed, arguments: &str) -> Result<(), Failure> {
    let program = testbed.idemd.with_file_name("idemctl");
    let mut command = Command::new(&program);
    command
        .arg("shards")
        .args(arguments.split_whitespace())
        .env_remove("REDISCLI_AUTH");
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(Failure::io(program.display()))?;
    if !output.status.success() {
        return Err(Failure::new(format!(
            "idemctl shards {arguments} has failed: {output:?}"
        )));
    }
    Ok(())
}
