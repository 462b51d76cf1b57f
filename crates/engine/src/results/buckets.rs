//! The hidden ranges, and the number of visible items, of each bucket.

use std::collections::BTreeMap;
use std::ops::Range;

use idem_protocol::results::{Bucket, Counts};
use idem_protocol::snapshot::SnapshotItem;

/// The hidden items of one file, by position.
pub(super) type Tombstones = BTreeMap<u64, Bucket>;

/// Both vectors are empty until their first use.
#[derive(Debug, Default)]
pub(super) struct Buckets {
    /// Only a shard needs a count per slot, which takes 128 KiB per large file.
    pub(super) counts_slots: bool,
    hidden_below: Vec<u64>,
    /// The maximum of `hidden_below`. Newer items need no check.
    hidden_below_max: u64,
    /// A number is too low while the counts of a file are unknown.
    visible: Vec<i64>,
}

impl Buckets {
    pub(super) fn hides(&self, bucket: Bucket, position: u64) -> bool {
        position < self.hidden_below_max && position < self.hidden_below[usize::from(bucket.get())]
    }

    pub(super) fn hides_key(&self, db: u8, key: &[u8], position: u64) -> bool {
        position < self.hidden_below_max && self.hides(Bucket::of(db, key), position)
    }

    /// Hides the items below `position`. Unless a replay repeats this call, those are all items of the buckets.
    pub(super) fn hide(&mut self, buckets: Range<usize>, position: u64) {
        self.hidden_below.resize(Bucket::COUNT, 0);
        self.visible.resize(Bucket::COUNT, 0);
        self.hidden_below_max = self.hidden_below_max.max(position);
        for bucket in buckets {
            if self.hidden_below[bucket] < position {
                self.hidden_below[bucket] = position;
                self.visible[bucket] = 0;
            }
        }
    }

    /// Counts items at `position`, unless they are hidden.
    pub(super) fn add(&mut self, (bucket, position, items): (Bucket, u64, i64)) {
        if !self.hides(bucket, position) {
            let index = usize::from(self.counted_as(bucket).get());
            self.visible.resize(Bucket::COUNT, 0);
            self.visible[index] += items;
        }
    }

    /// The inverse of [`Buckets::add`].
    pub(super) fn subtract(&mut self, (bucket, position, items): (Bucket, u64, i64)) {
        self.add((bucket, position, -items));
    }

    pub(super) fn visible(&self, buckets: Range<usize>) -> u64 {
        let sum = self
            .visible
            .get(buckets)
            .map_or(0, |counts| counts.iter().sum::<i64>());
        u64::try_from(sum).unwrap_or(0)
    }

    /// Merges the counts that this node does not tell apart.
    pub(super) fn condense(&self, counts: &Counts) -> Counts {
        let runs = counts.chunk_by(|a, b| self.counted_as(a.0) == self.counted_as(b.0));
        let sum = |run: &[(Bucket, u32)]| {
            run.iter()
                .fold(0_u32, |sum, (_, items)| sum.saturating_add(*items))
        };
        runs.map(|run| (self.counted_as(run[0].0), sum(run))).collect()
    }

    fn counted_as(&self, bucket: Bucket) -> Bucket {
        if self.counts_slots {
            bucket
        } else {
            bucket.without_slot()
        }
    }

    /// The hidden ranges, for a snapshot.
    pub(super) fn ranges(&self) -> impl Iterator<Item = SnapshotItem<'static>> {
        let bucket = |index| Bucket::new(u16::try_from(index).ok()?);
        let mut end = 0;
        self.hidden_below.chunk_by(u64::eq).filter_map(move |run| {
            end += run.len();
            let (first, last, below) = (bucket(end - run.len())?, bucket(end - 1)?, run[0]);
            (below > 0).then_some(SnapshotItem::Hidden { first, last, below })
        })
    }
}

/// The arguments of [`Buckets::add`] that sum up to the visible items of a file that ends at `end`.
pub(super) fn shares<'a>(
    counts: &'a [(Bucket, u32)],
    end: u64,
    tombstones: &'a Tombstones,
) -> impl Iterator<Item = (Bucket, u64, i64)> + 'a {
    let items = counts
        .iter()
        .map(move |(bucket, items)| (*bucket, end, i64::from(*items)));
    items.chain(
        tombstones
            .iter()
            .map(|(position, bucket)| (*bucket, *position, -1)),
    )
}
