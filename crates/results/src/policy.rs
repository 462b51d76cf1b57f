//! Chooses the next merge. Indexes of similar size have similar age, so the files of a merge also expire together.

use std::ops::Range;

/// A miss asks at most this many filters.
pub(crate) const INDEXES_MAX: usize = 40;
/// A merge multiplies the size of a key's index by this factor, which bounds how often a key is written.
pub(crate) const GROWTH: u64 = 4;
/// A merge holds the old and the new filters in memory. It thus takes at most one in this many keys, or `CAP_PARTS_MIN` parts.
const CAP_ONE_IN: u64 = 6;
const CAP_PARTS_MIN: u64 = 32;
/// An index is rewritten alone above this many dead keys per 100 live ones.
const DEAD_PERCENT_MAX: u64 = 100;
/// Mixed lifetimes can leave many indexes partly dead for long. Above one dead key for this many live ones in all
/// indexes, `WASTEFUL_DEAD_PERCENT` suffices.
const WASTEFUL_ONE_IN: u64 = 12;
const WASTEFUL_DEAD_PERCENT: u64 = 8;

/// The keys of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Size {
    pub(crate) live: u64,
    pub(crate) dead: u64,
    pub(crate) number: u64,
}

/// The inputs of the next merge among the sorted `idle` indexes, with at most `limit` live keys.
/// `total` counts the live keys of all indexes.
pub(crate) fn choose(idle: &[Size], total: u64, part_keys: u64, limit: u64) -> Option<Range<usize>> {
    let cap = (total / CAP_ONE_IN).max(CAP_PARTS_MIN * part_keys);
    for (last, largest) in idle.iter().enumerate().rev() {
        let mut first = last + 1;
        let mut sum = 0;
        while first > 0 && sum + idle[first - 1].live <= cap.min(limit) {
            first -= 1;
            sum += idle[first].live;
        }
        // The last merge of a key may gain less, because the cap is near.
        let is_last = sum > cap / 2;
        let gains_half = 2 * sum >= 3 * largest.live;
        if sum >= GROWTH * largest.live || (is_last && gains_half) {
            return Some(first..last + 1);
        }
    }
    let dead: u64 = idle.iter().map(|size| size.dead).sum();
    let is_wasteful = dead > (total / WASTEFUL_ONE_IN).max(part_keys);
    let small = idle.iter().enumerate().filter(|(_, size)| size.live <= limit);
    let (percent, worst) = small.map(|(at, size)| (100 * size.dead / size.live, at)).max()?;
    let is_due = percent > DEAD_PERCENT_MAX || (is_wasteful && percent >= WASTEFUL_DEAD_PERCENT);
    is_due.then_some(worst..worst + 1)
}
