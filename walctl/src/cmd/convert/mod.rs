//! `walctl convert`: writes the last state of a directory of version 0.1.0 into a new one.
//!
//! The old log has no tombstones, and edits completed records in place. They therefore stay plain strings during the
//! replay, and become items only at its end.

mod old;
mod results;

use std::fs::{self, File};
use std::path::PathBuf;

use idem_engine::keyspace::ValueRef;
use idem_protocol::Deadline;
use idem_protocol::control::Role;
use idem_protocol::shard::Step;
use idem_protocol::slot::slot;
use idem_protocol::wal::Record;
use idem_wal::control::ControlFile;
use idem_wal::reader::snapshot;
use idem_wal::recovery::LogReport;

use self::old::Old;
use self::results::NewFiles;
use crate::exit::{Context, Error, Exit, Result};
use crate::log::{Log, Part};
use crate::new_directory::staging::{self, Staging};
use crate::new_directory::{origin, skip_epoch, write};
use crate::output::{Output, note, object};
use crate::source::Source;
use crate::state::{Key, State, Totals, string};
use crate::{marker, verdict};

const HELP: &str = "\
Stop the server first. NEW gets the last state of OLD, without its log. It keeps the deployment id and a shard's slots, so \
never start OLD again. Convert only the last primary, and give all other nodes empty directories.

A replica stays a replica, and a backup stays a backup. A key with a damaged or missing result stays, and gets IOERR \
(lost_results). The command needs up to twice the memory of the old server.

Example:
  walctl convert /var/lib/idemd --into /var/lib/idemd.converted";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory or backup of version 0.1.0.
    old: PathBuf,
    /// The new directory. It must not exist, or be empty.
    #[arg(long, value_name = "NEW")]
    into: PathBuf,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let source = &Source::of_any_version(&args.old)?;
    let refuse = |exit, problem: &str| Err(Error::Failed(exit, format!("{}: {problem}", args.old.display())));
    if source.is_live() {
        return refuse(
            Exit::Failed,
            "a server or a backup is running here; stop it first",
        );
    } else if !source.needs_conversion() {
        return refuse(
            Exit::Failed,
            "this is not data of version 0.1.0, so it needs no conversion",
        );
    }
    let staging = Staging::create(&staging::check_destination(&args.into, &args.old)?)?;
    let (scratch, tag) = (&staging.path.join("old"), write::random()?);
    let old = Old { source, scratch, tag };
    old.copy_log()?;
    let log = Source::of_any_version(scratch)?;
    let report = verdict::check(&log);
    report
        .findings
        .iter()
        .for_each(|finding| note!("{}", finding.message));
    let Some(known) = log
        .control()
        .filter(|known| !report.row.refuses() && known.committed <= report.end_lsn)
    else {
        let exit = if report.row.refuses() {
            report.verdict.into()
        } else {
            Exit::Rot
        };
        return refuse(
            exit,
            "the log is damaged; first repair it with walctl restore of version 0.1.0",
        );
    };
    if report.end_lsn.get() == 0 || log.pending_rewind().is_some() || args.old.join("next/control").exists() {
        return refuse(
            Exit::Failed,
            "this node has no log, or was replacing it; convert the last primary instead",
        );
    }
    let spill = File::create_new(scratch.join("spill")).context(scratch.display())?;
    let mut state = replay(&old, &spill, &log, &report)?;
    let storage = staging.storage()?;
    let mut files = NewFiles::new(&storage, state.lsn, state.time);
    let totals = move_results(&old, &spill, &mut state, &mut files)?;
    let mut origin = origin(&log, &state, 0, true)?;
    skip_epoch(&mut origin, totals.keys)?;
    fs::remove_dir_all(scratch).context(scratch.display())?;

    files.replace_items_of(&mut state)?;
    let mut control = write::write(&storage, &state, &origin)?;
    control.clock_offset_ms = known.clock_offset_ms;
    // Unlike a restore, a conversion loses no write.
    control.horizon_due = None;
    if known.role == Role::Replica {
        (control.role, control.primary_address) = (known.role, known.primary_address);
    }
    ControlFile::create(storage, control).context("writing the control file")?;
    if marker::exists(&args.old) {
        marker::create(&staging.path)?;
    }
    if source.is_live() {
        return refuse(
            Exit::Failed,
            "a server has started during the conversion; stop it and retry",
        );
    }
    staging.publish(source)?;
    note!(
        "converted into {}; if this was the last primary, give all other nodes empty directories",
        args.into.display()
    );
    out.print(&object! {
        lsn: state.lsn.get(),
        keys: totals.keys,
        digest: totals.digest.to_string(),
        lost_results: (totals.lost_results > 0).then_some(totals.lost_results),
    })?;
    Ok(Exit::Clean)
}

/// Builds the state that the old server would recover. Each completed record of the log becomes a stub.
fn replay(old: &Old<'_>, spill: &File, source: &Source, report: &LogReport) -> Result<State> {
    let mut state = State::new(source);
    if let Some(base) = &report.snapshot {
        snapshot::read(source, &base.name, None, &mut |raw, item| {
            state.keyspace.load(raw.time, raw.db, item)
        })
        .context(&base.name)?;
        (state.lsn, state.time) = (base.header.start_lsn, base.trailer.log_time);
        state.history.extend(
            base.trailer
                .history
                .iter()
                .filter(|epoch| epoch.first_lsn < state.lsn),
        );
    }
    let mut log = Log::open(source, state.lsn..report.end_lsn)?;
    while let Some(next) = log.next_record()? {
        let entry = next.context("reading the log")?;
        for mut part in entry.parts() {
            let mut value = Vec::new();
            if let Some((key, deadline, record)) = part.completed() {
                record.encode(&mut value);
                value = old
                    .spill(spill, part.db, key, &value)
                    .context(old.scratch.display())?;
                part.record = Record::StringPut {
                    key,
                    deadline,
                    value: &value,
                };
            }
            part.apply(&entry.raw, &mut state.keyspace);
        }
        state.apply_if(&entry, |_, _| false);
    }
    state.expect_same(state.lsn == report.end_lsn).map(|()| state)
}

/// Resolves all stubs, and moves the completed records with a deadline from the table to `files`.
fn move_results(old: &Old<'_>, spill: &File, state: &mut State, files: &mut NewFiles) -> Result<Totals> {
    let (mut totals, mut kept, mut entries) = (
        Totals::default(),
        State::new(old.source).keyspace,
        Vec::from_iter(state.live()),
    );
    entries.sort_unstable_by_key(|(_, entry)| Old::read_order(string(Some(entry.value()))));
    // A cleanup no longer deletes items one by one.
    let cleaning = state
        .keyspace
        .ownership()
        .and_then(|shard| shard.move_at(&[Step::Cleaning]));
    for (db, entry) in entries {
        let (key, mut deadline, mut value) = (entry.key(), entry.deadline(), Some(entry.value()));
        let (read, pairs): (_, Vec<_>);
        if string(value).starts_with(&old.tag) {
            read = old
                .read(spill, db, key, string(value))
                .context("reading a result")?;
            value = read.as_deref().map(ValueRef::String);
        }
        // Only an item can give IOERR, and an item needs a deadline.
        if value.is_none() && deadline.is_none() {
            deadline = Deadline::at(i64::MAX.unsigned_abs());
        }
        let found = Key {
            db,
            key,
            deadline,
            value,
            item: None,
        };
        totals.add(found);
        let mut record = Record::put(key, deadline, string(value));
        if let Some(ValueRef::Hash(hash)) = value {
            pairs = hash.iter().collect();
            record = Record::HashPut {
                key,
                deadline,
                fields: pairs[..].into(),
            };
        }
        if value.is_some() && Part::new(db, record).item().is_none() {
            kept.apply(state.lsn, state.time, db, &record);
        } else if cleaning.is_none_or(|open| !open.slots.contains(slot(key))) {
            files.push(found)?;
        }
    }
    if let Some(body) = &state.keyspace.ownership().map(|shard| shard.encode()) {
        kept.apply(state.lsn, state.time, 0, &Record::Ownership { body });
    }
    state.keyspace = kept;
    Ok(totals)
}
