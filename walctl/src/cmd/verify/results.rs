//! Checks the result files that the snapshots list, and names the keys of the damaged items.
//!
//! A damaged item does not stop a start. Only a file whose keys are unknown changes the verdict.

use std::collections::BTreeSet;

use idem_cli::text::Escaped;
use idem_protocol::results::{Item, ItemError, KeyEntry, ListedFile};
use idem_protocol::wal::snapshot_name;
use idem_results::{Params, ResultFile, has_keys, inspect};
use idem_wal::recovery::{Finding, LogReport, Row};
use idem_wal::results;
use idem_wal::storage::{Dir, Storage};

use crate::read::source::Source;
use crate::read::verdict;
use crate::terminal::exit::{Context, Result};
use crate::terminal::output::{Output, note, object};
use crate::terminal::progress;

/// Refuses the directory as a start does, if a live file has neither readable keys nor an index.
pub(super) fn check_keys(source: &Source, report: &mut LogReport) {
    if report.row.refuses() {
        return;
    }
    let mut files = report.live_files();
    // The filters of all files would need too much memory.
    files.retain(|file| !has_keys(source, file));
    let unknown = inspect(source, &files, Params::new([0; 16])).unknown;
    let is_transient = unknown.iter().any(|(_, fault)| fault.is_transient());
    let row = if is_transient {
        Row::ReadFailed
    } else {
        Row::DurableDataLost
    };
    for (file, reason) in unknown.iter().filter(|(file, _)| !source.has_removed_file(file)) {
        let finding = Finding::reason(
            row,
            format!("neither this file nor an index has its keys ({reason})"),
        );
        report
            .findings
            .insert(0, finding.at(Dir::Results, &file.id.name(), 0));
        (report.row, report.verdict) = (row, row.into());
    }
}

/// The live files. A backup also needs its dead files, because a restore to an earlier point reads them.
fn needed_files(source: &Source, log: &LogReport) -> BTreeSet<ListedFile> {
    let mut files = verdict::live_files(source, log);
    if source.is_backup() {
        match listed_files(source) {
            Ok(listed) => files.extend(listed),
            Err(error) => note!(
                "cannot read which files the snapshots list, so only the live ones are checked: {error}"
            ),
        }
    }
    files
}

/// The files that any snapshot lists, except those that the source has never copied.
fn listed_files(source: &Source) -> Result<Vec<ListedFile>> {
    let mut files = Vec::new();
    for start in source.snapshots()? {
        files.extend(results::listed_by(source, start).context(snapshot_name(start))?);
    }
    let present = results::list(source).context("results/")?;
    files.retain(|file| present.contains(&file.id));
    Ok(files)
}

/// The totals of the check. The findings are printed as they are found, because one file can hold millions of keys.
#[derive(Default)]
pub(super) struct ResultsReport {
    pub(super) files: u64,
    pub(super) damaged_files: u64,
    pub(super) damaged_keys: u64,
}

impl ResultsReport {
    pub(super) fn has_damage(&self) -> bool {
        self.damaged_files > 0
    }

    pub(super) fn check(source: &Source, log: &LogReport, out: &mut Output) -> Result<ResultsReport> {
        let mut report = ResultsReport::default();
        let files = needed_files(source, log);
        progress::begin("checking result files", files.iter().map(|file| file.bytes).sum());
        for listed in files {
            report.files += 1;
            if let Err(error) = source.check_result_file(&listed)
                && !source.has_removed_file(&listed)
            {
                report.damaged_files += 1;
                let file = Dir::Results.join(&listed.id.name());
                let offset = report.name_keys(source, &listed, out)?;
                let json = object! { finding: error.to_string(), kind: "damaged_result_file", file: file, offset: offset };
                out.json_or_text(&json, format_args!("  {file} offset {offset}: {error}"))?;
            }
        }
        Ok(report)
    }

    /// Prints the damaged items whose keys are readable. Returns the offset of the first one, or 0.
    fn name_keys(&mut self, source: &Source, listed: &ListedFile, out: &mut Output) -> Result<u64> {
        let name = listed.id.name();
        let (Ok(mut keys), Ok(items)) = (ResultFile::open(source, listed), source.open(Dir::Results, &name))
        else {
            self.damaged_keys += listed.items;
            return Ok(0);
        };
        let file = Dir::Results.join(&name);
        let mut first = None;
        let mut printed = Ok(());
        let mut readable_keys = 0;
        let read = keys.each_key(|entry| {
            readable_keys += 1;
            let db = entry.db;
            let key = Escaped(entry.key);
            let offset = entry.offset;
            let mut bytes = vec![0; usize::try_from(entry.item_bytes()).unwrap_or(0)];
            results::read_for_copy(&items, offset, &mut bytes);
            let found = Item::parse(&bytes).map(|item| KeyEntry::of(&item, offset));
            if found != Ok(*entry) && printed.is_ok() {
                self.damaged_keys += 1;
                first.get_or_insert(offset);
                let error = found.err().unwrap_or(ItemError::Misplaced).to_string();
                let json = object! { finding: error, kind: "damaged_result", db: db, key: key, file: file, offset: offset };
                printed = out.json_or_text(&json, format_args!("  db {db}, key {key}: {file} offset {offset}: {error}"));
            }
        });
        if read.is_err() {
            self.damaged_keys += listed.items.saturating_sub(readable_keys);
        }
        printed.map(|()| first.unwrap_or(0))
    }
}
