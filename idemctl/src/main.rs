//! `idemctl` shows the state of running idemd servers, and resolves stuck operations. walctl reads their files.
//!
//! The crate `idem-tool-client` has the connections. Its survey asks every node, and its primary retries through a failover.
//!
//! ```text
//! survey ──▶ health ─────────▶ status, console
//!    │       (problems and next steps; no I/O)
//!    └─────▶ primary ────────▶ inspect, pending, resolve, replace, horizon, console
//! ```
//!
//! # Invariants
//!
//! * idemctl is an ordinary client. COMPLETE and ABORT carry the owner token that idemctl has read, so the server
//!   rejects an answer about an older attempt. A person's decision names its attempts too, by their owner or by a time.
//! * Keys, results and all text from a server or a program are escaped before they are printed or served.
//! * Data goes to stdout, everything else to stderr.
//!
//! # Deliberately absent
//!
//! A command that deletes a completed record, and any write from the console.

#![forbid(unsafe_code)]

mod choices;
mod cli;
mod cluster;
mod cmd;
mod confirm;
mod console;
mod description;
mod exit;
mod health;
mod horizon;
mod key_file;
mod label;
mod operation;
mod output;
mod result;
mod scan;
mod shards;
mod suggest;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use idem_tool_client::port_forward;

use cli::{Cli, Command, NodesCommand};
use exit::{Error, Exit, Result};
use output::{Output, note};

fn main() -> ExitCode {
    idem_cli::exit_on_signals_as_process_1();
    let cli = match Cli::try_parse().map_err(idem_options::without_secrets) {
        Ok(cli) => cli,
        Err(error) => return ExitCode::from(idem_options::print_flag_error(&error)),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime
        .map_err(Error::context("starting the runtime"))
        .and_then(|runtime| {
            let result = tokio::task::LocalSet::new().block_on(&runtime, run(cli));
            // A name lookup that hangs must not delay the exit.
            runtime.shutdown_background();
            result
        });
    port_forward::close_all();
    let exit = result.unwrap_or_else(|error| {
        note(&error);
        error.kind.into()
    });
    ExitCode::from(exit as u8)
}

async fn run(cli: Cli) -> Result<Exit> {
    let out = Output { is_json: cli.json };
    if let Some(what) = &cli.generate {
        let text = idem_options::generate(Cli::command(), what);
        out.text(
            text.ok_or_else(|| Error::wrong_flag(format!("cannot generate `{what}`; see idemctl --help")))?,
        )?;
        return Ok(Exit::Fine);
    }
    match cli
        .command
        .ok_or_else(|| Error::wrong_flag("no command given; see idemctl --help"))?
    {
        Command::Status(args) => cmd::status::run(args, out).await,
        Command::Inspect(args) => cmd::inspect::run(args, out).await,
        Command::Key(args) => cmd::key::run(&args, out),
        Command::Pending(args) => cmd::pending::run(args, out).await,
        Command::Resolve(args) => cmd::resolve::run(args, out).await,
        Command::Replace(args) => cmd::replace::run(args, out).await,
        Command::Horizon(args) => cmd::horizon::run(args, out).await,
        Command::Failover(args) => cmd::failover::run(args, out).await,
        Command::Nodes(NodesCommand::Add(args)) => cmd::nodes::add(args, out).await,
        Command::Nodes(NodesCommand::Remove(args)) => cmd::nodes::remove(args, out).await,
        Command::Shards(command) => cmd::shards::run(command, out).await,
        Command::Console(args) => console::run(args, out).await,
    }
}
