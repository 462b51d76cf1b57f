//! A primary logs the visible, live items of one file again, and then drops the file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use idem_engine::space::Verdict;
use idem_engine::{Log, Write};
use idem_protocol::Lsn;
use idem_protocol::results::{Answer, FileId, ListedFile, Read, Select, Stored, Value};

use crate::messages::Effect;
use crate::move_watch::MoveWatch;
use crate::turn::Turn;

/// A file is compacted once one in this many items is hidden.
const HIDDEN_ONE_IN: u64 = 5;
/// An operator adds a shard to gain space, and a sixth shard takes only a sixth of the items. Moved items thus have a lower threshold.
const MOVED_ONE_IN: u64 = 20;
/// Any hidden item suffices while tombstones take more than a quarter of `maxmemory`.
const MEMORY_PER_TOMBSTONE: u64 = 100;
/// One search counts about this many buckets and tombstones, which takes well under a millisecond.
const SEARCH_BUDGET: u64 = 50_000;
/// The blocks of one step: 256 keys or 512 KiB.
const STEP_BLOCKS: u64 = 2;

/// The compaction of one file.
#[derive(Debug)]
struct Pass {
    file: ListedFile,
    next_block: u64,
    items: VecDeque<Stored>,
    /// Keys or a visible item are unreadable, so the file must stay.
    has_doubt: bool,
    has_lost_item: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Compaction {
    /// COMPACT waits for the Seal of the open span.
    pub(crate) is_requested: bool,
    /// The files that are due with any hidden item.
    to_erase: BTreeSet<FileId>,
    /// The files that are due anyway, because no node has an intact copy.
    damaged: BTreeSet<FileId>,
    /// The files that had a lost item, with their hidden items then. Only a deletion or a repair can change that.
    lost: BTreeMap<FileId, u64>,
    /// The files whose keys were unreadable. The store retries them.
    pub(crate) failed: BTreeSet<FileId>,
    moves: MoveWatch,
    search_from: FileId,
    pass: Option<Pass>,
    is_reading: bool,
    /// The last step's start, the count of commands then, and the end of its records.
    step: Option<(Duration, u64, Lsn)>,
    resume_at: Duration,
}

impl Compaction {
    pub(crate) fn is_running(&self) -> bool {
        self.pass.is_some()
    }

    pub(crate) fn has_work(&self) -> bool {
        self.is_requested || self.is_running() || !self.to_erase.is_empty()
    }

    /// Saves the readable items of a damaged file. The file ends once its other items are deleted or have expired.
    pub(crate) fn salvage(&mut self, id: FileId) {
        self.damaged.insert(id);
    }

    /// Whether a further pass over the same damaged bytes would gain nothing.
    pub(crate) fn has_salvaged<L>(&self, id: FileId, turn: &Turn<'_, L>) -> bool {
        let catalog = turn.node.catalog();
        let hidden = catalog.file(id).map(|file| catalog.hidden_items(file));
        self.pass.as_ref().is_some_and(|pass| pass.file.id == id)
            || self.failed.contains(&id)
            || self.lost.get(&id).copied() == hidden
    }

    pub(crate) fn note_repair(&mut self, id: FileId) {
        // The pass may have read the damaged copy. It would end by marking the file as lost, and no repair would follow.
        self.pass.take_if(|pass| pass.file.id == id);
        self.damaged.remove(&id);
        self.lost.remove(&id);
        self.failed.remove(&id);
    }

    pub(crate) fn read(&mut self, answer: Answer) {
        self.is_reading = false;
        if let Some(pass) = &mut self.pass {
            pass.has_doubt |= !answer.doubts.is_empty();
            pass.items = answer.items.into();
        }
    }

    /// Drops the files that are hidden entirely, and chooses the next pass. Each call examines a few files.
    pub(crate) fn search<L: Log>(&mut self, turn: &mut Turn<'_, L>) {
        let (mut budget, limit) = (SEARCH_BUDGET, turn.node.memory_limit().bytes);
        let is_crowded = limit > 0 && turn.node.catalog().tombstones() > limit / MEMORY_PER_TOMBSTONE;
        let ownership = turn.node.keyspace().ownership();
        let is_shard = ownership.is_some();
        let expects_moves =
            ownership.is_some_and(|ownership| self.moves.expects_moves(ownership, turn.inputs.now));
        while budget > 0 && turn.may_append() {
            let catalog = turn.node.catalog();
            let Some(file) = catalog
                .files(self.search_from)
                .find(|file| file.listed.id > self.search_from)
            else {
                self.search_from = FileId::default();
                for ids in [&mut self.to_erase, &mut self.damaged] {
                    ids.retain(|id| catalog.file(*id).is_some());
                }
                self.lost.retain(|id, _| catalog.file(*id).is_some());
                return;
            };
            let (listed, id) = (file.listed, file.listed.id);
            budget = budget.saturating_sub(file.counters().max(64));
            if file.is_deleted() || !catalog.may_show(id, |_| true) {
                turn.node.append_drop(id, turn.inputs.time, turn.log);
            } else if self.pass.is_none() && !self.is_reading && id.seal <= catalog.indexed() {
                let hidden = catalog.hidden_items(file);
                if hidden == 0 {
                    self.to_erase.remove(&id);
                }
                let in_hidden_ranges = hidden.saturating_sub(file.tombstone_count());
                let frees_space = hidden * HIDDEN_ONE_IN >= listed.items
                    || (is_shard && in_hidden_ranges * MOVED_ONE_IN >= listed.items);
                let is_due = (frees_space && !expects_moves)
                    || self.to_erase.contains(&id)
                    || (hidden > 0 && is_crowded);
                let is_futile = self.failed.contains(&id) || self.lost.get(&id) == Some(&hidden);
                if self.damaged.remove(&id) || (is_due && !is_futile) {
                    self.pass = Some(Pass {
                        file: listed,
                        next_block: 0,
                        items: VecDeque::new(),
                        has_doubt: false,
                        has_lost_item: false,
                    });
                    budget = 0;
                }
            }
            self.search_from = id;
        }
    }

    /// Continues the pass. Without room, it waits at its first visible item.
    pub(crate) fn advance<L: Log>(&mut self, turn: &mut Turn<'_, L>) {
        let (catalog, is_replica) = (turn.node.catalog(), turn.node.is_replica());
        if is_replica {
            (self.is_requested, self.to_erase, self.damaged) = Default::default();
        } else if self.is_requested && !turn.span_has_items() {
            (self.is_requested, self.to_erase) = (false, catalog.listed().map(|file| file.id).collect());
        }
        self.pass
            .take_if(|pass| is_replica || catalog.file(pass.file.id).is_none());
        let Some(pass) = self
            .pass
            .as_mut()
            .filter(|_| !self.is_reading && turn.may_append())
        else {
            return;
        };
        let (id, time) = (pass.file.id, turn.inputs.time.max(turn.node.log_time()));
        while let Some(item) = pass.items.front() {
            if !item.deadline.has_expired(time)
                && turn.node.catalog().is_visible(item.db, &item.key, item.place)
            {
                let may_write = turn.node.files_verdict(Write::Compaction) == Verdict::Run;
                match &item.value {
                    Value::Bytes(value)
                        if may_write && turn.node.append_again(item, value, time, turn.log) =>
                    {
                        self.step = self
                            .step
                            .map(|(began, commands, _)| (began, commands, turn.node.appended()));
                    }
                    Value::Bytes(_) => return,
                    Value::Skipped(_) | Value::Lost => pass.has_lost_item = true,
                }
            }
            pass.items.pop_front();
        }
        if pass.next_block < pass.file.blocks {
            self.request_blocks(turn);
        } else if pass.has_doubt || pass.has_lost_item || turn.node.append_drop(id, time, turn.log) {
            self.failed.extend(pass.has_doubt.then_some(id));
            let catalog = turn.node.catalog();
            if let Some(file) = catalog.file(id).filter(|_| pass.has_lost_item)
                && self.lost.insert(id, catalog.hidden_items(file)).is_none()
            {
                turn.emit(Effect::Failure(format!(
                    "cannot drop results/{id} until its lost results are stored again, deleted or expired"
                )));
            }
            (self.pass, self.search_from) = (None, id);
            self.search(turn);
            self.request_blocks(turn);
        }
    }

    /// Begins a step once the last one is committed. The slowest member thus sets the pace.
    fn request_blocks<L>(&mut self, turn: &mut Turn<'_, L>) {
        let (now, commands) = (turn.inputs.now, turn.node.counters().commands);
        if let Some((began, before, _)) = self.step.take_if(|(.., end)| *end <= turn.node.barrier(turn.inputs.time))
            // The polls of a monitor are not load.
            && commands.abs_diff(before) > 1
        {
            self.resume_at = turn.charge_since(began);
        }
        if let Some(pass) = self
            .pass
            .as_mut()
            .filter(|_| self.step.is_none() && now >= self.resume_at)
        {
            let range = (
                pass.next_block,
                pass.file.blocks.min(pass.next_block + STEP_BLOCKS),
            );
            (pass.next_block, self.is_reading, self.step) = (range.1, true, Some((now, commands, Lsn::ZERO)));
            turn.emit(Effect::Read(Read::Blocks {
                file: Box::new(pass.file),
                range,
                select: Select::All,
            }));
        }
    }
}
