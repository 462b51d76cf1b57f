//! `walctl snapshot`: checks one snapshot file and prints its contents.

use std::collections::BTreeMap;
use std::path::PathBuf;

use idem_cli::text::Time;
use idem_protocol::results::ListedFile;
use idem_protocol::snapshot::{SnapshotHeader, SnapshotItem, SnapshotTrailer};
use idem_protocol::wal::{RawRecord, parse_snapshot_name};
use idem_wal::reader::snapshot::read_file;
use idem_wal::reader::{HeaderPage, SnapshotProblem};
use idem_wal::storage::StorageFile;

use crate::read::line::Line;
use crate::read::log::Part;
use crate::read::source::SourceFile;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Object, Output, object};
use crate::terminal::progress;

const HELP: &str = "\
This command checks the file on its own. Use walctl verify to check that a snapshot matches its log. Completed records with a \
deadline are in the result files that it lists; walctl replay shows them.

The exit code is 4 for a corrupt file, 6 for another format and 9 for a read error.

Example:
  walctl snapshot /var/lib/idemd/snap/00000000000000004096.snap --items";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The snapshot file.
    file: PathBuf,
    /// Also print the items, in the format of walctl dump.
    #[arg(long)]
    items: bool,
    /// With --items: also print the values.
    #[arg(long, requires = "items")]
    values: bool,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let file = SourceFile::at(&args.file)?;
    if HeaderPage::read(&file).is_ok_and(|page| page.first.is_ok()) {
        return Err(Error::failed(format!(
            "{} is a segment; use walctl dump",
            args.file.display()
        )));
    }
    let name = args.file.file_name().unwrap_or_default().to_string_lossy();
    let bytes = file.len().context(args.file.display())?;
    progress::add_total(bytes);
    let mut header = Object::default();
    let mut items = 0u64;
    let mut printed = Ok(());
    let mut check_header = |found: &SnapshotHeader| {
        header = object! { cluster: found.cluster.to_string(), start_lsn: found.start_lsn.get() };
        if parse_snapshot_name(&name).is_some_and(|start| start != found.start_lsn) {
            let what = "the file name does not match the start lsn".to_owned();
            return Err(SnapshotProblem::Damaged {
                what,
                offset: 0,
                crcs: None,
            });
        }
        Ok(())
    };
    let read = read_file(file, &name, &mut check_header, &mut |raw, item| {
        items += 1;
        if args.items && printed.is_ok() {
            printed = print_item(raw, *item, args.values, out);
        }
    });
    printed?;
    let (exit, details) = match &read {
        Ok(snapshot) => (
            Exit::Clean,
            describe_trailer(&snapshot.trailer).and(describe_files(&snapshot.files)),
        ),
        Err(problem) => describe_problem(problem),
    };
    let summary = object! { snapshot: name, valid: read.is_ok(), bytes: bytes, items: items };
    out.print(&summary.and(header).and(details))?;
    Ok(exit)
}

fn print_item(raw: &RawRecord<'_>, item: SnapshotItem<'_>, values: bool, out: &mut Output) -> Result<()> {
    let (name, json, text) = match item {
        SnapshotItem::Record(record) => return out.print(&Line::new(raw, Part::new(raw.db, record), values)),
        SnapshotItem::File(file) => (
            "File",
            object! { result_file: file.id.name(), items: file.items, deadline_ms: file.last_deadline.get() },
            format!(
                "results/{}  items {}  until {}",
                file.id,
                file.items,
                Time::from(file.last_deadline)
            ),
        ),
        SnapshotItem::Tombstone(item, _) => (
            "Tombstone",
            object! { position: item.position, class: item.class },
            format!("item {}  class {}", item.position, item.class),
        ),
        SnapshotItem::Hidden { first, last, below } => (
            "Hidden",
            object! { first_bucket: first.get(), last_bucket: last.get(), position: below },
            format!("buckets {}-{}  below {below}", first.get(), last.get()),
        ),
    };
    let json = object! { lsn: raw.lsn.get(), time_ms: raw.time.get(), name: name }.and(json);
    out.json_or_text(
        &json,
        format_args!(
            "{:>12}  {}  {name:19}  {text}",
            raw.lsn.get(),
            Time::from(raw.time)
        ),
    )
}

fn describe_trailer(trailer: &SnapshotTrailer) -> Object {
    let databases: BTreeMap<u8, u64> = trailer.databases.iter().copied().collect();
    object! {
        end_lsn: trailer.end_lsn.get(),
        log_time_ms: trailer.log_time.get(),
        log_time: Time::from(trailer.log_time).to_string(),
        epoch: trailer.epoch.number,
        nonce: format!("{:016x}", trailer.epoch.nonce),
        keys: databases.values().sum::<u64>(),
        databases: databases,
    }
}

fn describe_files(files: &[ListedFile]) -> Object {
    let bytes: u64 = files.iter().map(|file| file.bytes).sum();
    let any = !files.is_empty();
    object! { result_files: any.then_some(files.len()), result_file_bytes: any.then_some(bytes) }
}

fn describe_problem(problem: &SnapshotProblem) -> (Exit, Object) {
    let (exit, offset, crcs) = match problem {
        SnapshotProblem::Damaged { offset, crcs, .. } => (Exit::Rot, Some(offset), *crcs),
        SnapshotProblem::Unreadable { offset, .. } => (Exit::ReadError, Some(offset), None),
        SnapshotProblem::OtherFormat(_) | SnapshotProblem::OtherCluster(_) => (Exit::Foreign, None, None),
    };
    let (expected, found) = crcs.unzip();
    (
        exit,
        object! { reason: problem.to_string(), offset: offset, expected_crc: expected, found_crc: found },
    )
}
