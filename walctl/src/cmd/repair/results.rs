//! Replaces damaged result files. A snapshot lists each file's checksum, so a replacement is either exact or rejected.

use std::collections::BTreeSet;
use std::io::{self, Write};

use idem_protocol::Lsn;
use idem_protocol::results::{FileBuilder, FileOp, Item, ListedFile, Place};
use idem_results::{Params, inspect};
use idem_wal::recovery::LogReport;
use idem_wal::results::{are_present, is_lost, marks};
use idem_wal::storage::Dir;

use super::site::Site;
use crate::read::log::Log;
use crate::read::source::Source;
use crate::read::verdict;
use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::progress;
use crate::write::new_directory::plan::total_bytes;

/// The memory holds only the filters of the indexes that serve this many files.
const FILES_PER_INSPECTION: usize = 1024;

/// The damaged files that have no replacement.
#[derive(Default)]
pub(super) struct Unmended {
    pub(super) files: Vec<ListedFile>,
    /// A file has neither readable keys nor an index, so no server starts.
    pub(super) has_lost_keys: bool,
}

/// Which files a repair reads.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Search {
    /// The files that are missing, marked as damaged, or without keys.
    Suspects,
    /// The suspects, or all files if there is no suspect.
    UntilFound,
    All,
}

pub(super) fn mend(
    site: &mut Site,
    backups: &[Source],
    report: &LogReport,
    search: Search,
) -> Result<Unmended> {
    let own = site.own.clone();
    let without_keys = without_keys(&own, &report.live_files())?;
    let files = Vec::from_iter(verdict::live_files(&own, report));
    let is_suspect = |file: &&ListedFile| {
        without_keys.contains(file) || marks::is_set(&own, file.id) || !are_present(&own, &[**file])
    };
    let mut checked = Vec::from_iter(files.iter().filter(is_suspect).copied());
    if search == Search::All || (search == Search::UntilFound && checked.is_empty()) {
        checked = files;
    }
    progress::begin("checking result files", total_bytes(&checked));
    let mut unmended = Unmended::default();
    for file in checked {
        if !is_damaged(&own, &file)? {
            continue;
        }
        let is_replaced = replace(site, backups, &file)?;
        if !is_replaced {
            unmended.has_lost_keys |= without_keys.contains(&file);
            unmended.files.push(file);
        }
    }
    Ok(unmended)
}

fn without_keys(own: &Source, files: &[ListedFile]) -> Result<BTreeSet<ListedFile>> {
    let mut found = BTreeSet::new();
    for files in files.chunks(FILES_PER_INSPECTION) {
        // Each index stores its own hash key.
        for (file, fault) in inspect(own, files, Params::new([0; 16])).unknown {
            if fault.is_transient() {
                return Err(Error::failed(fault.to_string()));
            }
            found.insert(file);
        }
    }
    Ok(found)
}

/// A wrong permission is an error, because it is no reason to give up a file.
fn is_damaged(own: &Source, file: &ListedFile) -> Result<bool> {
    match own.check_result_file(file) {
        Ok(()) => Ok(false),
        Err(error) if error.kind() == io::ErrorKind::InvalidData || is_lost(&error) => Ok(true),
        Err(error) => Err(error).context(Dir::Results.join(&file.id.name())),
    }
}

/// Writes a file, and returns whether it has the listed checksum.
type Way = fn(&Source, &ListedFile, &mut dyn Write) -> Result<bool>;

/// Returns false if no source has the file. A backup has its newer results only as log.
fn replace(site: &mut Site, backups: &[Source], file: &ListedFile) -> Result<bool> {
    let own = site.own.clone();
    let copies = backups.iter().map(|backup| (backup, copy as Way));
    let logs = [&own].into_iter().chain(backups);
    for (source, way) in copies.chain(logs.map(|source| (source, replay as Way))) {
        if way(source, file, &mut io::sink())? {
            site.replace(Dir::Results, &file.id.name(), |new| {
                if way(source, file, new)? {
                    return Ok(());
                }
                let path = source.path().display();
                Err(Error::failed(format!("{path} has changed between two reads")))
            })?;
            return Ok(true);
        }
    }
    Ok(false)
}

fn copy(source: &Source, file: &ListedFile, new: &mut dyn Write) -> Result<bool> {
    source
        .copy_result_file(file, new)
        .context(format_args!("copying results/{}", file.id))
}

/// The same records give the same bytes.
fn replay(source: &Source, file: &ListedFile, new: &mut dyn Write) -> Result<bool> {
    // The first position can lie inside a transaction.
    let segments = source.segments()?;
    let Some(segment) = segments.into_iter().rfind(|first| *first <= Lsn::new(file.first)) else {
        return Ok(false);
    };
    let mut log = Log::open(source, segment..file.id.seal)?.salvage(true);
    let mut builder = FileBuilder::default();
    let mut ops = Vec::new();
    while let Some(next) = log.next_record()? {
        // The checksum shows whether a gap held an item.
        let Ok(entry) = next else { continue };
        for part in entry.parts() {
            let Some((key, deadline, record)) = part.item() else {
                continue;
            };
            let position = part.position(&entry.raw).get();
            let time = entry.raw.time;
            if file.spans(position) && Place::new(position, time, deadline).class == file.id.class {
                let mut value = Vec::new();
                record.encode(&mut value);
                let item = Item {
                    position,
                    time,
                    db: part.db,
                    key,
                    deadline,
                    value: &value,
                };
                builder.push(&item, &mut ops);
                append(&mut ops, new)?;
            }
        }
    }
    if builder.file().items != file.items {
        return Ok(false);
    }
    let rebuilt = builder.finish(file.id, &mut ops);
    append(&mut ops, new)?;
    Ok(rebuilt == *file)
}

fn append(ops: &mut Vec<FileOp>, new: &mut dyn Write) -> Result<()> {
    for op in ops.drain(..) {
        if let FileOp::Write { bytes, .. } = op {
            new.write_all(&bytes).context("writing a result file")?;
        }
    }
    Ok(())
}
