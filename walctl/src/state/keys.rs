//! Streams the live keys of a state: from the snapshot's result files, from the log, and from the table.

use std::ops::Range;

use idem_cli::text::Escaped;
use idem_engine::digest::Digest;
use idem_engine::keyspace::ValueRef;
use idem_protocol::results::{ListedFile, Place, Select, Stored, Value};
use idem_protocol::{Deadline, Lsn};
use idem_results::{Fault, ResultFile};

use super::data::State;
use crate::exit::{Error, Result};
use crate::line::Line;
use crate::log::Log;
use crate::output::note;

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
    /// An upper bound for the items' length in result files.
    pub(crate) item_bytes: u64,
    pub(crate) damaged_files: Vec<ListedFile>,
    /// The damaged files whose keys are not all readable. The totals lack those keys.
    pub(crate) lost_files: Vec<ListedFile>,
}

impl Totals {
    pub(crate) fn add(&mut self, key: Key<'_>) {
        self.digest.add(key.db, key.key, key.deadline, key.value);
        self.keys += 1;
        self.lost_results += u64::from(key.value.is_none());
        if key.item.is_some() {
            self.item_bytes += (96 + 2 * key.key.len() + string(key.value).len()) as u64;
        }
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
        let (mut totals, mut faults) = (Totals::default(), Totals::default());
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
            let value = match &stored.value {
                Value::Bytes(bytes) => Some(ValueRef::String(bytes)),
                Value::Lost | Value::Skipped(_) => None,
            };
            visit(Key {
                db: stored.db,
                key: &stored.key,
                deadline: stored.deadline,
                value,
                item: Some(stored.place),
            })
        };
        for file in self.files().filter(|file| file.id.seal < self.base) {
            if self.files_in_log.contains(&file) {
                self.expect(self.read_span(&file, &mut visit_item)?)?;
            } else {
                self.read_file(&file, only, &mut faults, &mut visit_item)?;
            }
        }
        if let (end, items @ 1..) = self.released {
            self.expect(self.read_log(self.base..end, None, &mut visit_item)?.0 == items)?;
        }
        for (db, entry) in self.live() {
            visit(Key {
                db,
                key: entry.key(),
                deadline: entry.deadline(),
                value: Some(entry.value()),
                item: entry.item(),
            })?;
        }
        (totals.damaged_files, totals.lost_files) = (faults.damaged_files, faults.lost_files);
        Ok(totals)
    }

    /// Replaces each of these files by its span, if the log still has that. Returns whether it has any.
    pub(crate) fn take_from_log(&mut self, files: &[ListedFile]) -> Result<bool> {
        let before = self.files_in_log.len();
        for file in files {
            if self.read_span(file, &mut |_| Ok(()))? {
                note!(
                    "results/{} is damaged or missing; its results were recovered from the log",
                    file.id
                );
                self.files_in_log.insert(*file);
            }
        }
        Ok(self.files_in_log.len() > before)
    }

    /// Fails unless a second read of the source has given the same as the first.
    pub(crate) fn expect(&self, is_same: bool) -> Result<()> {
        match is_same {
            true => Ok(()),
            false if self.source.is_live() => Err(Error::Overtaken),
            false => Err(Error::usage(
                "the source has changed between two reads; check the disk and retry",
            )),
        }
    }

    fn read_file(
        &self,
        listed: &ListedFile,
        only: Option<&[u8]>,
        totals: &mut Totals,
        visit: Visit<'_>,
    ) -> Result<()> {
        let (mut faults, mut readable_blocks) = (Vec::new(), 0);
        match ResultFile::open(&self.source, listed) {
            Err(_) if self.source.has_removed_file(listed) => return Err(Error::Overtaken),
            Err(fault) => faults.push(fault),
            Ok(mut file) => {
                let mut has_key = false;
                if only.is_some_and(|key| file.each_key(|entry| has_key |= entry.key == key).is_ok())
                    && !has_key
                {
                    return Ok(());
                }
                for block in 0..listed.blocks {
                    let items = file.read_block(block, &Select::All, &mut faults);
                    readable_blocks += u64::from(items.is_some());
                    items.into_iter().flatten().try_for_each(&mut *visit)?;
                }
            }
        }
        if let Some(fault) = faults.iter().find(|fault| matches!(fault, Fault::Transient(_))) {
            return Err(Error::usage(fault.to_string()));
        }
        totals.damaged_files.extend(faults.first().map(|_| listed));
        totals
            .lost_files
            .extend((readable_blocks < listed.blocks).then_some(listed));
        Ok(())
    }

    /// Visits a file's items in the log. Returns whether the log has all of them.
    fn read_span(&self, file: &ListedFile, visit: Visit<'_>) -> Result<bool> {
        Ok(
            self.read_log(Lsn::new(file.first)..file.id.seal, Some(file.id.class), visit)?
                == (file.items, false),
        )
    }

    /// Visits the items at `positions`. Returns their number, and whether a checksum has failed among them.
    fn read_log(&self, positions: Range<Lsn>, class: Option<u8>, visit: Visit<'_>) -> Result<(u64, bool)> {
        // The first position can lie inside a transaction.
        let segment = self
            .source
            .segments()?
            .into_iter()
            .rfind(|first| *first <= positions.start);
        let mut log =
            Log::open(&self.source, segment.unwrap_or(positions.start)..positions.end)?.salvage(true);
        let (mut items, mut has_mismatch) = (0, false);
        while let Some(next) = log.next_record()? {
            let Ok(entry) =
                next.inspect_err(|gap| has_mismatch |= gap.crcs.is_some() && gap.to > Some(positions.start))
            else {
                continue;
            };
            for part in entry.parts() {
                let Some((key, deadline, record)) = part.item() else {
                    continue;
                };
                let place = Place::new(part.position(&entry.raw).get(), entry.raw.time, deadline);
                if place.position >= positions.start.get() && class.is_none_or(|class| class == place.class) {
                    let mut value = Vec::new();
                    record.encode(&mut value);
                    visit(Stored {
                        db: part.db,
                        key: key.into(),
                        place,
                        deadline,
                        value: Value::Bytes(value),
                    })?;
                    items += 1;
                }
            }
        }
        Ok((items, has_mismatch))
    }
}
