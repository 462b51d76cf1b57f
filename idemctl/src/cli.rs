//! The command line. Help, man pages and completions are generated from these definitions.

use clap::{Parser, Subcommand};

use crate::{cmd, console};

const HELP: &str = "\
ADDR is any node; idemctl finds the others. The password comes from the variable REDISCLI_AUTH or from --password-file. \
In output and arguments, unprintable bytes are written \\xNN and a backslash is doubled.

Examples:
  idemctl status 10.0.0.1:6379 --user operator
  idemctl pending 10.0.0.1:6379 --abandoned
  idemctl inspect 10.0.0.1:6379 order:42

Exit codes:
   0  success
   1  refusal or connection error
   2  degraded, or not everything resolved
  64  a wrong flag or argument";

/// Show the state of running idemd servers, and resolve stuck operations.
#[derive(Debug, Parser)]
#[command(name = "idemctl", version, after_help = HELP, arg_required_else_help = true)]
pub(crate) struct Cli {
    /// Print completions or a man page: completions-SHELL (bash, elvish, fish, powershell, zsh), man, or man-COMMAND.
    #[arg(long, value_name = "WHAT")]
    pub(crate) generate: Option<String>,
    /// Print one JSON object per line, instead of text.
    #[arg(long, global = true, display_order = 100)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the nodes, and each problem with its next step.
    Status(cmd::status::Args),
    /// Print the state and the result of one operation.
    Inspect(cmd::inspect::Args),
    /// Compute the key under which an HTTP adapter or the gateway stores a request.
    Key(cmd::key::Args),
    /// List unfinished operations, the most urgent first.
    Pending(cmd::pending::Args),
    /// Complete or abort abandoned operations, or postpone their deadlines.
    Resolve(cmd::resolve::Args),
    /// Change the stored result of one operation.
    Replace(cmd::replace::Args),
    /// Print or change the horizon, the time before which the log may be incomplete.
    Horizon(cmd::horizon::Args),
    /// Make a replica, or another member of a cluster, the primary.
    Failover(cmd::failover::Args),
    /// Add a node to a cluster, or remove one.
    #[command(subcommand)]
    Nodes(NodesCommand),
    /// Create shards, and move slots between them.
    #[command(subcommand)]
    Shards(cmd::shards::Command),
    /// Serve a read-only web page on 127.0.0.1, and print its address.
    Console(console::Args),
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodesCommand {
    /// Add a running, empty node to a cluster, and wait until it has caught up.
    Add(cmd::nodes::AddArgs),
    /// Remove a node from a cluster. It can return only with an empty directory.
    Remove(cmd::nodes::RemoveArgs),
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use idem_cli::manual;
    use idem_harness::docs::check_section;

    #[test]
    fn the_manual_equals_the_help() {
        let (page, program) = ("reference/idemctl.md", super::Cli::command());
        check_section(page, "overview", &manual::overview(&program));
        check_section(page, "shared flags", &manual::shared_flags(&program));
        check_section(page, "commands", &manual::sections(&program));
    }
}
