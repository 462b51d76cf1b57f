//! `walctl` inspects, backs up and restores `idemd` data directories.
//!
//! An *lsn* is a position in the log, counted in record bytes. The *verdict* is the result of the server's recovery
//! check. A directory is *live* while a server holds its lock.
//!
//! ```text
//! source::Source ─▶ log::Log ─────▶ state::build ─▶ replay, pending, restore, repair
//! (read-only)       (the iterator)
//!      │                └─────────▶ dump, history, stat, diff, verify --deep
//!      └──────────▶ verdict ──────▶ verify
//! ```
//!
//! | folder | job |
//! |---|---|
//! | `cmd` | the command line, and one module for each command |
//! | `bucket` | copies in object storage |
//! | `write` | writing a directory |
//! | `read` | reading a directory |
//! | `terminal` | arguments, output and exit codes |
//!
//! # Invariants
//!
//! * Only `repair` and `prune` change a directory that has data, and they hold the server's lock.
//!   [`read::source::Source`] cannot write, and [`write::output_guard`] checks every output path.
//! * Data goes to stdout, everything else to stderr. A closed pipe is not an error.
//! * Reading the log needs memory only for its largest frame. A [`read::state`] keeps no older completed record in memory.
//!
//! # Deliberately absent
//!
//! walctl has no parser and no state machine of its own. It uses the server's reader, verdict and `apply`.

#![forbid(unsafe_code)]

mod bucket;
mod cmd;
mod read;
mod terminal;
mod write;

use std::process::ExitCode;

use clap::FromArgMatches;

use cmd::cli::{Cli, Command};
use terminal::exit::{Error, Exit, Result};
use terminal::output::{Output, note};
use terminal::progress;

fn main() -> ExitCode {
    idem_cli::exit_on_signals_as_process_1();
    let parsed = cmd::cli::command()
        .try_get_matches()
        .and_then(|matches| Cli::from_arg_matches(&matches));
    let cli = match parsed.map_err(idem_options::without_secrets) {
        Ok(cli) => cli,
        Err(error) => return ExitCode::from(idem_options::print_flag_error(&error)),
    };
    // A backup must continue while its stderr is blocked. The other commands have a reader, who must get every message.
    let is_fetch = matches!(cli.command, Some(Command::Fetch(_)));
    let _flush = is_fetch.then(|| idem_stderr::start(|message| note!("{message}")));
    let mut out = Output::new(cli.json);
    let result = run(&cli, &mut out);
    idem_tool_client::port_forward::close_all();
    progress::finish();
    let flushed = out.flush();
    let exit = result
        .and_then(|exit| flushed.map(|()| exit))
        .unwrap_or_else(|error| {
            idem_stderr::write_last(&format!("walctl: {error}\n"));
            error.exit()
        });
    ExitCode::from(exit as u8)
}

fn run(cli: &Cli, out: &mut Output) -> Result<Exit> {
    if let Some(what) = &cli.generate {
        let unknown = || {
            Error::Failed(
                Exit::WrongFlag,
                format!("cannot generate `{what}`; see walctl --help"),
            )
        };
        out.text(idem_options::generate(cmd::cli::command(), what).ok_or_else(unknown)?)?;
        return Ok(Exit::Clean);
    }
    match &cli.command {
        Some(Command::Verify(args)) => cmd::verify::run(args, out),
        Some(Command::Dump(args)) => cmd::dump::run(args, out),
        Some(Command::History(args)) => cmd::history::run(args, out),
        Some(Command::Pending(args)) => cmd::pending::run(args, out),
        Some(Command::Stat(args)) => cmd::stat::run(args, out),
        Some(Command::Snapshot(args)) => cmd::snapshot::run(args, out),
        Some(Command::Replay(args)) => cmd::replay::run(args, out),
        Some(Command::Restore(args)) => cmd::restore::run(args, out),
        Some(Command::Bootstrap(args)) => cmd::bootstrap::run(args, out),
        Some(Command::Merge(args)) => cmd::merge::run(args, out),
        Some(Command::Repair(args)) => cmd::repair::run(args, out),
        Some(Command::Prune(args)) => cmd::prune::run(args, out),
        Some(Command::Init(args)) => cmd::init::run(args, out),
        Some(Command::Diff(args)) => cmd::diff::run(args, out),
        Some(Command::Fetch(args)) => cmd::fetch::run(args, out),
        None => Err(Error::Failed(
            Exit::WrongFlag,
            "no command given; see walctl --help".to_owned(),
        )),
    }
}
