//! The command line. Help, man pages and completions are generated from these definitions.

use std::fmt::Write;

use clap::{CommandFactory, Parser, Subcommand};

use crate::cmd;

const HELP: &str = "\
Only repair and prune change a directory that has data. Every other command works beside a running server. Data goes to stdout, everything \
else to stderr. An lsn is a position in the log, counted in bytes. In output and arguments, unprintable bytes are written \\xNN and a backslash is doubled.

Examples:
  walctl verify /var/lib/idemd
  walctl history /var/lib/idemd order:42
  walctl pending /var/lib/idemd --older-than 5m

Exit codes:
  0  success                     6  another cluster, node or format
  1  refusal or I/O error        7  the logs differ
  2  torn tail                   8  contradictory contents
  4  corrupt data                9  read error
  5  a file or range is missing 10  no current and complete backup
                                11  operations may have run twice
                                12  records may still be missing
                                64  a wrong flag or argument";

/// The commands as the help lists them.
const GROUPS: [(&str, &[&str]); 3] = [
    (
        "Read",
        &[
            "verify", "dump", "history", "pending", "stat", "snapshot", "replay", "diff",
        ],
    ),
    ("Back up", &["fetch"]),
    (
        "Recover",
        &["restore", "repair", "merge", "prune", "init", "bootstrap"],
    ),
];

/// The definition of the command line. clap has no headings for subcommands, so its template gets our own list.
pub(crate) fn command() -> clap::Command {
    let command = Cli::command();
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list += &format!("{heading}:\n");
        for name in names {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.expect("each listed command has a description");
            writeln!(list, "  {name:<9}  {about}").expect("a string takes any text");
        }
        list.push('\n');
    }
    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}{{after-help}}"
    ))
}

/// Inspect, back up and restore idemd data directories.
#[derive(Debug, Parser)]
#[command(name = "walctl", version, after_help = HELP, arg_required_else_help = true)]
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
    /// Check whether the server would start on a data directory.
    Verify(cmd::verify::Args),
    /// Print the log's records, one per line.
    Dump(cmd::dump::Args),
    /// Print the timeline of one key.
    History(cmd::history::Args),
    /// List operations that were begun and not completed, oldest first.
    Pending(cmd::pending::Args),
    /// Print statistics about the log.
    Stat(cmd::stat::Args),
    /// Check a snapshot file and print its contents.
    Snapshot(cmd::snapshot::Args),
    /// Rebuild the state from the files, and print its digest, print one key, or export all keys.
    Replay(cmd::replay::Args),
    /// Make a data directory from a backup, or from an earlier point in time.
    Restore(cmd::restore::Args),
    /// Restore before a node's start, unless its cluster exists. For init containers.
    Bootstrap(cmd::bootstrap::Args),
    /// Add the IDEM records of a directory or a backup to running servers.
    Merge(cmd::merge::Args),
    /// Repair a stopped server's damaged directory, or begin a new cluster with its last one.
    Repair(cmd::repair::Args),
    /// Remove the replaced and truncated parts of the log that a stopped server has saved.
    Prune(cmd::prune::Args),
    /// Begin the log of a new deployment, or prepare a replica.
    Init(cmd::init::Args),
    /// Compare the records of two directories.
    Diff(cmd::diff::Args),
    /// Keep a continuous backup of a server, a cluster or a shard.
    Fetch(cmd::fetch::Args),
}

#[cfg(test)]
mod tests {
    use idem_cli::manual;
    use idem_harness::docs::check_section;

    use super::{GROUPS, command};

    #[test]
    fn the_manual_equals_the_help() {
        let (page, program) = ("reference/walctl.md", command());
        check_section(page, "overview", &manual::overview(&program));
        check_section(page, "shared flags", &manual::shared_flags(&program));
        check_section(page, "commands", &manual::sections(&program));
    }

    #[test]
    fn the_help_lists_each_command_in_one_group() {
        let command = command();
        let mut all = Vec::from_iter(command.get_subcommands().map(clap::Command::get_name));
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        all.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, all);
    }
}
