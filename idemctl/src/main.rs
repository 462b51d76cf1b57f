//! `idemctl` shows the state of running idemd servers, and resolves stuck operations. walctl reads their files.
//!
//! ```text
//! deployment ─▶ survey ──▶ health ─────────▶ status, console
//! (connects)    (asks every  (problems and next steps; no I/O)
//!                node)  └──▶ primary ──────▶ inspect, pending, resolve, replace, horizon, console
//!                            (retries through a failover)
//! ```
//!
//! # Invariants
//!
//! * idemctl is an ordinary client. COMPLETE and ABORT carry the owner token that idemctl has read, so the server
//!   rejects an answer about an older attempt. A person's decision names its attempts too, by their owner or by a time.
//! * Keys, results and all text from a server or a program are escaped before they are printed or served.
//! * The password goes only to the given addresses, to their voters, to their primaries and to their shards. A replica can announce any
//!   address, so idemctl never connects to one that it was not given.
//! * Each connection for an operation or a change first checks the deployment id.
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
mod deployment;
mod description;
mod dialer;
mod exit;
mod health;
mod horizon;
mod identity;
mod key_file;
mod label;
mod operation;
mod output;
mod port_forward;
mod primary;
mod result;
mod scan;
mod shards;
mod survey;
mod waiting;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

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
        error.exit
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
    // The redis crate builds its TLS settings from the default provider.
    let _ = idem_transport::crypto_provider().install_default();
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
