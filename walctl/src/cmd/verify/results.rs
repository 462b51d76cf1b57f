//! Checks every item of the result files that the snapshots list, and names the keys of the damaged ones.
//!
//! A damaged item does not stop a start, so this check is not part of the verdict.

use std::collections::{BTreeMap, BTreeSet};

use idem_cli::text::Escaped;
use idem_protocol::Lsn;
use idem_protocol::results::{FileId, ListedFile, Reference};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::snapshot_name;
use idem_wal::reader::snapshot;
use idem_wal::results::{self, ResultReader};
use idem_wal::storage::{Dir, Storage, StorageFile};

use crate::exit::Result;
use crate::output::{Output, object};
use crate::progress;
use crate::source::Source;

/// The totals of the check. The findings are printed as they are found, because one file can hold millions of keys.
#[derive(Default)]
pub(super) struct ResultsReport {
    /// The valid bytes at the front of each listed file.
    valid_bytes: BTreeMap<FileId, u64>,
    pub(super) damaged_files: u64,
    named: BTreeSet<Reference>,
}

impl ResultsReport {
    pub(super) fn files(&self) -> usize {
        self.valid_bytes.len()
    }

    pub(super) fn damaged_keys(&self) -> usize {
        self.named.len()
    }

    pub(super) fn has_damage(&self) -> bool {
        self.damaged_files > 0 || !self.named.is_empty()
    }

    /// Checks the files of all snapshots. The verdict has already reported the snapshots that are damaged themselves.
    pub(super) fn check(source: &Source, out: &mut Output) -> Result<ResultsReport> {
        let mut report = ResultsReport::default();
        for start in source.snapshots().unwrap_or_default().into_iter().rev() {
            let listed = results::listed_by(source, start).unwrap_or_default();
            let unchecked: Vec<_> = listed
                .iter()
                .filter(|file| !report.valid_bytes.contains_key(&file.id))
                .collect();
            progress::add_total(unchecked.iter().map(|file| file.bytes).sum());
            for file in unchecked {
                report.check_file(source, start, *file, out)?;
            }
            if !listed.is_empty() {
                report.name_keys(source, start, out)?;
            }
        }
        Ok(report)
    }

    fn check_file(
        &mut self,
        source: &Source,
        start: Lsn,
        listed: ListedFile,
        out: &mut Output,
    ) -> Result<()> {
        let read = source.open(Dir::Results, &listed.id.name()).and_then(|file| {
            let bytes = file.len()?;
            Ok((
                results::first_damage(file, listed.id, &mut || {})?.unwrap_or(bytes),
                bytes,
            ))
        });
        let (valid_bytes, problem) = match read {
            Ok((valid, bytes)) if bytes < listed.bytes => {
                (valid, format!("the file has {bytes} of {} bytes", listed.bytes))
            }
            Ok((valid, _)) => (valid, "an item is damaged".to_owned()),
            Err(error) => (0, format!("the file cannot be read: {error}")),
        };
        if valid_bytes < listed.bytes && source.has_removed_snapshot(start) {
            return Ok(());
        }
        self.valid_bytes.insert(listed.id, valid_bytes);
        if valid_bytes >= listed.bytes {
            return Ok(());
        }
        self.damaged_files += 1;
        let file = Dir::Results.join(&listed.id.name());
        let json = object! { finding: problem, kind: "damaged_result_file", file: file, offset: valid_bytes };
        out.json_or_text(&json, format_args!("  {file} offset {valid_bytes}: {problem}"))
    }

    /// Reads each item of the snapshot that lies beyond the valid part of its file. Items after a damaged one can be intact.
    fn name_keys(&mut self, source: &Source, start: Lsn, out: &mut Output) -> Result<()> {
        let (mut reader, mut printed) = (ResultReader::new(source.clone()), Ok(()));
        let _ = snapshot::read(source, &snapshot_name(start), None, &mut |raw, item| {
            if let SnapshotItem::Spilled { key, reference, .. } = *item
                && let end = u64::from(reference.offset) + reference.item_bytes(key)
                && self
                    .valid_bytes
                    .get(&reference.file)
                    .is_none_or(|valid| *valid < end)
                && printed.is_ok()
                && !self.named.contains(&reference)
                && let Err(error) = reader.read(raw.db, key, reference)
                && !source.has_removed_snapshot(start)
            {
                self.named.insert(reference);
                let (db, key, file) = (raw.db, Escaped(key), Dir::Results.join(&reference.file.name()));
                let json = object! {
                    finding: error.problem.to_string(), kind: "damaged_result", db: db, key: key, file: file,
                    offset: reference.offset,
                };
                printed = out.json_or_text(&json, format_args!("  db {db}, key {key}: {error}"));
            }
        });
        printed
    }
}
