//! `walctl restore`: point-in-time recovery and repair, always into a new directory.
//!
//! The command builds the state and reports any loss. It then takes over the source's result files, writes those of the
//! log's tail, and ends with one snapshot and a new epoch.

mod plan;
mod rebuild;
mod transfer;

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use idem_cli::text::Time;
use idem_protocol::results::FileId;
use idem_protocol::wal::Record;
use idem_wal::recovery::restore::Origin;

use self::plan::{Plan, total_bytes};
use self::transfer::Transfer;
use crate::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::new_directory::staging::{self, Staging};
use crate::new_directory::{origin, skip_epoch, write};
use crate::output::{Output, note, object};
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
        match attempt.inspect_err(|_| staging::note_leftover(&destination))? {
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
}

struct Written {
    rebuilt_keys: u64,
    linked_bytes: Option<u64>,
}

fn restore(
    args: &Args,
    source: &Source,
    destination: &Path,
    bad_files: &BTreeSet<FileId>,
    out: &mut Output,
) -> Result<Attempt<()>> {
    let mut prepared = prepare(args, source, bad_files.clone())?;
    let Prepared {
        state,
        plan,
        loss,
        damage,
        ..
    } = &prepared;
    let verified = args.verify.then(|| state.totals()).transpose()?;
    let table_keys = state.live().filter(|(_, entry)| entry.item().is_none()).count() as u64;
    let kept_keys = plan.kept_keys(source, state);
    let new_bytes = write::required_bytes(state) + plan.written_bytes();
    progress::finish();
    report_loss(source, &prepared);

    let written = if args.dry_run {
        Written {
            rebuilt_keys: rebuild::run(state, plan, damage, None)?.keys,
            linked_bytes: None,
        }
    } else {
        if (!loss.is_empty() || !damage.lost_files.is_empty()) && !args.yes {
            confirm()?;
        }
        let staging = Staging::create(destination)?;
        if args.verify {
            transfer::check_earlier_copies(&staging, &plan.kept)?;
        }
        match fill(&staging, source, &mut prepared, new_bytes) {
            Ok(Attempt::Done(written)) => staging.publish(source).map(|()| written)?,
            Ok(Attempt::FoundDamage(files)) => return Ok(Attempt::FoundDamage(files)),
            Err(Error::Failed(exit, message)) => {
                return Err(Error::Failed(exit, format!("{}: {message}", args.into.display())));
            }
            Err(overtaken) => return Err(overtaken),
        }
    };
    progress::finish();

    let Prepared {
        state,
        origin,
        plan,
        loss,
        damage,
    } = prepared;
    let kept_deployment = match state.keyspace.ownership() {
        Some(shard) => Some(shard.layout.deployment),
        None => args.same_cluster.then_some(origin.cluster),
    };
    if !args.dry_run {
        note!("restored into {}", args.into.display());
        if !args.verify && written.linked_bytes > Some(0) {
            note!(
                "older result files were linked without a check; keep the source until walctl verify has passed on the new directory"
            );
        }
        if kept_deployment.is_none() {
            note!(
                "this is a new deployment, so running clients refuse it; restart them, and change a configured id"
            );
        }
    }
    out.print(&object! {
        lsn: state.lsn.get(),
        time_ms: out.is_json().then_some(state.time.get()),
        time: (!out.is_json()).then(|| Time::from(state.time).to_string()),
        epoch: origin.highest_epoch.saturating_add(1),
        keys: verified.as_ref().map_or(table_keys + kept_keys + written.rebuilt_keys, |totals| totals.keys),
        digest: verified.map(|totals| totals.digest.to_string()),
        node: (!args.dry_run).then(|| origin.node.to_string()),
        cluster: (!args.dry_run).then(|| origin.cluster.to_string()),
        deployment: kept_deployment.or((!args.dry_run).then_some(origin.cluster)).map(|id| id.to_string()),
        bytes: new_bytes + total_bytes(&plan.kept),
        linked_bytes: written.linked_bytes.filter(|bytes| *bytes > 0),
        damage_lsn: loss.first_damage.map(|lsn| lsn.get()),
        lost_ranges: loss.gap_count,
        dropped_records: loss.dropped,
        salvaged_records: loss.salvaged,
        lost_results: (damage.lost_results > 0).then_some(damage.lost_results),
        lost_files: (!damage.lost_files.is_empty()).then_some(damage.lost_files.len()),
        dry_run: args.dry_run.then_some(true),
    })?;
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
    Ok(Prepared {
        state,
        origin,
        plan,
        loss,
        damage,
    })
}

fn report_loss(
    source: &Source,
    Prepared {
        state, loss, damage, ..
    }: &Prepared,
) {
    // For an intact log, this report says that nothing is left behind. That would mislead beside a lost file.
    if damage.lost_files.is_empty() || !loss.is_empty() {
        loss.report();
    }
    damage.report_lost_files();
    if !damage.lost_files.is_empty() {
        note!("the operations in lost files could run again; another node or a backup may have these files");
    }
    if damage.lost_results > 0 {
        note!(
            "{} keys have lost their result; they stay and get IOERR until their deadline",
            damage.lost_results
        );
    }
    // The source can be a stale backup, so this also holds when it is restored completely.
    note!(
        "the restored state ends at {}; a later operation is abandoned if its retry has created_at, and otherwise runs again",
        Time::from(state.time)
    );
    if source.control().is_none() {
        note!("without a valid control file, walctl cannot detect missing segments at the end of the log");
    }
}

/// Writes the new directory. It needs `new_bytes` besides the kept files.
fn fill(
    staging: &Staging,
    source: &Source,
    prepared: &mut Prepared,
    new_bytes: u64,
) -> Result<Attempt<Written>> {
    let Prepared {
        state,
        origin,
        plan,
        damage,
        ..
    } = prepared;
    let transfer = Transfer::link(source, staging, &plan.kept).context("linking the result files")?;
    staging.require_space(new_bytes + transfer.uncopied_bytes())?;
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
        linked_bytes: Some(transfer.linked_bytes),
    }))
}

fn confirm() -> Result<()> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Error::usage("nothing was written; add --yes to accept this loss"));
    }
    write!(io::stderr(), "walctl: accept this loss? [y/N] ").context("writing the prompt")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("reading the answer")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Error::usage("cancelled; nothing was written")),
    }
}
