//! Finds the removals in a source that a merge does not undo: those before `--undelete-since`, or all without it.

use idem_cli::text::Time;
use idem_protocol::{Lsn, UnixMs};

use super::history::History;
use super::removals::Fate;
use super::{items, replay};
use crate::terminal::exit::{Error, Result};

#[derive(Default)]
pub(super) struct LeftOut {
    /// The lsn and the time of each flush that has removed operations, oldest first.
    flushes: Vec<(Lsn, UnixMs)>,
    /// The time at which another command has hit each operation.
    edits: Vec<UnixMs>,
    has_gaps: bool,
}

impl LeftOut {
    /// Replays the whole log as an undelete would, so that both agree on what a removal is.
    pub(super) fn find(history: &History, prefix: &[u8], undelete_since: Option<UnixMs>) -> Result<LeftOut> {
        let mut found = LeftOut::default();
        for replay in replay::removed_records(history, prefix, UnixMs::ZERO)? {
            let removals = replay.removals.as_ref().expect("this replay notes removals");
            found.has_gaps |= !replay.gaps.is_empty();
            found.flushes.extend(&removals.lossy_flushes);
            let pending = removals
                .pending
                .values()
                .filter(|removed| removed.fate != Fate::Flushed);
            found.edits.extend(pending.map(|removed| removed.time));
            found.edits.extend(removals.heirs.values().map(|heir| heir.time));
            // A deletion counts even if its item is older than the source's files.
            let deletions = removals.edits.values().filter(|edit| edit.new_deadline.is_none());
            found.edits.extend(deletions.map(|edit| edit.time));
            if removals.edits.values().any(|edit| edit.new_deadline.is_some()) {
                items::each_key(&replay, &mut |item| {
                    let edit = removals.edits.get(&item.place.position);
                    let shortening =
                        edit.filter(|edit| edit.new_deadline.is_some_and(|new| new < item.deadline));
                    found.edits.extend(shortening.map(|edit| edit.time));
                })?;
            }
        }
        let is_left_out = |time: UnixMs| undelete_since.is_none_or(|since| time < since);
        found.flushes.retain(|(_, time)| is_left_out(*time));
        found.flushes.sort();
        found.edits.retain(|time| is_left_out(*time));
        Ok(found)
    }

    pub(super) fn has_flush(&self) -> bool {
        !self.flushes.is_empty()
    }

    /// After a flush, the source's last records are only the few since then.
    ///
    /// An undelete must begin at the first flush. A restore must end at the last one, or it would lose the records between them.
    pub(super) fn refuse_flush(&self) -> Result<()> {
        let (Some((_, first)), Some((lsn, last))) = (self.flushes.first(), self.flushes.last()) else {
            return Ok(());
        };
        let (first, last) = (Time::from(*first), Time::from(*last));
        let found = match self.flushes.len() {
            1 => format!("a flush at {last}"),
            count => format!(
                "a flush at {first}, and {} more; the last is at {last}",
                count - 1
            ),
        };
        Err(Error::usage(format!(
            "the source has {found}, with the lsn {lsn}; nothing was changed. Add --undelete-since {first} to bring \
             back the flushed records, or --no-undelete to leave them out"
        )))
    }

    /// A sentence for each kind of removal.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let flush = self
            .flushes
            .first()
            .map(|(_, time)| ("a flush has removed records".to_owned(), *time));
        let span = self.edits.iter().min().zip(self.edits.iter().max());
        let deletions = span.map(|(first, last)| {
            let what = format!(
                "commands such as DEL or EXPIRE have hit {} operations until {}",
                self.edits.len(),
                Time::from(*last)
            );
            (what, *first)
        });
        let removals = flush.into_iter().chain(deletions).map(|(what, since)| {
            format!(
                "{what}, which this merge leaves out; --undelete-since {} brings them back. If that was intended or is undone, add --no-undelete",
                Time::from(since)
            )
        });
        let gaps = "a part of the source's log is unreadable, so a flush or a DEL in it would go unnoticed";
        removals.chain(self.has_gaps.then(|| gaps.to_owned()))
    }
}
