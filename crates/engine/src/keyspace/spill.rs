//! Moves completed IDEM records between memory and result files. Keys, values and deadlines stay the same.

use std::collections::BTreeMap;

use idem_protocol::idem::IdemRecord;
use idem_protocol::results::{FileId, Reference};

use super::Keyspace;
use super::entry::{Content, Entries, EntryRef};

/// [`Keyspace::spilled_in_file_order`] sorts about this many entries at a time, unless that needs too many passes.
const SORTED_MIN: u64 = 1 << 19;
const PASSES_MAX: u64 = 16;

impl Keyspace {
    /// The total length of the completed records in memory, without their keys.
    #[inline]
    pub fn resident_bytes(&self) -> u64 {
        self.all_entries()
            .map(|entries| entries.completed().resident_bytes())
            .sum()
    }

    /// The number of spilled records.
    pub fn spilled(&self) -> u64 {
        self.all_entries()
            .map(|entries| entries.completed().spilled())
            .sum()
    }

    /// Whether any entry refers to `file`. Expired entries count until they are removed.
    pub fn refers_to(&self, file: FileId) -> bool {
        self.all_entries()
            .any(|entries| entries.completed().refers_to(file))
    }

    /// Each file that entries refer to, with the number of these entries.
    pub fn referenced_files(&self) -> BTreeMap<FileId, u64> {
        let mut files = BTreeMap::new();
        for (id, references) in self.all_entries().flat_map(|entries| entries.completed().files()) {
            *files.entry(id).or_default() += references;
        }
        files
    }

    /// The completed records in memory of the database that has the most of their bytes, oldest first.
    pub fn oldest_residents(&self) -> impl Iterator<Item = (u8, EntryRef<'_>)> {
        let largest = self
            .existing()
            .max_by_key(|(_, database)| database.entries().completed().resident_bytes());
        largest
            .into_iter()
            .flat_map(|(db, database)| database.entries().residents().map(move |entry| (db, entry)))
    }

    /// All spilled entries, including expired ones, sorted by file and offset. Reading them in this order is sequential.
    ///
    /// The iterator makes several passes over the keyspace, so that it needs only a few bytes of memory per key.
    pub fn spilled_in_file_order(&self) -> impl Iterator<Item = (u8, EntryRef<'_>)> {
        let per_pass = SORTED_MIN.max(self.spilled() / PASSES_MAX);
        let mut files = self.referenced_files().into_iter().peekable();
        let passes = std::iter::from_fn(move || {
            let (first, mut count) = files.next()?;
            let mut last = first;
            while let Some((id, references)) = files.next_if(|_| count < per_pass) {
                (last, count) = (id, count + references);
            }
            let in_pass = |reference: &Reference| (first..=last).contains(&reference.file);
            let found = self
                .iter()
                .filter_map(|(db, entry)| Some((entry.reference().filter(in_pass)?, db, entry)));
            let mut entries: Vec<_> = found.collect();
            entries.sort_unstable_by_key(|(reference, ..)| *reference);
            Some(entries)
        });
        passes.flatten().map(|(_, db, entry)| (db, entry))
    }

    /// Replaces a completed record with its reference, if the entry still holds `value`. Returns whether it did.
    pub fn spill(&mut self, db: u8, key: &[u8], value: &[u8], reference: Reference) -> bool {
        self.relocate(db, key, Content::Spilled(reference), |entry| {
            entry.resident() == Some(value)
        })
    }

    /// Brings a record back into memory, if the entry still has `reference`. `value` was read from there.
    pub fn unspill(&mut self, db: u8, key: &[u8], reference: Reference, value: &[u8]) -> bool {
        // The database's counts of IDEM records would be wrong for any other value.
        let record = IdemRecord::decode_stored(value).ok();
        record.is_some_and(|record| !record.state.is_pending())
            && self.relocate(db, key, Content::String(value), |entry| {
                entry.reference() == Some(reference)
            })
    }

    fn relocate(
        &mut self,
        db: u8,
        key: &[u8],
        content: Content<'_>,
        is_unchanged: impl FnOnce(&EntryRef<'_>) -> bool,
    ) -> bool {
        let hash = self.hasher.hash(key);
        self.existing_mut(db)
            .is_some_and(|database| database.relocate(hash, key, content, is_unchanged))
    }

    #[inline]
    fn all_entries(&self) -> impl Iterator<Item = &Entries> {
        self.databases.iter().flatten().map(|database| database.entries())
    }
}
