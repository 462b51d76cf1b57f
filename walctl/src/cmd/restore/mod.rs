//! `walctl restore`: point-in-time recovery and repair, always into a new directory.
//!
//! The command builds the state and reports any loss. It then takes over the source's result files, writes those of the
//! log's tail, and ends with one snapshot and a new epoch.

mod plan;
mod rebuild;
mod report;
mod transfer;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use idem_protocol::results::FileId;
use idem_protocol::wal::Record;
use idem_wal::recovery::restore::Origin;

use self::plan::Plan;
use self::transfer::Transfer;
use crate::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::new_directory::staging::{self, Staging};
use crate::new_directory::{origin, skip_epoch, write};
use crate::output::{Output, note};
use crate::progress;
use crate::source::Source;
use crate::state::{self, Built, Loss, Point, State, Target, Totals};

const HELP: &str = "\
With --to-time or --to-lsn, NEW gets the exact state at that point. A data directory reaches back to the end of its \
older snapshot, or to lsn 0 while it has all segments. A backup of walctl fetch reaches further back.

Without a point, restore recovers as much as possible. DIR may be damaged, incomplete or without a control file. \
Restore applies every record up to the first damage, and every readable IDEM record after it. It needs the log from \
lsn 0, or a snapshot with its log. Without either, it exits with 5 and names the missing range.

Restore first reports two kinds of loss. Lost ranges are missing or unreadable (lost_ranges). Records left behind \
are readable but not applied (dropped_records). A loss needs confirmation, or --yes when there is no terminal.

Within one mount, NEW gets hard links to the result files and the index of DIR, so the time and the space depend only on \
the log after the snapshot. Restore does not read the snapshot's files, and keys then includes their expired records. If such a \
file is damaged, the server answers IOERR until it has an intact copy, or refuses to start if the keys are unreadable too. \
--verify reads all files first.

On another mount, restore copies and checks each file. After an interruption, repeat the command: it keeps the finished \
copies in NEW.restore-tmp.

If restore finds a damaged or missing file, its results come from the log, if DIR still has that \
part. Otherwise the key stays, and gets IOERR (lost_results). A lost result needs no confirmation, because the \
operation cannot run again. A file whose keys are missing too is a loss that needs confirmation (lost_files).

DIR is never changed. NEW appears only when it is complete. It gets the owner and mode of DIR, a new node id, a new \
cluster id and a higher epoch. A restored shard owns no slot until idemctl shards adopt.

The report names the deployment that NEW will serve. It is a new one, except with --same-cluster and for a shard. Running \
clients refuse a new deployment: restart them, and change a configured deployment id.

Examples:
  walctl restore /var/lib/idemd --into /var/lib/idemd.restored
  walctl restore /mnt/backup/idemd --into /srv/new --to-time 2026-01-31T14:05:00+01:00";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory or backup.
    dir: PathBuf,
    /// The new data directory. It must not exist, or be empty.
    #[arg(long, value_name = "NEW")]
    into: PathBuf,
    #[command(flatten)]
    point: Point,
    /// Keep the cluster id. Use this only when the old cluster is permanently gone.
    #[arg(long)]
    same_cluster: bool,
    /// Read and check every result file, and report the digest of all keys.
    #[arg(long)]
    verify: bool,
    /// Print the report and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Accept the reported loss without asking.
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let source = Source::directory(&args.dir)?;
    let destination = staging::check_destination(&args.into, &args.dir)?;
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

/// A state that is ready to be written.
struct Prepared {
    state: State,
    origin: Origin,
    plan: Plan,
    loss: Loss,
    /// The totals of the damaged result files.
    damage: Totals,
    /// The totals of the whole state, with `--verify`.
    verified: Option<Totals>,
    /// The keys in the new snapshot and in the kept files.
    kept_keys: u64,
    /// The space that the new directory needs besides the kept files.
    new_bytes: u64,
}

impl Prepared {
    fn loses_keys(&self) -> bool {
        !self.loss.is_empty() || !self.damage.lost_files.is_empty()
    }
}

struct Written {
    rebuilt_keys: u64,
    linked_bytes: u64,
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
            report::confirm()?;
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

/// Builds the state, and finds its loss. Only reads.
fn prepare(args: &Args, source: &Source, mut bad_files: BTreeSet<FileId>) -> Result<Prepared> {
    let built = state::build(source, args.point.target().unwrap_or(Target::Repair))?;
    let mut origin = origin(source, &built.state, built.highest_epoch, args.same_cluster)?;
    let Built { mut state, loss, .. } = built;
    if let Some(old) = state.keyspace.ownership() {
        if args.same_cluster {
            return Err(Error::usage(
                "--same-cluster: a restored shard needs a new id, because its slots may have moved",
            ));
        }
        let body = &old.restored(origin.cluster, state.lsn).encode();
        note!(
            "the restored shard owns no slot; start it, and run `idemctl shards adopt ITS_ADDR --replaces {} --to LIVING_SHARD`",
            old.restored_from.unwrap_or(old.shard)
        );
        if !old.forgotten().is_empty() {
            note!("this old copy may lack all keys of the slots {}", old.forgotten());
        }
        state
            .keyspace
            .apply(state.lsn, state.time, 0, &Record::Ownership { body });
    }
    if args.same_cluster && !state.keyspace.catalog().is_empty() {
        skip_epoch(&mut origin, 0)?;
    }
    if args.verify {
        bad_files.extend(plan::find_damaged(source, &state));
    }
    plan::seal_open_span(&mut state);
    let mut plan = Plan::new(source, &state, loss.first_damage, &bad_files);
    let unreadable = state.hide_replaced_items(&plan.kept)?;
    plan.rewrite(unreadable);
    let damaged = plan.damaged(&state);
    state.take_from_log(&damaged)?;
    let damage = state.each_item_of(&damaged, |_| Ok(()))?;
    let snapshot_keys = state.live().filter(|(_, entry)| entry.item().is_none()).count() as u64;
    Ok(Prepared {
        verified: args.verify.then(|| state.totals()).transpose()?,
        kept_keys: snapshot_keys + plan.kept_keys(source, &state),
        new_bytes: write::required_bytes(&state) + plan.written_bytes(),
        state,
        origin,
        plan,
        loss,
        damage,
    })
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
