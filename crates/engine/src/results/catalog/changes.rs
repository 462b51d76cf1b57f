//! Changes the catalog: by the log's records, by a snapshot's items, and by the reports of the disk.

use std::ops::Range;
use std::sync::Arc;

use idem_protocol::results::{Bucket, Counts, FileId, FileOp, Filters, Item, ListedFile, Place};
use idem_protocol::{Lsn, UnixMs};

use super::{Catalog, Draft, File};
use crate::results::buckets::{Tombstones, shares};

impl Catalog {
    pub(crate) fn new(counts_slots: bool) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.buckets.counts_slots = counts_slots;
        catalog
    }

    /// The changes of `results/` since the last call. They use memory until the caller takes them.
    pub fn take_ops(&mut self) -> Vec<FileOp> {
        std::mem::take(&mut self.ops)
    }

    /// Whether [`Catalog::take_ops`] would return any change.
    pub fn has_ops(&self) -> bool {
        !self.ops.is_empty()
    }

    /// The sealed files that have died since the last call.
    pub fn take_dead(&mut self) -> Vec<ListedFile> {
        std::mem::take(&mut self.dead)
    }

    /// Uses these filters from now on. The items of their files may then leave the table.
    pub fn set_filters(&mut self, filters: Arc<dyn Filters + Send + Sync>) {
        assert!(
            filters.indexed() >= self.indexed,
            "an index never loses a live file"
        );
        self.indexed = filters.indexed();
        self.filters = Some(filters);
        for id in self.unindexed.extract_if(.., |id| id.seal <= self.indexed) {
            let file = self.files.get_mut(&id).expect("a dead file leaves the set");
            file.scan_key = Some(self.scan_order.add_file(file.listed));
        }
    }

    /// Supplies the counts of a snapshot's file. Until then, DBSIZE lacks its items.
    pub fn set_counts(&mut self, id: FileId, counts: &Counts) {
        if let Some(file) = self.files.get_mut(&id).filter(|file| file.counts.is_none()) {
            let counts = file.counts.insert(self.buckets.condense(counts));
            shares(counts, id.seal.get(), &Tombstones::new()).for_each(|share| self.buckets.add(share));
        }
    }

    /// Discards the drafts that have expired. Every record calls this first, so all nodes discard the same drafts.
    #[inline]
    pub(crate) fn begin_record(&mut self, position: u64, time: UnixMs) {
        if time.get() >= self.drafts_expire_ms {
            self.discard_drafts(position, time);
        }
    }

    #[cold]
    fn discard_drafts(&mut self, position: u64, time: UnixMs) {
        for (_, mut draft) in self.drafts.extract_if(.., |_, draft| {
            draft.builder.file().last_deadline.has_expired(time)
        }) {
            // A snapshot may already hide what this very record hides. The draft's counts do not know that yet.
            let end = position.saturating_sub(1);
            shares(&draft.builder.counts(), end, &draft.tombstones)
                .for_each(|share| self.buckets.subtract(share));
            self.tombstones -= draft.tombstones.len() as u64;
            self.ops.push(FileOp::Forget(draft.builder.file().first));
        }
        self.drafts_expire_ms = self
            .drafts()
            .map(|draft| draft.file().last_deadline.get())
            .min()
            .unwrap_or(u64::MAX);
    }

    pub(crate) fn add_item(&mut self, item: &Item<'_>) -> Place {
        let place = Place::new(item.position, item.time, item.deadline);
        let bucket = self
            .drafts
            .entry(place.class)
            .or_default()
            .builder
            .push(item, &mut self.ops);
        self.buckets.add((bucket, item.position, 1));
        self.drafts_expire_ms = self.drafts_expire_ms.min(item.deadline.get());
        place
    }

    /// Hides an item. Does nothing if it is hidden or its file is dead.
    pub(crate) fn add_tombstone(&mut self, item: Place, bucket: Bucket) {
        let tombstones = match self.file_of(item) {
            Some(id) => self.files.get_mut(&id).map(|file| &mut file.tombstones),
            None if self.draft_of(item).is_none() => None,
            None => self
                .drafts
                .get_mut(&item.class)
                .map(|draft| &mut draft.tombstones),
        };
        let Some(tombstones) = tombstones else { return };
        let is_new = tombstones.insert(item.position, bucket).is_none();
        if is_new {
            self.buckets.subtract((bucket, item.position, 1));
            self.tombstones += 1;
        }
    }

    /// Hides the items of `buckets` below `position`.
    pub(crate) fn hide(&mut self, buckets: Range<usize>, position: u64) {
        for draft in self.drafts.values_mut() {
            draft.builder.hide(buckets.clone());
        }
        self.buckets.hide(buckets, position);
    }

    /// Applies the Seal record at `record`.
    pub(crate) fn seal(&mut self, record: Range<Lsn>, nonce: u64) {
        let seal = record.start;
        let mut sealed = Vec::new();
        for (
            class,
            Draft {
                mut builder,
                tombstones,
            },
        ) in std::mem::take(&mut self.drafts)
        {
            let counts = self.buckets.condense(&builder.counts());
            let listed = builder.finish(FileId { class, seal, nonce }, &mut self.ops);
            self.insert(listed, Some(counts), tombstones);
            sealed.push(listed);
        }
        self.ops
            .extend((!sealed.is_empty()).then_some(FileOp::Seal(sealed)));
        self.span_start = record.end;
    }

    /// Adds a file of a snapshot.
    pub(crate) fn load(&mut self, listed: ListedFile) {
        self.loaded = self.loaded.max(listed.id.seal);
        self.insert(listed, None, Tombstones::new());
    }

    fn insert(&mut self, listed: ListedFile, counts: Option<Counts>, tombstones: Tombstones) {
        self.file_bytes = self.file_bytes.saturating_add(listed.bytes);
        self.deadlines.insert((listed.last_deadline, listed.id));
        self.unindexed.insert(listed.id);
        self.files.insert(
            listed.id,
            File {
                listed,
                counts,
                tombstones,
                scan_key: None,
            },
        );
    }

    /// Ends the first file that had expired at `time`. Returns false if no file had.
    pub(crate) fn expire_file(&mut self, time: UnixMs) -> bool {
        let is_due = self
            .deadlines
            .first()
            .is_some_and(|(deadline, _)| deadline.has_expired(time));
        if is_due && let Some((_, id)) = self.deadlines.pop_first() {
            self.drop_file(id);
        }
        is_due
    }

    pub(crate) fn drop_file(&mut self, id: FileId) {
        let Some(file) = self.files.remove(&id) else {
            return;
        };
        file.shares().for_each(|share| self.buckets.subtract(share));
        if let Some(key) = file.scan_key {
            self.scan_order.files.remove(&key);
        }
        self.deadlines.remove(&(file.listed.last_deadline, id));
        self.unindexed.remove(&id);
        self.file_bytes = self.file_bytes.saturating_sub(file.listed.bytes);
        self.tombstones -= file.tombstones.len() as u64;
        self.ops.push(FileOp::Forget(file.listed.first));
        self.dead.push(file.listed);
    }
}
