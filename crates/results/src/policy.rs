//! Chooses the next merge. Indexes of similar size have similar age, so the files of a merge also expire together.

use std::ops::Range;

/// A miss asks at most this many filters.
pub(crate) const INDEXES_MAX: usize = 40;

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
    // A merge holds the old and the new filters, so its size bounds the peak of memory.
    let cap = (total / 6).max(32 * part_keys);
    for (last, largest) in idle.iter().enumerate().rev() {
        let (mut first, mut sum) = (last + 1, 0);
        while first > 0 && sum + idle[first - 1].live <= cap.min(limit) {
            first -= 1;
            sum += idle[first].live;
        }
        // Each merge quadruples the size of a key's index. The last one may gain less, because the cap is near.
        if sum >= 4 * largest.live || (2 * sum > cap && 2 * sum >= 3 * largest.live) {
            return Some(first..last + 1);
        }
    }
    // Mixed lifetimes can leave many indexes partly dead for long.
    let is_wasteful = idle.iter().map(|size| size.dead).sum::<u64>() > (total / 12).max(part_keys);
    let small = idle.iter().enumerate().filter(|(_, size)| size.live <= limit);
    let (percent, worst) = small.map(|(at, size)| (100 * size.dead / size.live, at)).max()?;
    (percent > 100 || (is_wasteful && percent >= 8)).then_some(worst..worst + 1)
}
