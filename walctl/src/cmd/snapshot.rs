//! `walctl snapshot`: checks one snapshot file and prints its contents.

use std::collections::BTreeMap;
use std::path::PathBuf;

use idem_cli::text::Time;
use idem_engine::keyspace::ValueRef;
use idem_protocol::results::ListedFile;
use idem_protocol::snapshot::{SnapshotHeader, SnapshotItem, SnapshotTrailer};
use idem_protocol::wal::parse_snapshot_name;
use idem_wal::reader::snapshot::read_file;
use idem_wal::reader::{HeaderPage, SnapshotProblem};
use idem_wal::storage::StorageFile;

use crate::exit::{Context, Error, Exit, Result};
use crate::line::Line;
use crate::log::Part;
use crate::output::{Object, Output, object};
use crate::progress;
use crate::source::SourceFile;

const HELP: &str = "\
This command checks the file on its own. Use walctl verify to check that a snapshot matches its log. An item of the type \
spilled names its place in a result file; walctl replay --key shows its result.

The exit code is 4 for a corrupt file, 6 for a newer format and 9 for a read error.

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
        return Err(Error::usage(format!(
            "{} is a segment; use walctl dump",
            args.file.display()
        )));
    }
    let name = args.file.file_name().unwrap_or_default().to_string_lossy();
    let bytes = file.len().context(args.file.display())?;
    progress::add_total(bytes);
    let (mut header, mut items, mut printed) = (Object::default(), 0u64, Ok(()));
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
            printed = match *item {
                SnapshotItem::Record(record) => {
                    out.print(&Line::new(raw, Part::new(raw.db, record), args.values))
                }
                SnapshotItem::Spilled {
                    key,
                    deadline,
                    reference,
                } => Line::with_value(
                    raw.db,
                    key,
                    deadline,
                    ValueRef::Spilled(reference),
                    false,
                    |mut line| {
                        line.position = Some((raw.lsn, raw.time));
                        out.print(&line)
                    },
                ),
            };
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
        SnapshotProblem::NewerFormat(_) | SnapshotProblem::OtherCluster(_) => (Exit::Foreign, None, None),
    };
    let (expected, found) = crcs.unzip();
    (
        exit,
        object! { reason: problem.to_string(), offset: offset, expected_crc: expected, found_crc: found },
    )
}
