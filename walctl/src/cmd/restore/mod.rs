//! `walctl restore`: point-in-time recovery and repair, always into a new directory.
//!
//! The command builds the state and reports any loss. It then takes over the source's result files, writes those of the
//! log's tail, and ends with one snapshot and a new epoch.

mod args;
mod plan;
mod prepare;
mod rebuild;
mod report;
mod transfer;

use std::collections::BTreeSet;
use std::path::Path;

use idem_protocol::results::FileId;

pub(crate) use self::args::Args;
use self::prepare::{Prepared, prepare};
use self::report::Written;
use self::transfer::Transfer;
use crate::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::new_directory::staging::{self, Staging};
use crate::new_directory::write;
use crate::output::{Output, confirm, note};
use crate::source::Source;
use crate::state::Target;
use crate::{generations, progress};

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let source = generations::pick(&args.dir, args.point.target().unwrap_or(Target::Repair))?;
    let destination = staging::check_destination(&args.into, source.path())?;
    let mut bad_files = BTreeSet::new();
    loop {
        let attempt = retry_if_overtaken(|| restore(args, &source, &destination, &bad_files, out));
        if attempt.is_err() {
            staging::note_leftover(&destination);
            source.check_not_removed()?;
        }
        match attempt? {
            Attempt::Done(()) => return Ok(Exit::Clean),
            Attempt::FoundDamage(files) => bad_files.extend(files),
        }
        note!("beginning again, to report what the damaged files have lost; the finished copies stay");
    }
}

enum Attempt<T> {
    Done(T),
    /// These files failed their check during the copy, so the reported loss was incomplete.
    FoundDamage(Vec<FileId>),
}

fn restore(
    args: &Args,
    source: &Source,
    destination: &Path,
    bad_files: &BTreeSet<FileId>,
    out: &mut Output,
) -> Result<Attempt<()>> {
    let mut prepared = prepare(args, source, bad_files.clone())?;
    // `--yes` must not accept the files that have just been removed as a loss.
    source.check_not_removed()?;
    progress::finish();
    report::loss(source, &prepared);
    let written = if args.dry_run {
        Written {
            rebuilt_keys: rebuild::run(&prepared.state, &prepared.plan, &prepared.damage, None)?.keys,
            linked_bytes: 0,
        }
    } else {
        if prepared.loses_keys() && !args.yes {
            confirm("accept this loss")?;
        }
        let staging = Staging::create(destination)?;
        if args.verify {
            transfer::check_earlier_copies(&staging, &prepared.plan.kept)?;
        }
        match fill(&staging, source, &mut prepared) {
            Ok(Attempt::Done(written)) => staging.publish(source).map(|()| written)?,
            Ok(Attempt::FoundDamage(files)) => return Ok(Attempt::FoundDamage(files)),
            Err(Error::Failed(exit, message)) => {
                return Err(Error::Failed(exit, format!("{}: {message}", args.into.display())));
            }
            Err(overtaken) => return Err(overtaken),
        }
    };
    progress::finish();
    report::summary(args, &prepared, &written, out)?;
    Ok(Attempt::Done(()))
}

/// Writes the new directory.
fn fill(staging: &Staging, source: &Source, prepared: &mut Prepared) -> Result<Attempt<Written>> {
    let Prepared {
        state,
        origin,
        plan,
        damage,
        new_bytes,
        ..
    } = prepared;
    let transfer = Transfer::link(source, staging, &plan.kept).context("linking the result files")?;
    staging.require_space(*new_bytes + transfer.uncopied_bytes())?;
    let damaged = transfer.copy()?;
    if !damaged.is_empty() {
        return Ok(Attempt::FoundDamage(damaged));
    }
    let storage = staging.storage()?;
    let rebuilt = rebuild::run(state, plan, damage, Some(&storage))?;
    plan.update_catalog(state, &rebuilt.replacements);
    let control = write::write(&storage, state, origin)?;
    write::confirm_date(&storage, control)?;
    transfer.finish().context("moving the copied files")?;
    Ok(Attempt::Done(Written {
        rebuilt_keys: rebuilt.keys,
        linked_bytes: transfer.linked_bytes,
    }))
}
