//! The newest records of a primary, in memory.

use std::collections::VecDeque;
use std::ops::Range;

use idem_protocol::Lsn;
use idem_protocol::wal::FRAME_HEADER_BYTES;
use idem_wal::batch::{GROUP_BYTES_MAX, Group};

const RETAINED_BYTES: u64 = 2 << 20;

/// The records of the newest groups. The local disk may not have them yet.
#[derive(Debug)]
pub struct Backlog {
    groups: VecDeque<RetainedGroup>,
    end: Lsn,
    retained_bytes: u64,
    group_bytes_max: u64,
}

#[derive(Debug)]
struct RetainedGroup {
    first: Lsn,
    end: Lsn,
    records: Vec<u8>,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog::new(RETAINED_BYTES, GROUP_BYTES_MAX)
    }
}

impl Backlog {
    /// The backlog drops a group once `retained_bytes` of log follow it. It skips a group above `group_bytes_max`, because
    /// copying that would pause the clients. The links read both from the disk.
    pub fn new(retained_bytes: u64, group_bytes_max: u64) -> Backlog {
        Backlog {
            groups: VecDeque::new(),
            end: Lsn::ZERO,
            retained_bytes,
            group_bytes_max,
        }
    }

    /// Adds a group before its write. There is a gap before it if the node was a replica or had no link in between.
    pub fn push(&mut self, group: &Group) {
        assert!(self.end <= group.first, "the backlog gets groups in lsn order");
        self.end = group.end;

        let is_old = |retained: &mut RetainedGroup| retained.end.plus(self.retained_bytes) <= group.first;
        while self.groups.pop_front_if(is_old).is_some() {}

        let record_bytes = group.end.bytes_since(group.first);
        if record_bytes <= self.group_bytes_max {
            let length = usize::try_from(record_bytes).expect("the group is in memory");
            self.groups.push_back(RetainedGroup {
                first: group.first,
                end: group.end,
                records: group.bytes[FRAME_HEADER_BYTES..][..length].to_vec(),
            });
        }
    }

    /// The end of the newest group.
    pub fn end(&self) -> Lsn {
        self.end
    }

    /// The start of the group in which `range` begins, and the bytes of `range` in that group. `None` if there are no such bytes.
    pub(crate) fn first_part(&self, range: Range<Lsn>) -> Option<(Lsn, &[u8])> {
        if range.is_empty() {
            return None;
        }
        let index = self.groups.partition_point(|group| group.end <= range.start);
        let group = self
            .groups
            .get(index)
            .filter(|group| group.first <= range.start)?;
        let offset =
            |lsn: Lsn| usize::try_from(lsn.bytes_since(group.first)).expect("the group is in memory");
        let part = offset(range.start)..offset(range.end.min(group.end));
        Some((group.first, &group.records[part]))
    }
}
