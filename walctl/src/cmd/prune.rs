//! `walctl prune`: removes the old records that a server or a repair has put aside.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use idem_wal::recovery::cut_file_time;
use idem_wal::storage::{Dir, Storage};

use crate::read::marker;
use crate::read::source::Source;
use crate::read::verdict;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Output, confirm, note, object};
use crate::write::destination::Destination;

const HELP: &str = "\
A server and walctl repair keep what they replace or truncate, in diverged/ and in wal/cut-*.bin. No server needs these \
files, but they take space, and can hold a result that must be erased. They can also be the only copy of lost writes, so \
first run walctl merge on each log in diverged/. The command lists the files, and asks before it removes them.

Example:
  walctl prune /var/lib/idemd";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The data directory of a stopped server.
    dir: PathBuf,
    /// Print the list and remove nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let dir = args.dir.display();
    if marker::exists(&args.dir)? {
        return Err(Error::failed(format!(
            "{dir} is a backup, and has nothing to prune"
        )));
    }
    let destination = Destination::lock(&args.dir)?;
    let storage = &destination.storage;
    // Beside an unfinished or damaged log, the old files may be the better copy.
    if let Some(journal) = destination.journal()? {
        return Err(Error::failed(format!(
            "{dir} is unfinished; repeat `{}`",
            journal.command
        )));
    }
    let own = Source::locked(&args.dir)?;
    own.first_lsn()?;
    let report = verdict::check(&own);
    if !report.verdict.starts() {
        return Err(verdict::refusal(&own, &report));
    }

    let logs = storage.list(Dir::Diverged).context(&dir)?;
    let mut tails = storage.list(Dir::Wal).context(&dir)?;
    tails.retain(|name| cut_file_time(name).is_some());
    let mut paths = Vec::from_iter(logs.iter().map(|name| Dir::Diverged.join(name)));
    paths.extend(tails.iter().map(|name| Dir::Wal.join(name)));
    paths.iter().for_each(|path| note!("put aside: {path}"));
    if args.dry_run {
        note!("Next: repeat the command without --dry-run.");
        return Ok(Exit::Clean);
    }
    if !paths.is_empty() && !args.yes {
        confirm("remove these files, including any lost writes that you have not merged")?;
    }

    match fs::remove_dir_all(args.dir.join(Dir::Diverged.path())) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed.context(storage.describe(Dir::Diverged, ""))?,
    }
    for name in &tails {
        storage
            .remove(Dir::Wal, name)
            .context(storage.describe(Dir::Wal, name))?;
    }
    // A power loss must not bring an erased result back.
    for parent in [Dir::Root, Dir::Wal] {
        storage.sync_dir(parent).context(&dir)?;
    }
    out.print(&object! { removed: paths.len() })?;
    note!("Next: start the server.");
    Ok(Exit::Clean)
}
