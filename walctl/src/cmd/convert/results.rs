//! Writes the items of a new directory into new result files.
//!
//! The items get new positions, and the files get random names. The directory thus inherits no damage and no hidden item.
//! Its log begins after the last of these Seals.

use std::collections::BTreeMap;

use idem_engine::results::Catalog;
use idem_protocol::results::{FileBuilder, FileId, FileOp, Item, ListedFile, Place};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::{Lsn, UnixMs};
use idem_results::Writer;
use idem_wal::storage::DiskStorage;

use crate::exit::{Context, Result};
use crate::state::{Key, State, string};

/// A span ends at either limit. Its keys stay in memory until then.
const SPAN_BYTES: u64 = 256 << 20;
const SPAN_KEY_BYTES: u64 = 32 << 20;

pub(super) struct NewFiles {
    writer: Writer<DiskStorage>,
    time: UnixMs,
    position: u64,
    /// By class.
    drafts: BTreeMap<u8, FileBuilder>,
    sealed: Vec<ListedFile>,
}

impl NewFiles {
    /// Each item and each Seal takes one position after `start`.
    pub(super) fn new(storage: &DiskStorage, start: Lsn, time: UnixMs) -> NewFiles {
        NewFiles {
            writer: Writer::new(storage.clone()),
            time,
            position: start.get(),
            drafts: BTreeMap::new(),
            sealed: Vec::new(),
        }
    }

    pub(super) fn push(
        &mut self,
        Key {
            db,
            key,
            deadline,
            value,
            ..
        }: Key<'_>,
    ) -> Result<()> {
        self.position += 1;
        let (position, time, value, mut ops) = (self.position, self.time, string(value), Vec::new());
        let draft = self
            .drafts
            .entry(Place::new(position, time, deadline).class)
            .or_default();
        draft.push(
            &Item {
                position,
                time,
                db,
                key,
                deadline,
                value,
            },
            &mut ops,
        );
        self.writer.apply(ops).context("writing a result file")?;
        let sum = |bytes: fn(&FileBuilder) -> u64| self.drafts.values().map(bytes).sum::<u64>();
        if sum(|draft| draft.file().bytes) > SPAN_BYTES || sum(FileBuilder::buffered_bytes) > SPAN_KEY_BYTES {
            self.seal()?;
        }
        Ok(())
    }

    fn seal(&mut self) -> Result<()> {
        self.position += 1;
        let (seal, nonce) = (
            Lsn::new(self.position),
            getrandom::u64().context("reading random bytes")?,
        );
        for (class, draft) in std::mem::take(&mut self.drafts) {
            let mut ops = Vec::new();
            let file = draft.finish(FileId { class, seal, nonce }, &mut ops);
            ops.push(FileOp::Seal(vec![file]));
            self.writer.apply(ops).context("writing a result file")?;
            self.sealed.push(file);
        }
        Ok(())
    }

    /// Syncs the files, and makes them the only items of `state`.
    pub(super) fn replace_items_of(mut self, state: &mut State) -> Result<()> {
        self.seal()?;
        state.keyspace.release(Lsn::MAX, 0, usize::MAX);
        *state.keyspace.catalog_mut() = Catalog::default();
        for file in self.sealed {
            state.keyspace.load(state.time, 0, &SnapshotItem::File(file));
        }
        Ok(())
    }
}
