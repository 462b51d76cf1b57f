//! Finds the removals in a source that a merge does not undo, and asks the servers whether they still lack those keys.
//!
//! A merge leaves out the removals before `--undelete-since` or outside `--prefix`, and all of them without that time. A removal
//! stays in the log after another merge has undone it, so the log alone cannot show that a record is missing.
//!
//! A key is *back* if offering its removed record would store nothing. The pending record of a retry is not enough, because an abort
//! would free the key. The result of a retry is enough, but that operation has run twice, so its key goes into the list.

use std::cell::Cell;
use std::collections::BTreeSet;

use idem_cli::text::Time;
use idem_protocol::idem::merge::{self, Existing, Merge, Timed};
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::audit::{Finding, Listing};
use super::comparison::each_existing;
use super::history::History;
use super::items::Item;
use super::offers::BATCH_OFFERS_MAX;
use super::omissions::{Omission, Reason};
use super::removals::{Fate, Removals};
use super::replay::Replay;
use super::selection::Selection;
use super::target::Target;
use super::{items, replay};
use crate::terminal::exit::{Error, Result};

#[derive(Default)]
pub(super) struct LeftOut<'a> {
    /// The whole log, replayed as an undelete would, so that both agree on what a removal is.
    replays: Vec<Replay>,
    selection: Selection<'a>,
    /// The lsn and the time of each flush that has removed operations, oldest first.
    flushes: Vec<(Lsn, UnixMs)>,
    /// The operations that other commands have hit.
    edits: Vec<Removed>,
}

struct Removed {
    db: u8,
    key: Box<[u8]>,
    /// The packed record without its result, and its deadline. `None` for a result that the source no longer has.
    record: Option<(Vec<u8>, Deadline)>,
    time: UnixMs,
}

impl<'a> LeftOut<'a> {
    pub(super) fn find(history: &History, selection: Selection<'a>) -> Result<LeftOut<'a>> {
        let replays = replay::removed_records(history, b"", UnixMs::ZERO)?;
        let (mut flushes, mut edits) = (Vec::new(), Vec::new());
        for replay in &replays {
            flushes.extend(&removals(replay).lossy_flushes);
            edits.extend(edits_of(replay)?);
        }
        // A flush has removed the keys outside the prefix too.
        flushes.retain(|(_, time)| !selection.undeletes(b"", *time));
        flushes.sort();
        edits.retain(|edit| !selection.undeletes(&edit.key, edit.time));
        Ok(LeftOut {
            replays,
            selection,
            flushes,
            edits,
        })
    }

    pub(super) fn has_flush(&self) -> bool {
        !self.flushes.is_empty()
    }

    /// Whether the source's own records may include the flushed ones again. Only the servers can show that, after this merge.
    pub(super) fn has_merge_after_flush(&self) -> bool {
        let last_merged = self
            .replays
            .iter()
            .filter_map(|replay| removals(replay).last_merged)
            .max();
        last_merged > self.flushes.last().map(|(lsn, _)| *lsn)
    }

    /// The error for a merge without a flag. After a flush, the source's last records are only the few since then.
    ///
    /// An undelete must begin at the first flush. A restore must end at the last one, or it would lose the records between them.
    pub(super) fn flush_refusal(&self) -> Option<Error> {
        let ((_, first), (lsn, last)) = (self.flushes.first()?, self.flushes.last()?);
        let (first, last) = (Time::from(*first), Time::from(*last));
        let found = match self.flushes.len() {
            1 => format!("a flush at {last}"),
            count => format!(
                "a flush at {first}, and {} more; the last is at {last}",
                count - 1
            ),
        };
        self.selection.undelete_since.is_none().then(|| Error::failed(format!(
            "the source has {found}, with the lsn {lsn}; nothing was changed. Add --undelete-since {first} to bring \
             back the flushed records, or --no-undelete to leave them out"
        )))
    }

    /// The removals whose keys the servers lack at present.
    pub(super) fn omissions(&self, target: &mut Target, list: Listing<'_>) -> Vec<Omission> {
        // A user who may not read the keys can still merge.
        self.compare(target, list).unwrap_or_else(|error| {
            let detail = format!("walctl cannot check whether the source's deletions are undone: {error}");
            let next = "Correct that, and repeat the command. If the deletions were intended, add --no-undelete instead.";
            vec![Omission::new(Reason::Unknown, detail, next)]
        })
    }

    fn compare(&self, target: &mut Target, list: Listing<'_>) -> Result<Vec<Omission>> {
        let mut omissions = Vec::new();
        if self.is_flush_missing(target, list)? {
            omissions.push(self.omission(
                "a flush has removed records that are not known to be back",
                self.flushes[0].1,
            ));
        }
        let missing = self.missing(&self.edits, target, list)?;
        if let Some(first) = missing.iter().map(|edit| edit.time).min() {
            let keys = BTreeSet::from_iter(missing.iter().map(|edit| (edit.db, &edit.key)));
            let what = format!(
                "commands such as DEL or EXPIRE have hit {} operations that are not back",
                keys.len()
            );
            omissions.push(self.omission(&what, first));
        }
        if self.replays.iter().any(|replay| !replay.gaps.is_empty()) {
            omissions.push(Omission::unreadable(
                "a part of the source's log is unreadable, so a flush or a DEL in it would go unnoticed",
            ));
        }
        Ok(omissions)
    }

    fn omission(&self, what: &str, first: UnixMs) -> Omission {
        let since = Time::from(
            self.selection
                .undelete_since
                .map_or(first, |since| since.min(first)),
        );
        let without_prefix = if self.selection.prefix.is_empty() {
            ""
        } else {
            ", and without --prefix"
        };
        Omission::new(
            Reason::DeletionLeftOut,
            format!("{what}, first at {}", Time::from(first)),
            format!(
                "Repeat the command with --undelete-since {since}{without_prefix}. If those deletions were intended or are undone, add --no-undelete instead."
            ),
        )
    }

    /// Whether the servers lack a flushed key, or the source no longer has all of those keys.
    pub(super) fn is_flush_missing(&self, target: &mut Target, list: Listing<'_>) -> Result<bool> {
        for replay in &self.replays {
            let removals = removals(replay);
            if !removals
                .lossy_flushes
                .iter()
                .any(|flush| self.flushes.contains(flush))
            {
                continue;
            }
            let flushed_at = |item: Item<'_>| {
                let is_shown = |_: &UnixMs| replay.state.shows(item.db, item.key, item.place, item.deadline);
                removals.flushed_at(item.db, item.place).filter(is_shown)
            };
            let mut batch = Vec::from_iter(pending_of(removals, |fate| fate == Fate::Flushed));
            // After the first missing key, no further result needs to be read.
            let is_missing = Cell::new(!replay.unreadable.is_empty());
            let mut check = |batch: &mut Vec<Removed>| -> Result<()> {
                batch.retain(|flushed| !self.selection.undeletes(&flushed.key, flushed.time));
                is_missing.set(is_missing.get() || !self.missing(batch, target, list)?.is_empty());
                batch.clear();
                Ok(())
            };
            let is_wanted = |item: Item<'_>| !is_missing.get() && flushed_at(item).is_some();
            let unreadable = items::each_result(replay, &is_wanted, &mut |item, packed| {
                batch.extend(flushed_at(item).map(|time| Removed::of_item(replay, item, &packed, time)));
                if batch.len() < BATCH_OFFERS_MAX {
                    Ok(())
                } else {
                    check(&mut batch)
                }
            })?;
            check(&mut batch)?;
            if is_missing.get() || !unreadable.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The unexpired records among `removed` that are not back.
    fn missing<'r>(
        &self,
        removed: &'r [Removed],
        target: &mut Target,
        list: Listing<'_>,
    ) -> Result<Vec<&'r Removed>> {
        let Some(newest) = self.replays.first().filter(|_| !removed.is_empty()) else {
            return Ok(Vec::new());
        };
        let now = target.system_time()?.of_source(&newest.source);
        let is_live = |removed: &&Removed| {
            removed
                .timed()
                .is_none_or(|timed| !timed.deadline.has_expired(now))
        };
        let mut missing = Vec::new();
        for batch in Vec::from_iter(removed.iter().filter(is_live)).chunks(BATCH_OFFERS_MAX) {
            let judge =
                |removed: &&'r Removed, existing: Existing<'_>, _: &_| (*removed, removed.compare(existing));
            for (removed, state) in each_existing(target, batch, |removed| (removed.db, &removed.key), judge)?
            {
                match (state, removed.timed()) {
                    (KeyState::Missing, _) => missing.push(removed),
                    (KeyState::RanAgain(packed), Some(offered)) => list(&Finding {
                        db: removed.db,
                        key: &removed.key,
                        offered: offered.record.into(),
                        found: Some(decode(&packed).into()),
                        is_replaced: false,
                    })?,
                    _ => {}
                }
            }
        }
        Ok(missing)
    }
}

/// What the servers have under the key of a removed record.
enum KeyState {
    Back,
    Missing,
    /// The packed record of another attempt that has completed, without its result.
    RanAgain(Vec<u8>),
}

impl Removed {
    fn of_item(replay: &Replay, item: Item<'_>, packed: &[u8], time: UnixMs) -> Removed {
        Removed {
            db: item.db,
            key: item.key.into(),
            record: Some((
                without_result(decode(packed)),
                replay.deadline(item.place, item.deadline),
            )),
            time,
        }
    }

    fn timed(&self) -> Option<Timed<'_>> {
        let (packed, deadline) = self.record.as_ref()?;
        Some(Timed {
            record: decode(packed),
            deadline: *deadline,
        })
    }

    fn compare(&self, existing: Existing<'_>) -> KeyState {
        let Existing::Record(found) = existing else {
            return KeyState::Missing;
        };
        let is_completed = found.record.state == IdemState::Completed;
        let Some(removed) = self.timed() else {
            return if is_completed {
                KeyState::Back
            } else {
                KeyState::Missing
            };
        };
        match merge::decide(existing, removed.record) {
            Merge::Unchanged if !merge::prolongs(existing, removed) => KeyState::Back,
            Merge::Differs if is_completed => KeyState::RanAgain(without_result(found.record)),
            _ => KeyState::Missing,
        }
    }
}

fn decode(packed: &[u8]) -> IdemRecord<'_> {
    IdemRecord::decode(packed).expect("the bytes are those of an IDEM record")
}

fn without_result(record: IdemRecord<'_>) -> Vec<u8> {
    let mut packed = Vec::new();
    IdemRecord {
        result: b"",
        ..record
    }
    .encode(&mut packed);
    packed
}

fn removals(replay: &Replay) -> &Removals {
    replay.removals.as_ref().expect("this replay notes removals")
}

fn pending_of(removals: &Removals, is_wanted: fn(Fate) -> bool) -> impl Iterator<Item = Removed> {
    let pending = removals
        .pending
        .iter()
        .filter(move |(_, removed)| is_wanted(removed.fate));
    pending.map(|(name, removed)| Removed {
        db: name.db,
        key: name.key.clone(),
        record: Some((removed.packed.clone(), removed.deadline)),
        time: removed.time,
    })
}

fn edits_of(replay: &Replay) -> Result<Vec<Removed>> {
    let removals = removals(replay);
    let mut edits = Vec::from_iter(pending_of(removals, |fate| fate != Fate::Flushed));
    let mut found_items = BTreeSet::new();
    if !removals.edits.is_empty() || !removals.heirs.is_empty() {
        let edited_at = |item: Item<'_>| removals.edited_at(item.place, item.deadline);
        items::each_result(replay, &|item| edited_at(item).is_some(), &mut |item, packed| {
            found_items.insert(item.place.position);
            edits.extend(edited_at(item).map(|time| Removed::of_item(replay, item, &packed, time)));
            Ok(())
        })?;
    }
    // A deletion counts even if its item is older than the source's files.
    let others = removals
        .edits
        .iter()
        .filter(|(position, _)| !found_items.contains(*position));
    edits.extend(others.filter_map(|(_, edit)| {
        let (db, key) = edit.deleted_key.clone()?;
        Some(Removed {
            db,
            key,
            record: None,
            time: edit.time,
        })
    }));
    Ok(edits)
}
