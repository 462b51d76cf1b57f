//! Writes the result files that the new directory cannot take from the source.

use std::collections::BTreeMap;

use idem_protocol::results::{FileBuilder, FileId, FileOp, Item, ListedFile, Stored, Value};
use idem_protocol::{Lsn, UnixMs};
use idem_results::Writer;
use idem_wal::storage::Storage;

use super::plan::{Plan, total_bytes};
use crate::read::state::{State, Totals};
use crate::terminal::exit::{Context, Result};
use crate::terminal::progress;

#[derive(Default)]
pub(super) struct Rebuilt {
    /// The successors of the rewritten files. A file without a visible item has no successor.
    pub(super) replacements: Vec<ListedFile>,
    /// The visible, live items of the replayed and the rewritten files.
    pub(super) keys: u64,
}

/// Writes and syncs the replayed and the rewritten files of `plan`. Without `storage`, it only counts their keys.
///
/// `reported` are the totals of the damaged files, whose loss the operator has accepted.
pub(super) fn run<S: Storage>(
    state: &State,
    plan: &Plan,
    reported: &Totals,
    storage: Option<&S>,
) -> Result<Rebuilt> {
    let draft = |file: &ListedFile, is_replayed| {
        (
            file.id,
            Draft {
                original: *file,
                is_replayed,
                builder: FileBuilder::default(),
            },
        )
    };
    let replayed = plan.replayed.iter().map(|file| draft(file, true));
    let rewritten = plan.rewritten.iter().map(|file| draft(file, false));
    let mut files = Files {
        state,
        drafts: replayed.chain(rewritten).collect(),
        writer: storage.cloned().map(Writer::new),
        rebuilt: Rebuilt::default(),
    };
    let damaged = plan.damaged(state);
    let tail_bytes = state.lsn.get() - state.base.get();
    progress::begin("writing result files", total_bytes(&damaged) + tail_bytes);

    let found = state.each_item_of(&damaged, |item| {
        // A file does not tell the time of a lost item. Any time serves that keeps the item in its class.
        let lifetime_ms = 1_u64.unbounded_shl(item.place.class.into());
        files.push(item, UnixMs::new(item.deadline.get().saturating_sub(lifetime_ms)))
    })?;
    state.expect_same(found.digest == reported.digest)?;
    state.each_item_after_base(&mut |item, time| files.push(&item, time))?;
    while let Some((_, draft)) = files.drafts.pop_first() {
        files.finish(draft)?;
    }
    Ok(files.rebuilt)
}

struct Draft {
    original: ListedFile,
    is_replayed: bool,
    builder: FileBuilder,
}

struct Files<'a, S: Storage> {
    state: &'a State,
    /// The unfinished files. Only the first one of each class has items, which bounds the memory.
    drafts: BTreeMap<FileId, Draft>,
    writer: Option<Writer<S>>,
    rebuilt: Rebuilt,
}

impl<S: Storage> Files<'_, S> {
    /// Adds an item to its file, unless that file is reused or dead. The items of a class must come in order.
    fn push(&mut self, item: &Stored, time: UnixMs) -> Result<()> {
        let position = item.place.position;
        let sealed_at = |seal| FileId {
            class: item.place.class,
            seal,
            nonce: 0,
        };
        let earlier = sealed_at(Lsn::ZERO)..sealed_at(Lsn::new(position));
        for (_, draft) in Vec::from_iter(self.drafts.extract_if(earlier, |_, _| true)) {
            self.finish(draft)?;
        }
        let next = self
            .drafts
            .range_mut(sealed_at(Lsn::ZERO)..sealed_at(Lsn::MAX))
            .next();
        let Some((_, draft)) = next.filter(|(_, draft)| draft.original.spans(position)) else {
            return Ok(());
        };
        let is_shown = self.state.shows(item.db, &item.key, item.place, item.deadline);
        if !is_shown && !draft.is_replayed {
            return Ok(());
        }
        self.rebuilt.keys += u64::from(is_shown);
        let value = match &item.value {
            Value::Bytes(bytes) => bytes.as_slice(),
            Value::Lost | Value::Skipped(_) => &[],
        };
        let mut ops = Vec::new();
        let item = Item {
            position,
            time,
            db: item.db,
            key: &item.key,
            deadline: item.deadline,
            value,
        };
        draft.builder.push(&item, &mut ops);
        self.write(ops)
    }

    fn finish(&mut self, draft: Draft) -> Result<()> {
        let mut ops = Vec::new();
        if draft.is_replayed {
            let file = draft.builder.finish(draft.original.id, &mut ops);
            self.state
                .expect_same_log(Lsn::new(draft.original.first), file == draft.original)?;
            ops.push(FileOp::Seal(vec![file]));
        } else if draft.builder.file().items > 0 {
            let nonce = getrandom::u64().context("reading random bytes")?;
            let file = draft.builder.finish(
                FileId {
                    nonce,
                    ..draft.original.id
                },
                &mut ops,
            );
            self.rebuilt.replacements.push(file);
            ops.push(FileOp::Seal(vec![file]));
        }
        self.write(ops)
    }

    fn write(&mut self, ops: Vec<FileOp>) -> Result<()> {
        match &mut self.writer {
            Some(writer) if !ops.is_empty() => writer.apply(ops).context("writing a result file"),
            _ => Ok(()),
        }
    }
}
