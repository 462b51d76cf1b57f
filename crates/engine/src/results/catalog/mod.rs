//! The live result files, and which of their items are visible.

mod changes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use idem_protocol::results::{
    Bucket, Counts, FileBuilder, FileId, FileOp, Filters, ListedFile, Place, Read, Stored,
};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::buckets::{Buckets, Tombstones, shares};
use super::loads::Loads;
use super::scan_order::ScanOrder;

/// A sealed file.
#[derive(Debug)]
pub struct File {
    /// Its description.
    pub listed: ListedFile,
    /// `None` for a file of the loaded snapshot, until the caller has read its counts.
    counts: Option<Counts>,
    tombstones: Tombstones,
    /// Its key in the scan order, once it is indexed.
    scan_key: Option<u64>,
}

impl File {
    /// The hidden items from `position` on.
    pub fn tombstones(&self, position: u64) -> impl Iterator<Item = (Place, Bucket)> {
        let class = self.listed.id.class;
        let found = self.tombstones.range(position..);
        found.map(move |(&position, bucket)| (Place { position, class }, *bucket))
    }

    /// The number of items that have a tombstone.
    pub fn tombstone_count(&self) -> u64 {
        self.tombstones.len() as u64
    }

    /// Whether every item has a tombstone.
    pub fn is_deleted(&self) -> bool {
        self.tombstones.len() as u64 == self.listed.items
    }

    /// The number of counts and tombstones, which is the cost of [`Catalog::hidden_items`].
    pub fn counters(&self) -> u64 {
        (self.counts.as_ref().map_or(0, Vec::len) + self.tombstones.len()) as u64
    }

    fn shares(&self) -> impl Iterator<Item = (Bucket, u64, i64)> {
        shares(
            self.counts.as_deref().unwrap_or_default(),
            self.listed.id.seal.get(),
            &self.tombstones,
        )
    }
}

/// A file of the open span.
#[derive(Debug, Default)]
struct Draft {
    builder: FileBuilder,
    tombstones: Tombstones,
}

/// What the files say about a key that the table lacks.
#[derive(Debug)]
pub(crate) enum Lookup<'l> {
    Miss,
    /// The key is absent because this deadline has passed.
    Expired(Deadline),
    Found(&'l Stored),
    /// An unreadable file can have a live item of the key.
    Doubt,
    Wanted(Read),
}

/// The result files of a keyspace.
#[derive(Debug, Default)]
pub struct Catalog {
    files: BTreeMap<FileId, File>,
    /// By class.
    drafts: BTreeMap<u8, Draft>,
    /// No draft expires before this time.
    drafts_expire_ms: u64,
    deadlines: BTreeSet<(Deadline, FileId)>,
    unindexed: BTreeSet<FileId>,
    buckets: Buckets,
    pub(crate) scan_order: ScanOrder,
    filters: Option<Arc<dyn Filters + Send + Sync>>,
    indexed: Lsn,
    /// The newest Seal among the files of the loaded snapshot.
    loaded: Lsn,
    span_start: Lsn,
    file_bytes: u64,
    tombstones: u64,
    ops: Vec<FileOp>,
    dead: Vec<ListedFile>,
}

impl Catalog {
    /// The live, sealed files from the name `from` on.
    pub fn files(&self, from: FileId) -> impl Iterator<Item = &File> {
        self.files.range(from..).map(|(_, file)| file)
    }

    /// The descriptions of all live, sealed files.
    pub fn listed(&self) -> impl ExactSizeIterator<Item = ListedFile> {
        self.files.values().map(|file| file.listed)
    }

    /// A live, sealed file.
    pub fn file(&self, id: FileId) -> Option<&File> {
        self.files.get(&id)
    }

    /// The length of the live, sealed files.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Whether neither a sealed file nor the open span has an item.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.drafts.is_empty()
    }

    /// The end of the last Seal record that was applied, or 0.
    pub fn span_start(&self) -> Lsn {
        self.span_start
    }

    /// The files of the open span.
    pub fn drafts(&self) -> impl Iterator<Item = &FileBuilder> {
        self.drafts.values().map(|draft| &draft.builder)
    }

    /// The number of tombstones.
    pub fn tombstones(&self) -> u64 {
        self.tombstones
    }

    /// The earliest time at which a sealed or open file expires.
    pub fn next_deadline(&self) -> Deadline {
        let sealed = self.deadlines.first().map(|(deadline, _)| *deadline);
        self.drafts()
            .map(|draft| draft.file().last_deadline)
            .chain(sealed)
            .min()
            .unwrap_or(Deadline::NONE)
    }

    /// All items below this lsn are synced and indexed, or dead.
    pub fn indexed(&self) -> Lsn {
        self.indexed
    }

    /// Whether every live file with a Seal below `lsn` is synced and indexed.
    pub fn is_indexed_below(&self, lsn: Lsn) -> bool {
        self.unindexed.iter().all(|id| id.seal >= lsn)
    }

    /// Whether lookups reach the files of the loaded snapshot, whose items the table never had.
    pub(crate) fn is_searchable(&self) -> bool {
        self.unindexed.iter().all(|id| id.seal > self.loaded)
    }

    /// The visible items in these buckets, including the expired items of live files.
    pub(crate) fn items(&self, buckets: Range<usize>) -> u64 {
        self.buckets.visible(buckets)
    }

    /// The hidden items of a file. Takes time in proportion to its slots and its tombstones.
    pub fn hidden_items(&self, file: &File) -> u64 {
        match &file.counts {
            Some(counts) => file.listed.items.saturating_sub(self.visible_items(file, counts)),
            None => file.tombstones.len() as u64,
        }
    }

    /// The visible items of a file with these counts, including the expired ones.
    pub fn visible_items(&self, file: &File, counts: &Counts) -> u64 {
        let visible = shares(counts, file.listed.id.seal.get(), &file.tombstones)
            .filter(|(bucket, position, _)| !self.buckets.hides(*bucket, *position));
        u64::try_from(visible.map(|(.., items)| items).sum::<i64>()).unwrap_or(0)
    }

    /// False only if a file surely has no visible item in the selected buckets.
    pub fn may_show(&self, id: FileId, is_selected: impl Fn(u16) -> bool) -> bool {
        let shows = |(bucket, _): &(Bucket, u32)| {
            is_selected(bucket.get()) && !self.buckets.hides(*bucket, id.seal.get())
        };
        self.file(id)
            .is_some_and(|file| file.counts.as_ref().is_none_or(|counts| counts.iter().any(shows)))
    }

    /// Whether an item's file is live, and neither a tombstone nor a range hides it. The item may have expired.
    pub fn is_visible(&self, db: u8, key: &[u8], item: Place) -> bool {
        let tombstones = match self.file_of(item) {
            Some(id) => Some(&self.files[&id].tombstones),
            None => self.draft_of(item).map(|draft| &draft.tombstones),
        };
        tombstones.is_some_and(|tombstones| !tombstones.contains_key(&item.position))
            && !self.hides(db, key, item)
    }

    /// Whether a range hides an item.
    pub(crate) fn hides(&self, db: u8, key: &[u8], item: Place) -> bool {
        self.buckets.hides_key(db, key, item.position)
    }

    /// The hidden buckets, as a snapshot stores them.
    pub fn hidden_ranges(&self) -> impl Iterator<Item = SnapshotItem<'static>> {
        self.buckets.ranges()
    }

    fn file_of(&self, item: Place) -> Option<FileId> {
        let from = FileId {
            class: item.class,
            seal: Lsn::new(item.position),
            nonce: 0,
        };
        let file = self.files(from).next()?.listed;
        (file.id.class == item.class && file.spans(item.position)).then_some(file.id)
    }

    fn draft_of(&self, item: Place) -> Option<&Draft> {
        self.drafts
            .get(&item.class)
            .filter(|draft| draft.builder.file().first <= item.position)
    }

    /// Looks for the live item of a key among the indexed files.
    #[inline]
    pub(crate) fn look_up<'l>(&self, db: u8, key: &[u8], loads: &'l Loads, now: UnixMs) -> Lookup<'l> {
        if self.may_contain(db, key, Lsn::ZERO) {
            self.judge(db, key, loads, now)
        } else {
            Lookup::Miss
        }
    }

    #[inline]
    pub(crate) fn may_contain(&self, db: u8, key: &[u8], after: Lsn) -> bool {
        after < self.indexed
            && self
                .filters
                .as_ref()
                .is_some_and(|filters| filters.may_contain(db, key, after))
    }

    fn judge<'l>(&self, db: u8, key: &[u8], loads: &'l Loads, now: UnixMs) -> Lookup<'l> {
        let read = Read::Key { db, key: key.into() };
        let Some(answer) = loads.get(&read) else {
            return Lookup::Wanted(read);
        };
        // Even a visible item needs this check, because a transaction can hide it and cannot wait for a read then.
        if self.may_contain(db, key, answer.indexed) {
            return Lookup::Wanted(read);
        }
        let item = answer
            .items
            .first()
            .filter(|item| self.is_visible(db, key, item.place));
        if let Some(item) = item.filter(|item| !item.deadline.has_expired(now)) {
            return Lookup::Found(item);
        }
        let doubts = answer
            .doubts
            .iter()
            .filter(|id| !self.buckets.hides_key(db, key, id.seal.get()));
        let deadlines = doubts.filter_map(|id| Some(self.file(*id)?.listed.last_deadline));
        match deadlines.chain(item.map(|item| item.deadline)).max() {
            None => Lookup::Miss,
            Some(deadline) if deadline.has_expired(now) => Lookup::Expired(deadline),
            Some(_) => Lookup::Doubt,
        }
    }
}
