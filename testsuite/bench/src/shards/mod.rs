//! The part `shards`: the cost of a move for clients.

pub(crate) mod moves;

use std::process::{Command, Stdio};

use idem_harness::nodes::reserve_port;
use idem_harness::process::IdemdOptions;

use super::failure::Failure;
use super::server::{Server, Testbed};

/// Starts a shard of one node on the caller's core.
fn start(testbed: &Testbed, name: &str, options: IdemdOptions) -> Result<Server, Failure> {
    let (_reserved, peer) = reserve_port();
    let options = options
        .option("cluster-enabled", "yes")
        .option("peer-port", peer.port().to_string());
    Server::start_with(&testbed.root.join(format!("idemd-shard-{name}")), &options)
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
