//! Loads a snapshot's references in batches. They are nearly all of a large snapshot, and each one misses the cache.

use std::ops::Range;

use idem_engine::Node;
use idem_engine::keyspace::PREFETCH_KEYS;
use idem_protocol::results::Reference;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::RawRecord;
use idem_protocol::{Deadline, Lsn, UnixMs};

/// Applies snapshot items in their order, but may hold the last ones back until [`ItemBatch::flush`].
#[derive(Default)]
pub(super) struct ItemBatch {
    keys: Vec<u8>,
    waiting: Vec<Waiting>,
}

struct Waiting {
    lsn: Lsn,
    time: UnixMs,
    db: u8,
    key: Range<usize>,
    deadline: Deadline,
    reference: Reference,
}

impl ItemBatch {
    pub(super) fn push(&mut self, node: &mut Node, raw: &RawRecord<'_>, item: &SnapshotItem<'_>) {
        // A snapshot item has the lsn at which its partition was written. It occupies no log bytes.
        let (lsn, time, db) = (raw.lsn, raw.time, raw.db);
        let SnapshotItem::Spilled {
            key,
            deadline,
            reference,
        } = *item
        else {
            self.flush(node);
            return node.recover_item(lsn, time, db, item);
        };
        self.keys.extend_from_slice(key);
        let key = self.keys.len() - key.len()..self.keys.len();
        self.waiting.push(Waiting {
            lsn,
            time,
            db,
            key,
            deadline,
            reference,
        });
        if self.waiting.len() == PREFETCH_KEYS {
            self.flush(node);
        }
    }

    pub(super) fn flush(&mut self, node: &mut Node) {
        if self.waiting.is_empty() {
            return;
        }
        let keys = self
            .waiting
            .iter()
            .map(|item| (item.db, &self.keys[item.key.clone()]));
        node.keyspace().prefetch(keys);
        for item in self.waiting.drain(..) {
            let spilled = SnapshotItem::Spilled {
                key: &self.keys[item.key],
                deadline: item.deadline,
                reference: item.reference,
            };
            node.recover_item(item.lsn, item.time, item.db, &spilled);
        }
        self.keys.clear();
    }
}
