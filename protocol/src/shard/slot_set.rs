//! A set of hash slots.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::codec::{ShardError, put_count, read_list, require};
use crate::cursor::Cursor;
use crate::slot::SLOT_COUNT;

/// A set of slots. Its text is a list of ranges, such as `0-99,200`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotSet {
    /// First and last slots, ascending, with a gap between two ranges.
    ranges: Vec<(u16, u16)>,
}

impl SlotSet {
    /// All 16,384 slots.
    pub fn all() -> SlotSet {
        std::iter::once(0..=SLOT_COUNT - 1).collect()
    }

    /// Whether the set has `slot`.
    #[inline]
    pub fn contains(&self, slot: u16) -> bool {
        let index = self.ranges.partition_point(|(_, last)| *last < slot);
        self.ranges.get(index).is_some_and(|(first, _)| *first <= slot)
    }

    /// Whether the set has no slot.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The number of slots.
    pub fn len(&self) -> usize {
        self.ranges().map(|range| range.len()).sum()
    }

    /// The longest possible ranges, ascending.
    pub fn ranges(&self) -> impl DoubleEndedIterator<Item = RangeInclusive<u16>> {
        self.ranges.iter().map(|(first, last)| *first..=*last)
    }

    /// The slots, ascending.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = u16> {
        self.ranges().flatten()
    }

    /// The slots of either set.
    #[must_use]
    pub fn with(&self, other: &SlotSet) -> SlotSet {
        self.ranges().chain(other.ranges()).collect()
    }

    /// The slots that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        self.complement().with(other).complement()
    }

    /// The slots of both sets.
    #[must_use]
    pub fn within(&self, other: &SlotSet) -> SlotSet {
        self.without(&other.complement())
    }

    /// All other slots.
    #[must_use]
    pub fn complement(&self) -> SlotSet {
        let starts = [0]
            .into_iter()
            .chain(self.ranges.iter().map(|(_, last)| last + 1));
        let ends = self.ranges.iter().map(|(first, _)| *first).chain([SLOT_COUNT]);
        let gaps = starts.zip(ends).filter(|(start, end)| start < end);
        SlotSet {
            ranges: gaps.map(|(start, end)| (start, end - 1)).collect(),
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.ranges.len());
        for (first, last) in &self.ranges {
            out.extend(first.to_le_bytes().into_iter().chain(last.to_le_bytes()));
        }
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<SlotSet, ShardError> {
        let ranges = read_list(cursor, |cursor| Ok((cursor.u16()?, cursor.u16()?)))?;
        let is_valid = ranges
            .iter()
            .all(|(first, last)| first <= last && *last < SLOT_COUNT)
            && ranges.is_sorted_by(|earlier, later| earlier.1 + 1 < later.0);
        require(is_valid, "slot ranges are out of order or out of bounds")?;
        Ok(SlotSet { ranges })
    }
}

/// # Panics
/// If a slot is above 16383.
impl FromIterator<RangeInclusive<u16>> for SlotSet {
    fn from_iter<I: IntoIterator<Item = RangeInclusive<u16>>>(ranges: I) -> SlotSet {
        let filled = ranges.into_iter().filter(|range| !range.is_empty());
        let mut ranges = Vec::from_iter(filled.map(RangeInclusive::into_inner));
        assert!(
            ranges.iter().all(|(_, last)| *last < SLOT_COUNT),
            "a slot is below 16384"
        );
        ranges.sort_unstable();
        ranges.dedup_by(|later, earlier| {
            let touches = later.0 <= earlier.1 + 1;
            if touches {
                earlier.1 = earlier.1.max(later.1);
            }
            touches
        });
        SlotSet { ranges }
    }
}

impl FromIterator<u16> for SlotSet {
    fn from_iter<I: IntoIterator<Item = u16>>(slots: I) -> SlotSet {
        slots.into_iter().map(|slot| slot..=slot).collect()
    }
}

impl FromStr for SlotSet {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<SlotSet, Self::Err> {
        let slot = |text: &str| {
            let number = text.parse().ok().filter(|_| !text.starts_with('+'));
            number.filter(|slot| *slot < SLOT_COUNT)
        };
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(slot(first)?..=slot(last)?).filter(|range| !range.is_empty())
        };
        let set: Option<SlotSet> = text.split(',').map(range).collect();
        set.ok_or("slots are numbers or ranges from 0 to 16383, such as 0-99,200")
    }
}

impl fmt::Display for SlotSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (first, last)) in self.ranges.iter().enumerate() {
            write!(out, "{}{first}", if index == 0 { "" } else { "," })?;
            if last > first {
                write!(out, "-{last}")?;
            }
        }
        Ok(())
    }
}
