//! The newest known owner of every slot.

use std::ops::RangeInclusive;

use super::codec::{ShardError, put_count, read_id, read_list, require};
use super::{ShardId, SlotSet};
use crate::cursor::Cursor;
use crate::slot::SLOT_COUNT;

/// The owner of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Assignment {
    /// The shard.
    pub owner: ShardId,
    /// Starts at 1, and rises with each change of the owner.
    pub version: u64,
}

impl Assignment {
    /// Only an operator's mistake gives two shards one version. The higher id then wins, so that one of them stops.
    fn outranks(self, other: Assignment) -> bool {
        (self.version, self.owner) > (other.version, other.owner)
    }
}

/// One [`Assignment`] for each of the 16,384 slots. The table has no holes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SlotTable {
    /// The first slot of each range, ascending from 0. Neighbors have different assignments.
    starts: Vec<(u16, Assignment)>,
}

impl SlotTable {
    /// Divides the slots evenly, in the order of `owners`.
    ///
    /// # Panics
    /// If there is no owner, or more owners than slots.
    pub fn even(owners: &[ShardId]) -> SlotTable {
        let slots = usize::from(SLOT_COUNT);
        assert!((1..=slots).contains(&owners.len()), "each owner gets a slot");
        SlotTable::of(owners.iter().enumerate().map(|(index, owner)| {
            let first = u16::try_from(index * slots / owners.len()).expect("the quotient is a slot");
            (
                first,
                Assignment {
                    owner: *owner,
                    version: 1,
                },
            )
        }))
    }

    fn of(starts: impl Iterator<Item = (u16, Assignment)>) -> SlotTable {
        let mut starts = Vec::from_iter(starts);
        starts.dedup_by_key(|(_, assignment)| *assignment);
        SlotTable { starts }
    }

    /// The assignment of `slot`.
    pub fn get(&self, slot: u16) -> Assignment {
        self.starts[self.starts.partition_point(|(first, _)| *first <= slot) - 1].1
    }

    /// All ranges, ascending.
    pub fn ranges(&self) -> impl Iterator<Item = (RangeInclusive<u16>, Assignment)> {
        let ends = self
            .starts
            .iter()
            .skip(1)
            .map(|(first, _)| *first)
            .chain([SLOT_COUNT]);
        let ranges = self.starts.iter().zip(ends);
        ranges.map(|((first, assignment), end)| (*first..=end - 1, *assignment))
    }

    /// The slots whose assignment is `wanted`.
    pub fn select(&self, wanted: impl Fn(Assignment) -> bool) -> SlotSet {
        let ranges = self.ranges().filter(|(_, assignment)| wanted(*assignment));
        ranges.map(|(range, _)| range).collect()
    }

    /// The slots of one shard.
    pub fn slots_of(&self, shard: ShardId) -> SlotSet {
        self.select(|assignment| assignment.owner == shard)
    }

    /// The highest version among `slots`, or 0 without slots.
    pub fn version_of(&self, slots: &SlotSet) -> u64 {
        let inner = self.starts.iter().map(|(first, _)| *first);
        let probes = inner.filter(|slot| slots.contains(*slot));
        let probes = probes.chain(slots.ranges().map(|range| *range.start()));
        probes.map(|slot| self.get(slot).version).max().unwrap_or(0)
    }

    /// Gives `slots` a new assignment.
    pub fn assign(&mut self, slots: &SlotSet, new: Assignment) {
        let edges = slots.ranges().flat_map(|range| [*range.start(), range.end() + 1]);
        *self = self.rebuilt(
            edges,
            |slot| if slots.contains(slot) { new } else { self.get(slot) },
        );
    }

    /// Takes each assignment of `other` that has a higher version.
    pub fn merge(&mut self, other: &SlotTable) {
        *self = self.rebuilt(other.starts.iter().map(|(first, _)| *first), |slot| {
            let (own, other) = (self.get(slot), other.get(slot));
            if other.outranks(own) { other } else { own }
        });
    }

    /// The slots that have a higher version here than in `older`.
    pub fn newer_than(&self, older: &SlotTable) -> SlotSet {
        let marked = self.rebuilt(older.starts.iter().map(|(first, _)| *first), |slot| Assignment {
            owner: ShardId::default(),
            version: self.get(slot).outranks(older.get(slot)).into(),
        });
        marked.select(|mark| mark.version == 1)
    }

    /// The table of `assignment_of`, which may change only at this table's starts and at `edges`.
    fn rebuilt(
        &self,
        edges: impl Iterator<Item = u16>,
        assignment_of: impl Fn(u16) -> Assignment,
    ) -> SlotTable {
        let own = self.starts.iter().map(|(first, _)| *first);
        let mut edges = Vec::from_iter(own.chain(edges).filter(|slot| *slot < SLOT_COUNT));
        edges.sort_unstable();
        SlotTable::of(edges.into_iter().map(|slot| (slot, assignment_of(slot))))
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.starts.len());
        for (first, assignment) in &self.starts {
            out.extend_from_slice(&first.to_le_bytes());
            out.extend_from_slice(&assignment.owner.0);
            out.extend_from_slice(&assignment.version.to_le_bytes());
        }
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<SlotTable, ShardError> {
        let starts = read_list(cursor, |cursor| {
            let (first, owner, version) = (cursor.u16()?, read_id(cursor)?, cursor.u64()?);
            require(first < SLOT_COUNT, "a slot is above 16383")?;
            Ok((first, Assignment { owner, version }))
        })?;
        let is_valid = starts.first().is_some_and(|(first, _)| *first == 0)
            && starts.is_sorted_by(|earlier, later| earlier.0 < later.0 && earlier.1 != later.1);
        require(is_valid, "the slot table is out of order")?;
        Ok(SlotTable { starts })
    }
}
