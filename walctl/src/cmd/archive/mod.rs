//! `walctl archive`: copies the synced log and its snapshots into a store.
//!
//! A store has the layout of a data directory. The command copies segments oldest first, then each snapshot after
//! its result files, and writes `control` last. Each file is synced and renamed before the next, so the next run can finish an interrupted one.

mod reframe;
mod store;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use idem_cli::text::now_ms;
use idem_protocol::Lsn;
use idem_protocol::control::Role;
use idem_protocol::results::ListedFile;
use idem_protocol::wal::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES, segment_name, snapshot_name};
use idem_wal::reader::snapshot::read_file;
use idem_wal::recovery::Verdict;
use idem_wal::results::{self, marks};
use idem_wal::storage::{Dir, Storage, StorageFile};

use self::store::Store;
use crate::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::log::{Cause, Event, Gap, Log};
use crate::output::{Output, note, object};
use crate::source::{Source, SourceFile};
use crate::{marker, output_guard, verdict};

const HELP: &str = "\
Each run copies the new segments, snapshots and result files, and the synced part of the newest segment. Run it from a timer, more \
often than the server writes wal-keep-bytes of log. It never removes files from STORE.

Every walctl command reads STORE like a data directory. idemd refuses to start in it; use walctl restore. After a failed run, \
walctl verify --max-age fails until a run succeeds.

Of a cluster node, archive copies only committed records. Any node of the cluster can continue STORE. No alert watches \
an archive. For a continuous backup, use walctl fetch.

Exit codes:
  5  the server removed log before it was archived; the rest was copied
  6  STORE belongs to another cluster, or DIR was restored
  7  DIR does not continue the log in STORE
Damage in DIR stops the copy there and gives the exit code of walctl verify. A damaged or missing result file gives 4, \
but does not stop the copy. Each run reports that file again, until DIR has an intact one or no longer lists it.

Examples:
  walctl archive /var/lib/idemd --into /mnt/backup/idemd
  walctl verify --deep /mnt/backup/idemd";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The data directory.
    dir: PathBuf,
    /// The archive. If it does not exist, it is created with the mode of DIR.
    #[arg(long, value_name = "STORE")]
    into: PathBuf,
    /// Accepted so that scripts can pass it to both restore and archive. Archiving never asks.
    #[arg(long = "yes", hide = true)]
    _yes: bool,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let result = update(args, out);
    if !matches!(result, Ok(Exit::Clean)) && output_guard::check(&args.into, &args.dir).is_ok() {
        // The run's own error matters more. The store may not even exist.
        let _ = marker::set_current_at(&args.into, marker::UNKNOWN);
    }
    result
}

fn update(args: &Args, out: &mut Output) -> Result<Exit> {
    let source = Source::directory(&args.dir)?;
    source.first_lsn()?;
    let mut store = Store::open(&args.into, &source)?;
    let (current_at_ms, damage) = retry_if_overtaken(|| archive(&source, &mut store))?;
    out.print(&object! {
        first_lsn: store.contents.first_lsn().ok().map(Lsn::get),
        end_lsn: store.end.map(Lsn::get),
        segments_copied: store.segments_copied,
        snapshots_copied: store.snapshots_copied,
        result_files_copied: Some(store.result_files_copied).filter(|count| *count > 0),
        bytes_copied: store.bytes_copied,
    })?;
    match damage {
        Some(error) => Err(error),
        None if store.has_new_hole => Ok(Exit::Hole),
        None if !store.damaged_results.is_empty() => Ok(Exit::Rot),
        None => marker::set_current_at(&args.into, current_at_ms).map(|()| Exit::Clean),
    }
}

/// Copies everything before the first damage in the source. Returns the time of the archived state, and that damage.
fn archive(source: &Source, store: &mut Store) -> Result<(u64, Option<Error>)> {
    let began_ms = now_ms();
    if source.pending_rewind().is_some() {
        return Err(Error::usage(
            "the log is being truncated; run the command again after the server has started",
        ));
    }
    // Listed before the verdict, so that each snapshot ends within the log that this run copies.
    let snapshots = source.snapshots()?;
    let report = verdict::check(source);
    let control = match (&report.control, report.verdict) {
        (_, Verdict::New) => return Err(source.no_log()),
        (None, _) | (_, Verdict::Foreign | Verdict::Bug) => return Err(verdict::refusal(source, &report)),
        (Some(control), _) => control,
    };
    let end = if report.live {
        verdict::await_sync(source, &report)?.synced
    } else {
        report.end_lsn
    };
    let end = match control.role {
        Role::ClusterNode => verdict::await_commit(source, end),
        Role::Primary | Role::Replica => end,
    };
    let copy_log = if store.next_header.is_some() {
        reframe::append
    } else {
        copy_segments
    };
    let gap = copy_log(source, store, end)?;
    // A full disk removes dead files that a snapshot still lists.
    let (live, base) = (
        BTreeSet::from_iter(report.live_files()),
        report.snapshot.as_ref().map(|base| base.header.start_lsn),
    );
    let is_expected = |file: &ListedFile| {
        live.contains(file) || Some(file.id.seal) >= base || results::file_bytes(source, file.id).is_ok()
    };
    let archived = store.contents.snapshots()?;
    for start in snapshots {
        if !archived.contains(&start) {
            copy_snapshot(source, store, start, &is_expected)?;
            continue;
        }
        // The source may have been repaired since the last run.
        for listed in results::listed_by(&store.contents, start)
            .into_iter()
            .flatten()
            .filter(is_expected)
        {
            copy_result_file(source, store, start, listed)?;
        }
    }
    store.write_control(control)?;
    let refusal = || report.row.refuses().then(|| verdict::refusal(source, &report));
    // Any other node may be stopped or cut off while its primary continues. Only its newest record proves a time.
    let current_at_ms = if report.live && control.role == Role::Primary {
        began_ms
    } else {
        began_ms.min(report.log_time.get())
    };
    let damage = gap.map(|gap| verdict::gap_error(source, &gap)).or_else(refusal);
    Ok((current_at_ms, damage))
}

/// A source segment whose frames were checked up to `valid_bytes`.
struct Segment {
    name: String,
    file: SourceFile,
    first: Lsn,
    end: Lsn,
    valid_bytes: u64,
}

/// Checks and copies the log up to `end`, starting with the store's newest segment. Stops at a gap and returns it.
fn copy_segments(source: &Source, store: &mut Store, end: Lsn) -> Result<Option<Gap>> {
    let from = store.contents.segments()?.pop().unwrap_or_default();
    let mut log = Log::open(source, from..Lsn::MAX)?;
    let mut current: Option<Segment> = None;
    let gap = loop {
        let frame = match log.next()? {
            Some(Event::Frame(frame)) => frame,
            Some(Event::Record(_)) => continue,
            Some(Event::Gap(gap)) if gap.cause == Cause::Retention => return Err(Error::Overtaken),
            Some(Event::Gap(gap)) => break Some(gap).filter(|gap| gap.from < end),
            None => break None,
        };
        if frame.offset == SEGMENT_HEADER_BYTES as u64 {
            let first = frame.header.lsn;
            let name = segment_name(first);
            if frame.file != Dir::Wal.join(&name) {
                let message = "the segment's name does not match its contents";
                break Some(Gap::new(Cause::Missing, frame.file, 0, first, message));
            }
            let file = open(source, Dir::Wal, &name)?;
            if let Some(finished) = current.replace(Segment {
                name,
                file,
                first,
                end: first,
                valid_bytes: frame.offset,
            }) {
                let bytes = finished.file.len().context(&finished.name)?;
                store.copy(Dir::Wal, &finished.name, &finished.file, bytes, 0)?;
                store.extend(finished.first, finished.end);
            }
        }
        let (Some(segment), Some(frame_end)) = (&mut current, frame.header.end().filter(|lsn| *lsn <= end))
        else {
            break None;
        };
        (segment.end, segment.valid_bytes) = (frame_end, frame.offset + frame.header.frame_bytes());
    };
    let is_trusted = |segment: &Segment| gap.as_ref().is_none_or(|gap| gap.from >= segment.end);
    if let Some(newest) = current.filter(|segment| Some(segment.end) > store.end && is_trusted(segment)) {
        // Without room for a seal, the verdict would report the copy as truncated.
        store.copy(
            Dir::Wal,
            &newest.name,
            &newest.file,
            newest.valid_bytes,
            FRAME_HEADER_BYTES as u64,
        )?;
        store.extend(newest.first, newest.end);
    }
    Ok(gap)
}

fn copy_snapshot(
    source: &Source,
    store: &mut Store,
    start: Lsn,
    is_expected: &dyn Fn(&ListedFile) -> bool,
) -> Result<()> {
    let name = snapshot_name(start);
    let file = open(source, Dir::Snap, &name)?;
    match read_file(
        open(source, Dir::Snap, &name)?,
        &name,
        &mut |_| Ok(()),
        &mut |_, _| {},
    ) {
        Ok(snapshot) if Some(snapshot.trailer.end_lsn) <= store.end => {
            for listed in snapshot.files.iter().filter(|file| is_expected(file)) {
                copy_result_file(source, store, start, *listed)?;
            }
            store.copy(Dir::Snap, &name, &file, snapshot.bytes, 0)?
        }
        Ok(_) => note!("skipped snap/{name}: it ends after the archived log"),
        Err(problem) => note!("skipped snap/{name}: {problem}"),
    }
    Ok(())
}

/// Copies a file that the snapshot at `start` lists, unless the store has it. Each run reports files without an intact copy.
fn copy_result_file(source: &Source, store: &mut Store, start: Lsn, listed: ListedFile) -> Result<()> {
    let (id, name) = (listed.id, listed.id.name());
    let archived_bytes = results::file_bytes(&store.contents, id).unwrap_or(0);
    let is_archived = archived_bytes >= listed.bytes && !marks::is_set(&store.disk, id);
    if is_archived || store.damaged_results.contains(&id) {
        return Ok(());
    }
    match source.open(Dir::Results, &name) {
        Ok(file) => {
            let bytes = file.len().context(source.describe(Dir::Results, &name))?;
            // A damaged file never replaces a copy, which may have more results.
            if (archived_bytes == 0 && bytes > 0) || source.check_result_file(&listed).is_ok() {
                // The mark comes first and goes last, so a killed run never leaves an unchecked copy without it.
                store.mark_damaged(id)?;
                store.copy(Dir::Results, &name, &file, bytes, 0)?;
            }
        }
        Err(_) if source.has_removed_snapshot(start) => return Err(Error::Overtaken),
        Err(error) if results::is_lost(&error) => {}
        Err(error) => return Err(error).context(source.describe(Dir::Results, &name)),
    }
    match store.contents.check_result_file(&listed) {
        Ok(()) => marks::clear(&store.disk, id),
        Err(error) => {
            store.damaged_results.insert(id);
            note!("results/{name} is missing or damaged: {error}; walctl verify names the affected keys");
        }
    }
    Ok(())
}

/// Opens a file that was just listed. Once open, it stays readable even if the server removes it.
fn open(source: &Source, dir: Dir, name: &str) -> Result<SourceFile> {
    match source.open(dir, name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && source.is_live() => Err(Error::Overtaken),
        other => other.context(source.describe(dir, name)),
    }
}
