//! `idemctl shards`. Each command checks before it changes anything, and can be interrupted and repeated.

mod adopt;
mod members;
mod rebalance;
mod steps;

use crate::exit::{Exit, Result};
use crate::output::Output;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Divide the slots among new shards.
    Create(members::CreateArgs),
    /// Add a new shard, still without slots, to the deployment at --to.
    Add(members::AddArgs),
    /// Move slots until the shards are even, or one is empty.
    Rebalance(rebalance::Args),
    /// Give the slots of a dead shard to a restored or empty one. It needs --to or --all-lost.
    Adopt(adopt::Args),
    /// Remove a shard that has no slots from the deployment.
    Remove(members::RemoveArgs),
}

pub(crate) async fn run(command: Command, out: Output) -> Result<Exit> {
    match command {
        Command::Create(args) => members::create(args, out).await,
        Command::Add(args) => members::add(args, out).await,
        Command::Rebalance(args) => rebalance::run(args, out).await,
        Command::Adopt(args) => adopt::run(args, out).await,
        Command::Remove(args) => members::remove(args, out).await,
    }
    .map(|()| Exit::Fine)
}
