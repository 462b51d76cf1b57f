//! The space that imports and safety copies may take. They stop well before the node would refuse its clients.

use idem_engine::Node;
use idem_protocol::Lsn;
use idem_wal::storage::Dir;

use super::{reserve_bytes, spare_bytes};
use crate::config::Options;
use crate::os::disk;

/// The bytes that are free beyond the margins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// The margin is twice the reserve. A cancelled import still needs log and two snapshots to free its space.
    pub(crate) disk_bytes: u64,
    /// The margin is a tenth of `maxmemory`. `None` without that limit.
    pub(crate) memory_bytes: Option<u64>,
}

impl Room {
    pub(crate) fn of(node: &Node, options: &Options) -> Room {
        let reserve = reserve_bytes(node, options.wal_segment_bytes);
        // Each directory can be a mount of its own.
        let margins = [
            (Dir::Wal, spare_bytes(options.wal_segment_bytes)),
            (Dir::Snap, reserve),
            (Dir::Results, reserve),
        ];
        let rooms = margins.into_iter().filter_map(|(dir, margin)| {
            let (available, _) = disk::space(&options.dir, dir)?;
            Some(available.saturating_sub(2 * margin))
        });
        let limit = Some(node.memory_limit().bytes).filter(|limit| *limit > 0);
        Room {
            disk_bytes: rooms.min().unwrap_or(u64::MAX),
            memory_bytes: limit.map(|limit| (limit - limit / 10).saturating_sub(node.used_bytes())),
        }
    }

    /// The end of the log up to which an import fits, if the log ends at `end`. A result also takes space in its file.
    pub(crate) fn import_limit(self, end: Lsn) -> Lsn {
        end.checked_plus(self.disk_bytes / 2).unwrap_or(Lsn::MAX)
    }

    /// The reason why the target of a move must not take `bytes` more.
    pub(crate) fn refuses_import(self, bytes: u64) -> Option<&'static str> {
        if self.memory_bytes.is_some_and(|room| room < bytes) {
            Some("the target would exceed 90 % of maxmemory; raise that limit, or add a shard")
        } else {
            (self.disk_bytes < bytes).then_some(
                "the target's disk would be too full for its own clients; free space, or add a shard",
            )
        }
    }
}
