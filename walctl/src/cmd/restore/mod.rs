//! `walctl restore`: point-in-time recovery and repair, always into a new directory.
//!
//! The command builds the state and reports any loss. It then writes the state as result files and one snapshot,
//! followed by a new epoch.

pub(super) mod staging;
pub(super) mod write;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use idem_cli::text::Time;
use idem_protocol::wal::Record;
use idem_protocol::{ClusterId, Epoch, HistoryEntry, Lsn, NodeId};
use idem_wal::recovery::epoch_start_bytes;
use idem_wal::recovery::restore::Origin;

use self::staging::Staging;
use self::write::random;
use super::convert::results::NewFiles;
use crate::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::output::{Output, note, object};
use crate::progress;
use crate::source::Source;
use crate::state::{self, Built, Point, State, Target};

const HELP: &str = "\
With --to-time or --to-lsn, NEW gets the exact state at that point. A data directory reaches back to the end of its \
older snapshot, or to lsn 0 while it has all segments. Use walctl archive to reach further back.

Without a point, restore recovers as much as possible. DIR may be damaged, incomplete or without a control file. \
Restore applies every record up to the first damage, and every readable IDEM record after it. It needs the log from \
lsn 0, or a snapshot with its log. Without either, it exits with 5 and names the missing range.

Restore first reports two kinds of loss. Lost ranges are missing or unreadable (lost_ranges). Records left behind \
are readable but not applied (dropped_records). A loss needs confirmation, or --yes when there is no terminal.

NEW gets new result files. The results of a damaged or missing file come from the log, if DIR still has that \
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
    /// A data directory or archive.
    dir: PathBuf,
    /// The new data directory. It must not exist, or be empty.
    #[arg(long, value_name = "NEW")]
    into: PathBuf,
    #[command(flatten)]
    point: Point,
    /// Keep the cluster id. Use this only when the old cluster is permanently gone.
    #[arg(long)]
    same_cluster: bool,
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
    retry_if_overtaken(|| restore(args, &source, &destination, out))?;
    Ok(Exit::Clean)
}

fn restore(args: &Args, source: &Source, destination: &Path, out: &mut Output) -> Result<()> {
    let built = state::build(source, args.point.target().unwrap_or(Target::Repair))?;
    let mut origin = origin(source, &built.state, built.highest_epoch, args.same_cluster)?;
    let Built { mut state, loss, .. } = built;
    let kept_deployment = match state.keyspace.ownership() {
        Some(shard) => Some(shard.layout.deployment),
        None => args.same_cluster.then_some(origin.cluster),
    };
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
    let mut totals = state.totals()?;
    if state.take_from_log(&totals.damaged_files)? {
        totals = state.totals()?;
    }
    let (lost_results, lost_files) = (totals.lost_results, totals.lost_files.len());
    if args.same_cluster && !state.keyspace.catalog().is_empty() {
        skip_epoch(&mut origin, 0)?;
    }
    progress::finish();
    if lost_files == 0 || !loss.is_empty() {
        loss.report();
    }
    totals.report_lost_files();
    if lost_files > 0 {
        note!("the operations in lost files could run again; another node or a backup may have these files");
    }
    if lost_results > 0 {
        note!("{lost_results} keys have lost their result; they stay and get IOERR until their deadline");
    }
    // The source can be a stale backup, so this also holds when it is restored completely.
    note!(
        "the restored state ends at {}; a later operation is abandoned if its retry has created_at, and otherwise runs again",
        Time::from(state.time)
    );
    if source.control().is_none() {
        note!("without a valid control file, walctl cannot detect missing segments at the end of the log");
    }
    let bytes = write::required_bytes(&state) + totals.item_bytes;
    if !args.dry_run {
        if (!loss.is_empty() || lost_files > 0) && !args.yes {
            confirm()?;
        }
        let staging = Staging::create(destination, bytes)?;
        let storage = staging.storage()?;
        let mut write = || {
            let mut files = NewFiles::new(&storage, Lsn::ZERO, state.time);
            let written = state.each_key(None, |key| key.item.map_or(Ok(()), |_| files.push(key)))?;
            state.expect(written.digest == totals.digest)?;
            let control = write::write(&storage, &mut state, files, &origin)?;
            write::confirm_date(&storage, control)
        };
        write().map_err(|error| match error {
            Error::Failed(exit, message) => {
                Error::Failed(exit, format!("{}: {message}", args.into.display()))
            }
            overtaken => overtaken,
        })?;
        staging.publish(source)?;
        note!("restored into {}", args.into.display());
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
        keys: totals.keys,
        digest: totals.digest.to_string(),
        node: (!args.dry_run).then(|| origin.node.to_string()),
        cluster: (!args.dry_run).then(|| origin.cluster.to_string()),
        deployment: kept_deployment.or((!args.dry_run).then_some(origin.cluster)).map(|id| id.to_string()),
        bytes: bytes,
        damage_lsn: loss.first_damage.map(|lsn| lsn.get()),
        lost_ranges: loss.gap_count,
        dropped_records: loss.dropped,
        salvaged_records: loss.salvaged,
        lost_results: (lost_results > 0).then_some(lost_results),
        lost_files: (lost_files > 0).then_some(lost_files),
        dry_run: args.dry_run.then_some(true),
    })
}

/// Chooses the new ids, and finds the highest epoch that any file of the source mentions.
pub(super) fn origin(
    source: &Source,
    state: &State,
    highest_epoch: u64,
    same_cluster: bool,
) -> Result<Origin> {
    let cluster = if same_cluster {
        let known = source.identity().map(|(cluster, _)| cluster).or(state.cluster);
        known.ok_or_else(|| Error::usage("--same-cluster: no readable file contains the cluster id"))?
    } else {
        ClusterId(random()?)
    };
    let highest_epoch = source
        .headers()
        .map(|header| header.epoch.number)
        .chain(source.control().map(|control| control.newest_epoch.number))
        .chain(state.history.last().map(|entry| entry.epoch.number))
        .fold(highest_epoch, u64::max);
    Ok(Origin {
        node: NodeId(random()?),
        cluster,
        lsn: state.lsn,
        log_time: state.time,
        last_record_crc: state.last_crc,
        history: state.history.clone(),
        highest_epoch,
    })
}

/// Inserts an epoch whose log is not kept. It has positions for this many items and their Seals.
///
/// Any other node of the cluster then needs a full copy. It must not resume: its items have other positions, so a tombstone
/// would hide the wrong one.
pub(super) fn skip_epoch(origin: &mut Origin, items: u64) -> Result<()> {
    origin.highest_epoch = origin.highest_epoch.saturating_add(1);
    let epoch = Epoch {
        number: origin.highest_epoch,
        nonce: getrandom::u64().context("reading random bytes")?,
    };
    origin.history.push(HistoryEntry {
        epoch,
        node: origin.node,
        first_lsn: origin.lsn,
    });
    origin.lsn = origin.lsn.plus(epoch_start_bytes() + 2 * items);
    Ok(())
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
