//! The task runner of this workspace: `cargo xtask TASK`.
//!
//! Each task is a module that builds the programs it needs. A failed task prints one line and exits with 1.
//!
//! Deliberately absent: tasks that a plain `cargo` command already does.

#![forbid(unsafe_code)]
#![expect(
    clippy::disallowed_methods,
    reason = "a task is not a test, and its programs need no deadline"
)]

mod bench;
mod binaries;
mod ci;
mod conformance;
mod demo;
mod docs;
mod failure;
mod linearizability;
mod package;
mod packaging;
mod release;
mod search;
mod tidy;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use ci::Tier;
use failure::Failure;

const EXAMPLES: &str = "\
Examples:
  cargo xtask demo
  cargo xtask bench --only commands,latency --out results
  cargo xtask package --only deb,python
  cargo xtask docs
  cargo xtask tidy
  cargo xtask ci
  cargo xtask ci search --minutes 10";

/// Runs a task of this workspace.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    task: Option<Task>,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Show a primary and a replica, a torn completion and its recovery, a failover, and dead workers. Takes seconds
    /// after the build.
    Demo,
    /// Measure idemd beside Redis and PostgreSQL. `cargo xtask bench --help` lists the options.
    #[command(disable_help_flag = true)]
    Bench {
        /// Arguments for the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Check that the client libraries and the HTTP adapters behave alike. `cargo xtask conformance --help` lists the options.
    #[command(disable_help_flag = true)]
    Conformance {
        /// Arguments for the runner.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Let Porcupine check the replies of real clusters under faults. `cargo xtask linearizability --help` lists the options.
    #[command(disable_help_flag = true)]
    Linearizability {
        /// Arguments for the runner.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Build the documentation as a searchable site, into target/site. Needs mdbook.
    Docs,
    /// Build every artifact of a release, with checksums, into target/package.
    Package(package::Options),
    /// Check for import circles, violations of the server's floors, dead links, unused dependencies and differing versions.
    Tidy {
        /// First copy the version and the published names from Cargo.toml into the other files.
        #[arg(long)]
        fix: bool,
    },
    /// Run the checks of continuous integration.
    Ci {
        #[command(subcommand)]
        tier: Option<Tier>,
    },
}

fn main() -> ExitCode {
    let done = match Cli::parse().task {
        Some(Task::Demo) => demo::run(),
        Some(Task::Bench { arguments }) => bench::run(&arguments),
        Some(Task::Conformance { arguments }) => conformance::run(&arguments),
        Some(Task::Linearizability { arguments }) => linearizability::run(&arguments),
        Some(Task::Docs) => docs::run(),
        Some(Task::Package(options)) => package::run(&options),
        Some(Task::Tidy { fix: false }) => tidy::run(),
        Some(Task::Tidy { fix: true }) => tidy::fix().and_then(|()| tidy::run()),
        Some(Task::Ci { tier }) => ci::run(tier.unwrap_or_default()),
        None => Cli::command()
            .print_help()
            .map_err(Failure::io("printing the help")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("xtask: {failure}");
            ExitCode::FAILURE
        }
    }
}
