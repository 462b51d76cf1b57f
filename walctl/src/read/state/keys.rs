//! Streams the live keys of a state: from the snapshot's result files, from the log, and from the table.

use std::ops::Range;

use idem_cli::text::Escaped;
use idem_engine::digest::Digest;
use idem_engine::keyspace::ValueRef;
use idem_protocol::results::{ListedFile, Place, Select, Stored, Value};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_results::{Fault, ResultFile};

use super::data::State;
use crate::read::line::Line;
use crate::read::log::Log;
use crate::terminal::exit::{Error, Result};
use crate::terminal::output::note;

/// A key that is visible and has not expired.
#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) db: u8,
    pub(crate) key: &'a [u8],
    pub(crate) deadline: Deadline,
    /// `None` if the result is lost.
    pub(crate) value: Option<ValueRef<'a>>,
    pub(crate) item: Option<Place>,
}

impl Key<'_> {
    fn of(item: &Stored) -> Key<'_> {
        let value = match &item.value {
            Value::Bytes(bytes) => Some(ValueRef::String(bytes)),
            Value::Lost | Value::Skipped(_) => None,
        };
        Key {
            db: item.db,
            key: &item.key,
            deadline: item.deadline,
            value,
            item: Some(item.place),
        }
    }

    pub(crate) fn print(self, values: bool, print: impl FnOnce(Line<'_>) -> Result<()>) -> Result<()> {
        if self.value.is_none() {
            note!("the result of the key {} is lost", Escaped(self.key));
        }
        Line::with_value(self.db, self.key, self.deadline, self.value, values, print)
    }
}

/// The totals of the visited keys.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) digest: Digest,
    pub(crate) keys: u64,
    pub(crate) lost_results: u64,
    /// The damaged files whose keys are not all readable. The totals lack those keys.
    pub(crate) lost_files: Vec<ListedFile>,
}

impl Totals {
    pub(crate) fn add(&mut self, key: Key<'_>) {
        self.digest.add(key.db, key.key, key.deadline, key.value);
        self.keys += 1;
        self.lost_results += u64::from(key.value.is_none());
    }

    pub(crate) fn report_lost_files(&self) {
        for ListedFile { id, items, .. } in &self.lost_files {
            note!("lost: results/{id} is missing or unreadable; up to {items} keys are unknown");
        }
    }
}

/// The bytes of a string. A lost result has none.
pub(crate) fn string(value: Option<ValueRef<'_>>) -> &[u8] {
    match value {
        Some(ValueRef::String(bytes)) => bytes,
        _ => &[],
    }
}

type Visit<'a> = &'a mut dyn FnMut(Stored) -> Result<()>;
/// Also gets the time of the item's record.
type VisitLogged<'a> = &'a mut dyn FnMut(Stored, UnixMs) -> Result<()>;

impl State {
    /// Reads every result.
    pub(crate) fn totals(&self) -> Result<Totals> {
        self.each_key(None, |_| Ok(()))
    }

    /// Visits all live keys, or those with the name `only`, in no particular order.
    pub(crate) fn each_key(
        &self,
        only: Option<&[u8]>,
        mut visit: impl FnMut(Key<'_>) -> Result<()>,
    ) -> Result<Totals> {
        let mut totals = Totals::default();
        let mut lost_files = Vec::new();
        let mut visit = |key: Key<'_>| {
            if only.is_some_and(|only| only != key.key) {
                return Ok(());
            }
            totals.add(key);
            visit(key)
        };
        let mut visit_item = |stored: Stored| {
            if !self.shows(stored.db, &stored.key, stored.place, stored.deadline) {
                return Ok(());
            }
            visit(Key::of(&stored))
        };
        for file in self.files().filter(|file| file.id.seal < self.base) {
            self.read_file(&file, only, &mut lost_files, &mut visit_item)?;
        }
        let (end, items) = self.released;
        self.read_log_again(end, items, &mut |item, _| visit_item(item))?;
        for (db, entry) in self.live() {
            visit(Key {
                db,
                key: entry.key(),
                deadline: entry.deadline(),
                value: Some(entry.value()),
                item: entry.item(),
            })?;
        }
        Ok(Totals { lost_files, ..totals })
    }

    /// Visits the live keys in some files of the base snapshot, in the order of the files and of their items.
    pub(crate) fn each_item_of(
        &self,
        files: &[ListedFile],
        mut visit: impl FnMut(&Stored) -> Result<()>,
    ) -> Result<Totals> {
        let mut totals = Totals::default();
        let mut lost_files = Vec::new();
        for file in files {
            self.read_file(file, None, &mut lost_files, &mut |item| {
                if !self.shows(item.db, &item.key, item.place, item.deadline) {
                    return Ok(());
                }
                totals.add(Key::of(&item));
                visit(&item)
            })?;
        }
        Ok(Totals { lost_files, ..totals })
    }

    /// Visits the items of the replayed log in order, including the hidden and the expired ones.
    pub(crate) fn each_item_after_base(&self, visit: VisitLogged<'_>) -> Result<()> {
        self.read_log_again(self.lsn, self.items, visit)
    }

    /// Visits the items from the base to `end`. The replay has counted `items` there.
    fn read_log_again(&self, end: Lsn, items: u64, visit: VisitLogged<'_>) -> Result<()> {
        if items == 0 {
            return Ok(());
        }
        let (found, _) = self.read_log(self.base..end, None, visit)?;
        self.expect_same_log(self.base, found == items)
    }

    /// Replaces each of these files by its span, if the log still has that.
    pub(crate) fn take_from_log(&mut self, files: &[ListedFile]) -> Result<()> {
        for file in files {
            if !self.files_in_log.contains(file) && self.read_span(file, &mut |_| Ok(()))? {
                note!(
                    "results/{} is damaged or missing; its results were recovered from the log",
                    file.id
                );
                self.files_in_log.insert(*file);
            }
        }
        Ok(())
    }

    /// Fails unless a second read of the source has given the same as the first.
    pub(crate) fn expect_same(&self, is_same: bool) -> Result<()> {
        if is_same {
            return Ok(());
        }
        Err(Error::failed(
            "the source has changed between two reads; check the disk and retry",
        ))
    }

    /// The same for a read of the log at `from`, which a running server may have removed meanwhile.
    pub(crate) fn expect_same_log(&self, from: Lsn, is_same: bool) -> Result<()> {
        if !is_same && self.source.has_removed_log(from) {
            return Err(Error::Overtaken);
        }
        self.expect_same(is_same)
    }

    fn read_file(
        &self,
        listed: &ListedFile,
        only: Option<&[u8]>,
        lost_files: &mut Vec<ListedFile>,
        visit: Visit<'_>,
    ) -> Result<()> {
        if self.files_in_log.contains(listed) {
            return self.expect_same_log(Lsn::new(listed.first), self.read_span(listed, visit)?);
        }
        let mut faults = Vec::new();
        let mut readable_blocks = 0;
        match ResultFile::open(&self.source, listed) {
            Err(_) if self.source.has_removed_file(listed) => return Err(Error::Overtaken),
            Err(fault) => faults.push(fault),
            Ok(mut file) => {
                if let Some(key) = only {
                    let mut has_key = false;
                    let searched = file.each_key(|entry| has_key |= entry.key == key);
                    if searched.is_ok() && !has_key {
                        return Ok(());
                    }
                }
                for block in 0..listed.blocks {
                    let items = file.read_block(block, &Select::All, &mut faults);
                    readable_blocks += u64::from(items.is_some());
                    items.into_iter().flatten().try_for_each(&mut *visit)?;
                }
            }
        }
        if let Some(fault) = faults.iter().find(|fault| matches!(fault, Fault::Transient(_))) {
            return Err(Error::failed(fault.to_string()));
        }
        lost_files.extend((readable_blocks < listed.blocks).then_some(listed));
        Ok(())
    }

    /// Visits a file's items in the log. Returns whether the log has all of them.
    fn read_span(&self, file: &ListedFile, visit: Visit<'_>) -> Result<bool> {
        let span = Lsn::new(file.first)..file.id.seal;
        let (items, has_mismatch) = self.read_log(span, Some(file.id.class), &mut |item, _| visit(item))?;
        Ok(items == file.items && !has_mismatch)
    }

    /// Visits the items at `positions`. Returns their number, and whether a checksum has failed among them.
    fn read_log(
        &self,
        positions: Range<Lsn>,
        class: Option<u8>,
        visit: VisitLogged<'_>,
    ) -> Result<(u64, bool)> {
        // The first position can lie inside a transaction.
        let segment = self
            .source
            .segments()?
            .into_iter()
            .rfind(|first| *first <= positions.start);
        let mut log =
            Log::open(&self.source, segment.unwrap_or(positions.start)..positions.end)?.salvage(true);
        let mut items = 0;
        let mut has_mismatch = false;
        while let Some(next) = log.next_record()? {
            let entry = match next {
                Ok(entry) => entry,
                Err(gap) => {
                    has_mismatch |= gap.crcs.is_some() && gap.to > Some(positions.start);
                    continue;
                }
            };
            for part in entry.parts() {
                let Some((key, deadline, record)) = part.item() else {
                    continue;
                };
                let place = Place::new(part.position(&entry.raw).get(), entry.raw.time, deadline);
                if place.position >= positions.start.get() && class.is_none_or(|class| class == place.class) {
                    let mut value = Vec::new();
                    record.encode(&mut value);
                    let item = Stored {
                        db: part.db,
                        key: key.into(),
                        place,
                        deadline,
                        value: Value::Bytes(value),
                    };
                    visit(item, entry.raw.time)?;
                    items += 1;
                }
            }
        }
        Ok((items, has_mismatch))
    }
}
