//! Finds the removals in a source that a merge does not undo, and asks the servers whether they still lack those keys.
//!
//! A merge leaves out the removals before `--undelete-since` or outside `--prefix`, and all of them without that time. A removal
//! stays in the log after another merge has undone it, so the log alone cannot show that a record is missing.

use std::collections::BTreeSet;

use idem_cli::text::Time;
use idem_protocol::idem::merge::{self, Existing};
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::comparison::each_existing;
use super::history::History;
use super::offers::BATCH_OFFERS_MAX;
use super::omissions::{Omission, Reason};
use super::removals::{Fate, Removals};
use super::replay::Replay;
use super::sources::Selection;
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
    /// `None` if the record is older than the source's files.
    deadline: Option<Deadline>,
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

    pub(super) fn has_removals(&self) -> bool {
        self.has_flush() || !self.edits.is_empty()
    }

    pub(super) fn has_flush(&self) -> bool {
        !self.flushes.is_empty()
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
        self.selection.undelete_since.is_none().then(|| Error::usage(format!(
            "the source has {found}, with the lsn {lsn}; nothing was changed. Add --undelete-since {first} to bring \
             back the flushed records, or --no-undelete to leave them out"
        )))
    }

    /// The removals whose keys the servers lack at present.
    pub(super) fn omissions(&self, target: &mut Target) -> Result<Vec<Omission>> {
        let mut omissions = Vec::new();
        if self.is_flush_missing(target)? {
            omissions.push(self.omission(
                "a flush has removed records that the servers lack",
                self.flushes[0].1,
            ));
        }
        let missing = self.missing(&self.edits, target)?;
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
                "Repeat the command with --undelete-since {since}{without_prefix}. If those deletions were intended, add --no-undelete instead."
            ),
        )
    }

    /// Whether the servers lack a flushed key, or the source no longer has all of those keys.
    pub(super) fn is_flush_missing(&self, target: &mut Target) -> Result<bool> {
        let is_left_out = |flush: &(Lsn, UnixMs)| self.flushes.contains(flush);
        for replay in &self.replays {
            let removals = removals(replay);
            if !removals.lossy_flushes.iter().any(is_left_out) {
                continue;
            }
            let mut batch = Vec::from_iter(pending_of(removals, |fate| fate == Fate::Flushed));
            let mut is_missing = Ok(!replay.unreadable.is_empty());
            let mut check = |batch: &mut Vec<Removed>| {
                batch.retain(|flushed| !self.selection.undeletes(&flushed.key, flushed.time));
                if matches!(is_missing, Ok(false)) {
                    is_missing = self.missing(batch, target).map(|missing| !missing.is_empty());
                }
                batch.clear();
            };
            let has_all_keys = items::each_key(replay, &mut |item| {
                let is_shown = |_: &UnixMs| replay.state.shows(item.db, item.key, item.place, item.deadline);
                let time = removals.flushed_at(item.db, item.place).filter(is_shown);
                batch.extend(time.map(|time| Removed::of_item(replay, item, time)));
                if batch.len() >= BATCH_OFFERS_MAX {
                    check(&mut batch);
                }
            })?;
            check(&mut batch);
            if is_missing? || !has_all_keys {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The unexpired records among `removed` that the servers do not have, or that expire too early there.
    fn missing<'r>(&self, removed: &'r [Removed], target: &mut Target) -> Result<Vec<&'r Removed>> {
        let Some(newest) = self.replays.first().filter(|_| !removed.is_empty()) else {
            return Ok(Vec::new());
        };
        let now = target.system_time()?.of_source(&newest.source);
        let live = Vec::from_iter(
            removed
                .iter()
                .filter(|record| !record.deadline.is_some_and(|deadline| deadline.has_expired(now))),
        );
        let mut missing = Vec::new();
        for batch in live.chunks(BATCH_OFFERS_MAX) {
            let compared = each_existing(
                target,
                batch,
                |record| (record.db, &record.key),
                |record, existing, _| (!record.is_back(existing)).then_some(*record),
            );
            match compared {
                Ok(found) => missing.extend(found.into_iter().flatten()),
                // A user who may not read the keys can still merge.
                Err(_) => return Ok(live),
            }
        }
        Ok(missing)
    }
}

impl Removed {
    fn of_item(replay: &Replay, item: items::Item<'_>, time: UnixMs) -> Removed {
        Removed {
            db: item.db,
            key: item.key.into(),
            deadline: Some(replay.deadline(item.place, item.deadline)),
            time,
        }
    }

    fn is_back(&self, existing: Existing<'_>) -> bool {
        let Existing::Record(found) = existing else {
            return false;
        };
        // The result of a kept record gets a new deadline.
        let is_resolved = self.deadline == Some(Deadline::KEPT) && !found.record.state.is_pending();
        merge::is_offered(found.record.state) && (Some(found.deadline) >= self.deadline || is_resolved)
    }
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
        deadline: Some(removed.deadline),
        time: removed.time,
    })
}

fn edits_of(replay: &Replay) -> Result<Vec<Removed>> {
    let removals = removals(replay);
    let mut edits = Vec::from_iter(pending_of(removals, |fate| fate != Fate::Flushed));
    let mut found_items = BTreeSet::new();
    if !removals.edits.is_empty() || !removals.heirs.is_empty() {
        items::each_key(replay, &mut |item| {
            if let Some(time) = removals.edited_at(item.place, item.deadline) {
                found_items.insert(item.place.position);
                edits.push(Removed::of_item(replay, item, time));
            }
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
            deadline: None,
            time: edit.time,
        })
    }));
    Ok(edits)
}
