//! `walctl restore`: makes a data directory from a backup, or from any directory at an earlier point.
//!
//! The command writes in place, so that it works in a mount point. [`idem_wal::recovery::unfinished`] keeps servers
//! out until it has ended.

mod args;
mod transfer;
mod url;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use idem_protocol::results::FileId;
use idem_wal::recovery::unfinished::{self, Step};
use idem_wal::recovery::{NullSink, Verdict, VerifyOptions, is_unused, verify_log};
use idem_wal::storage::{Dir, DiskStorage};

pub(crate) use self::args::Args;
use self::transfer::Transfer;
use crate::bucket::Download;
use crate::read::generations;
use crate::read::presence;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::terminal::output::{Output, confirm, note, object};
use crate::write::destination::{self, Destination};
use crate::write::new_directory::report::{self, NextSteps};
use crate::write::new_directory::{Prepared, count_keys, fill, prepare};
use crate::write::output_guard;

const DRY_RUN_NEXT: &str = "Next: repeat the command without --dry-run.";
/// A download is a valid backup of its moment, so nothing in it tells that the bucket has a later one.
const SALVAGE_LOSS: &str = "left behind: any newer copy in the bucket. This download has only the copy that the last restore from \
                            a URL has chosen; after --to-time, first repeat that restore without it";

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    args.point.note_time();
    match args.url() {
        Some(url) => from_bucket(args, url, out),
        None => from_directory(args, out),
    }
}

fn from_directory(args: &Args, out: &mut Output) -> Result<Exit> {
    let (source, skipped) = generations::pick(&args.backup, args.request().target)?;
    check_parent(args, &output_guard::check(&args.into, source.path())?)?;
    let later_records = match skipped {
        Some(skipped) => Some(format!(
            "left behind: the later records in {}; walctl merge can add them afterwards",
            skipped.display()
        )),
        None => args.is_salvage().then(|| SALVAGE_LOSS.to_owned()),
    };
    // A mistake in the path should not wait for the preview, which can take long.
    let destination = lock_if_present(&args.into)?;
    Restore::new(args, &source, later_records, destination).run(out)
}

fn from_bucket(args: &Args, url: &str, out: &mut Output) -> Result<Exit> {
    check_parent(args, &output_guard::check_outside_data_directories(&args.into)?)?;
    let existing = lock_if_present(&args.into)?;
    Download::with(url, args.request().target, |copy| {
        if args.dry_run {
            report::print(copy.summary(), DRY_RUN_NEXT, out)?;
            return Ok(Exit::Clean);
        }
        let destination = match existing {
            Some(destination) => destination,
            None => {
                DiskStorage::create(&args.into).context(args.into.display())?;
                lock_empty(&args.into)?
            }
        };
        let source = url::download(args, copy, &destination)?;
        Restore::new(args, &source, copy.later_records(), Some(destination)).run(out)
    })
}

fn check_parent(args: &Args, resolved: &Path) -> Result<()> {
    if !resolved.parent().is_some_and(Path::is_dir) {
        return Err(refusal(&args.into, "its parent directory does not exist"));
    }
    Ok(())
}

enum Attempt {
    Done,
    /// These files failed their check during the copy, so the reported loss was incomplete.
    FoundDamage(Vec<FileId>),
}

struct Restore<'a> {
    args: &'a Args,
    source: &'a Source,
    /// A sentence about newer generations or copies of the backup.
    later_records: Option<String>,
    /// `None` until the directory exists.
    destination: Option<Destination>,
    bad_files: BTreeSet<FileId>,
}

impl<'a> Restore<'a> {
    fn new(
        args: &'a Args,
        source: &'a Source,
        later_records: Option<String>,
        destination: Option<Destination>,
    ) -> Self {
        Restore {
            args,
            source,
            later_records,
            destination,
            bad_files: BTreeSet::new(),
        }
    }

    fn run(mut self, out: &mut Output) -> Result<Exit> {
        loop {
            let attempt = retry_if_overtaken(|| self.attempt(out));
            if attempt.is_err() {
                self.note_leftover();
                self.source.check_not_removed()?;
            }
            match attempt? {
                Attempt::Done => return Ok(Exit::Clean),
                Attempt::FoundDamage(files) => self.bad_files.extend(files),
            }
            note!("beginning again, to report what the damaged files have lost; the finished copies stay");
        }
    }

    fn attempt(&mut self, out: &mut Output) -> Result<Attempt> {
        let args = self.args;
        let source = self.source;
        let mut prepared = prepare(&args.request(), source, self.bad_files.clone())?;
        prepared.later_records.extend(self.later_records.clone());
        // `--yes` must not accept the files that have just been removed as a loss.
        source.check_not_removed()?;
        report::preview(source, &prepared);
        if args.dry_run {
            let summary = report::summary(&prepared, count_keys(&prepared)?, true, out);
            report::print(summary, DRY_RUN_NEXT, out)?;
            return Ok(Attempt::Done);
        }
        if prepared.loses_keys() && !args.yes {
            confirm("accept this loss")?;
        }

        let destination = self.create_destination()?;
        let transfer = Transfer::begin(args, source, destination, &prepared)?;
        let damaged = transfer.copy()?;
        if !damaged.is_empty() {
            return Ok(Attempt::FoundDamage(damaged));
        }
        let rebuilt_keys = fill(&destination.storage, &mut prepared)?;
        url::remove_download(&args.into)?;
        unfinished::finish_restore(&destination.storage).context(args.into.display())?;

        note!("restored into {}", args.into.display());
        let linked_bytes = if args.url().is_some() {
            0
        } else {
            transfer.linked_bytes
        };
        if !args.verifies() && linked_bytes > 0 {
            note!("older result files were linked without a check; walctl verify reads them");
        }
        let summary = report::summary(&prepared, rebuilt_keys, false, out)
            .and(object! { linked_bytes: (linked_bytes > 0).then_some(linked_bytes) });
        report::print(summary, &next_steps(&args.into, &prepared), out)?;
        Ok(Attempt::Done)
    }

    fn create_destination(&mut self) -> Result<&Destination> {
        let into = &self.args.into;
        let destination = match self.destination.take() {
            Some(destination) => destination,
            None => {
                if !into.exists() {
                    destination::create_like(into, self.source.path()).context(into.display())?;
                }
                lock_empty(into)?
            }
        };
        Ok(self.destination.insert(destination))
    }

    fn note_leftover(&self) {
        let Some(destination) = &self.destination else {
            return;
        };
        if destination.journal().is_ok_and(|journal| journal.is_some()) {
            note!(
                "{} is unfinished, so no server starts on it. Repeat the command; it keeps the finished copies",
                destination.path.display()
            );
        }
    }
}

fn lock_if_present(path: &Path) -> Result<Option<Destination>> {
    if !presence::exists(path)? {
        return Ok(None);
    }
    lock_empty(path).map(Some)
}

/// Locks a directory that is empty, or that holds only the work of an interrupted restore.
fn lock_empty(path: &Path) -> Result<Destination> {
    if !fs::metadata(path).context(path.display())?.is_dir() {
        return Err(refusal(path, "it is not a directory"));
    }
    let destination = Destination::lock(path)?;
    check_symlinks(&destination)?;
    match destination.journal()? {
        Some(journal) if journal.step == Step::Restoring => Ok(destination),
        Some(journal) => Err(refusal(
            path,
            &format!("it has an unfinished repair; repeat `{}`", journal.command),
        )),
        None => match destination.used_entry(has_unused_log(&destination))? {
            None => Ok(destination),
            Some(name) => Err(refusal(
                path,
                &format!(
                    "it is not empty (it has `{name}`); choose an empty directory, or repair this one with walctl repair"
                ),
            )),
        },
    }
}

/// A restore empties these directories. Root must not do that elsewhere on behalf of the destination's owner.
fn check_symlinks(destination: &Destination) -> Result<()> {
    let download = destination.path.join(args::DOWNLOAD_NAME);
    let below =
        |parent: &Path| [Dir::Wal, Dir::Snap, Dir::Results, Dir::Index].map(|dir| parent.join(dir.path()));
    for path in [below(&destination.path), below(&download)]
        .concat()
        .into_iter()
        .chain([download])
    {
        if path.is_symlink() && !fs::metadata(&path).is_ok_and(|target| target.uid() == destination.owner) {
            let problem = format!(
                "the symlink {} does not lead to a directory of the same owner",
                path.display()
            );
            return Err(refusal(&destination.path, &problem));
        }
    }
    Ok(())
}

/// A node that has started on a new disk creates a log while it waits for its cluster.
fn has_unused_log(destination: &Destination) -> bool {
    let report = verify_log(&destination.storage, &VerifyOptions::default(), &mut NullSink);
    report.verdict == Verdict::Clean && is_unused(&report)
}

fn refusal(path: &Path, problem: &str) -> Error {
    Error::failed(format!("cannot restore into {}: {problem}", path.display()))
}

fn next_steps(dir: &Path, prepared: &Prepared) -> String {
    let steps = NextSteps {
        dir,
        cluster: prepared.origin.cluster,
        shard: prepared.state.keyspace.ownership().map(Arc::as_ref),
        retains_deployment: prepared.retained_deployment.is_some(),
        waits_for_replica: false,
        merge: None,
    };
    steps.text()
}
