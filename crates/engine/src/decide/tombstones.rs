//! Adds the tombstones to a command's record. No command has to think of them.

use idem_protocol::wal::{Record, SubRecords};

use crate::decision::Scratch;
use crate::view::View;

/// Returns `record`, with a Tombstone before each part that edits an item. A command edits each key at most once.
#[cold]
pub(super) fn add<'c>(
    db: u8,
    record: Record<'c>,
    scratch: &'c Scratch<'c>,
    view: &mut View<'_>,
) -> Record<'c> {
    let mut parts = Vec::new();
    let mut push = |(db, part): (u8, Record<'c>)| {
        let tombstone = part.key().and_then(|key| {
            Some(Record::Tombstone {
                key,
                item: view.peek(db, key)?.item?,
            })
        });
        parts.extend(tombstone.into_iter().chain([part]).map(|record| (db, record)));
    };
    match record {
        Record::Transaction { records } => records.iter().for_each(push),
        single => push((db, single)),
    }
    Record::Transaction {
        records: SubRecords::Slice(scratch.with_tombstones(parts)),
    }
}
