//! The limit on the memory of sliding records, which failed HTTP requests leave behind.
//!
//! Beyond the limit, BEGIN refuses the name that has the most of them, so a broken route stops no other route. A second
//! broken route could then take as much again, and stop the workers too. All other names therefore share a margin of an
//! eighth of the limit, which leaves room for the index of these records and for the results in memory. Each name may have
//! four times what is still free of that margin. At the limit, this admits every name but the largest, and after several
//! broken routes it still admits a healthy one, which needs almost nothing.
//!
//! Only the decision of BEGIN reads the limit. A replica, a recovery, a merge and a slot move accept every record.

/// The records of one database that are refused together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlidingGroup<'a> {
    /// Their name, which may be empty.
    pub name: &'a [u8],
    /// Forgotten records count separately, because a backlog in doubt must not keep new operations out.
    pub is_forgotten: bool,
}

/// The sliding records of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlidingUsage<'k> {
    /// Their number.
    pub records: u64,
    /// Their keys and values.
    pub bytes: u64,
    /// The group with the most bytes, and those bytes.
    pub largest: Option<(u64, SlidingGroup<'k>)>,
}

impl SlidingUsage<'_> {
    /// Whether BEGIN refuses a further record of a group that has `own_bytes`.
    pub(crate) fn refuses(self, own_bytes: u64, limit_bytes: u64) -> bool {
        let largest_bytes = self.largest.map_or(0, |(bytes, _)| bytes);
        let free_bytes = (limit_bytes + limit_bytes / 8).saturating_sub(self.bytes);
        self.bytes >= limit_bytes && own_bytes >= largest_bytes.min(free_bytes.saturating_mul(4))
    }
}
