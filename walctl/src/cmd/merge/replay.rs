//! The two replays of a merge: one finds each key's last record, and the other what commands have removed.
//!
//! Neither keeps results in memory. A result is an *item* at some position of the log or of a result file, and the catalog
//! knows which positions are hidden. A replay thus ends with a test for items, and [`items`](super::items) then reads them.

use std::ops::Range;

use idem_cli::text::Time;
use idem_protocol::results::{ListedFile, Place};
use idem_protocol::wal::{Record, snapshot_name};
use idem_protocol::{Deadline, Epoch, Lsn, UnixMs};
use idem_wal::storage::{Dir, Storage};

use super::history::{Generation, History};
use super::removals::Removals;
use crate::read::log::{Entry, Log};
use crate::read::source::{Source, UNKNOWN_END};
use crate::read::state::{State, Target, Unusable, load_snapshot};
use crate::terminal::exit::Result;
use crate::terminal::output::note;

/// A stretch of one generation after its replay.
pub(super) struct Replay {
    pub(super) source: Source,
    /// Its items are in the files of the snapshot at `state.base`, and in the log from there to `state.lsn`.
    pub(super) state: State,
    /// The epoch of the last record.
    pub(super) epoch: Epoch,
    /// `None` if the replay looks for the last records.
    pub(super) removals: Option<Removals>,
    /// The source is a log in `diverged/` that has only the records which its cluster has dropped.
    pub(super) is_tail: bool,
    /// What the replay has needed, and could not read.
    pub(super) unreadable: Vec<String>,
    /// The gaps of the log among those parts.
    pub(super) gaps: Vec<Range<Lsn>>,
}

/// Why a replay offers a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Last,
    RemovedAt(UnixMs),
}

/// Replays the newest generation from its newest usable snapshot.
pub(super) fn last_records(history: &History) -> Result<Replay> {
    let Generation {
        source,
        end,
        lost_tail,
    } = history.newest();
    let is_tail = is_tail(source)?;
    let base = match is_tail {
        true => None,
        false => newest_base(source, Target::End)?,
    };
    let mut unreadable = Vec::from_iter(
        lost_tail
            .iter()
            .map(|gap| format!("{}: {gap}", source.path().display())),
    );
    let first = source.first_lsn()?;
    if source.control().is_none() && !is_tail {
        unreadable.push(format!("{}: {UNKNOWN_END}", source.path().display()));
    }
    if is_tail {
        note!("{} has only the log from lsn {first} on", source.path().display());
    } else if base.is_none() {
        unreadable.push(format!(
            "{}: no usable snapshot has the records before lsn {first}",
            source.path().display()
        ));
    }
    let base = base.unwrap_or_else(|| without_base(source, first));
    let mut replay = Replay::run(source, base, *end, None)?;
    replay.unreadable.extend(unreadable);
    replay.is_tail = is_tail;
    Ok(replay)
}

/// Whether a node has saved the source as the tail that its cluster has dropped.
///
/// A tail is one segment that names no predecessor. It can have later snapshots, but lacks their result files. The first
/// segment of a restored log names no predecessor either, but begins at a snapshot.
fn is_tail(source: &Source) -> Result<bool> {
    let [first] = source.segments()?[..] else {
        return Ok(false);
    };
    Ok(first > Lsn::ZERO
        && source.control().is_none()
        && source.headers().any(|header| header.predecessor.is_none())
        && !source.snapshots()?.contains(&first)
        && source.list(Dir::Results).is_ok_and(|names| names.is_empty()))
}

/// Replays all log from `since` on, in stretches from the newest to the oldest.
pub(super) fn removed_records(history: &History, prefix: &[u8], since: UnixMs) -> Result<Vec<Replay>> {
    let before = Target::Time(UnixMs::new(since.get().saturating_sub(1)));
    let mut replays: Vec<Replay> = Vec::new();
    // The newer stretches have covered the log from here on.
    let mut covered_from = history.newest().end;
    for Generation { source, end, .. } in &history.generations {
        let early_base = newest_base(source, before)?;
        let reaches_back = early_base.is_some();
        let Some(base) = early_base.map_or_else(|| oldest_base(source), |base| Ok(Some(base)))? else {
            continue;
        };
        let from = base.lsn;
        let mut replay = Replay::run(
            source,
            base,
            covered_from.min(*end),
            Some(Removals::new(prefix, since)),
        )?;
        if *end < covered_from {
            replay
                .unreadable
                .push(format!("no copy has the log from lsn {end} to {covered_from}"));
        }
        replays.push(replay);
        covered_from = covered_from.min(from);
        if reaches_back {
            return Ok(replays);
        }
    }

    // No state is old enough. The log before the oldest snapshot still has the results of its own time.
    let source = &history
        .generations
        .last()
        .expect("a history has a generation")
        .source;
    let first = source.first_lsn()?;
    let mut replay = Replay::run(
        source,
        without_base(source, first),
        covered_from,
        Some(Removals::new(prefix, since)),
    )?;
    if !replay.removals.as_ref().is_some_and(Removals::are_certainly_none) {
        replay.unreadable.push(format!(
            "{} has no snapshot from before {}, so it is missing what was both written before lsn {first} and removed before lsn {covered_from}",
            source.path().display(),
            Time::from(since)
        ));
    }
    replays.push(replay);
    Ok(replays)
}

/// The newest state at or before `lsn`. If the source does not reach back that far, its oldest state.
pub(super) fn base_near(source: &Source, lsn: Lsn) -> Result<State> {
    if !is_tail(source)? {
        if let Some(base) = newest_base(source, Target::Lsn(lsn))? {
            return Ok(base);
        }
        if let Some(base) = oldest_base(source)? {
            return Ok(base);
        }
    }
    Ok(without_base(source, source.first_lsn()?))
}

/// The newest exact state within `target`.
fn newest_base(source: &Source, target: Target) -> Result<Option<State>> {
    let starts = source.snapshots()?.into_iter().rev();
    let base = first_usable(source, starts, target)?;
    let has_whole_log = source.first_lsn()? == Lsn::ZERO;
    Ok(base.or_else(|| has_whole_log.then(|| State::new(source))))
}

fn oldest_base(source: &Source) -> Result<Option<State>> {
    first_usable(source, source.snapshots()?.into_iter(), Target::End)
}

fn first_usable(source: &Source, starts: impl Iterator<Item = Lsn>, target: Target) -> Result<Option<State>> {
    for start in starts {
        match load_snapshot(source, start, target)? {
            Ok(state) => return Ok(Some(state)),
            Err(Unusable::AfterTarget(..)) => {}
            Err(Unusable::Invalid(reason)) => note!("cannot use snap/{}: {reason}", snapshot_name(start)),
        }
    }
    Ok(None)
}

fn without_base(source: &Source, first: Lsn) -> State {
    let mut state = State::new(source);
    state.lsn = first;
    state.base = first;
    state
}

impl Replay {
    fn run(source: &Source, base: State, end: Lsn, removals: Option<Removals>) -> Result<Replay> {
        let mut log = Log::open(source, base.lsn..end)?.salvage(true);
        let mut replay = Replay {
            source: source.clone(),
            epoch: base.history.last().map_or(Epoch::default(), |entry| entry.epoch),
            state: base,
            removals,
            is_tail: false,
            unreadable: Vec::new(),
            gaps: Vec::new(),
        };
        while let Some(next) = log.next_record()? {
            match next {
                Ok(entry) => replay.apply(&entry),
                Err(gap) if gap.loses_records() => {
                    replay
                        .unreadable
                        .push(format!("{}: {gap}", source.path().display()));
                    replay.gaps.push(gap.from..gap.to.unwrap_or(Lsn::MAX));
                }
                Err(_) => {}
            }
        }
        Ok(replay)
    }

    fn apply(&mut self, entry: &Entry<'_>) {
        self.epoch = entry.epoch;
        match &mut self.removals {
            Some(removals) if entry.raw.time >= removals.since => {
                removals.note_flush(entry);
                self.state.apply_if(entry, |state, part| {
                    removals.note(state, part, part.position(&entry.raw));
                    !hides_many_items(&part.record)
                });
            }
            Some(removals) => {
                removals.began_earlier = true;
                self.state.apply(entry);
            }
            None => self.state.apply(entry),
        }
    }

    /// Whether the replay offers an item, apart from its prefix and the present time.
    pub(super) fn reason(&self, db: u8, key: &[u8], item: Place, deadline: Deadline) -> Option<Reason> {
        let is_shown = || self.state.shows(db, key, item, deadline);
        let Some(removals) = &self.removals else {
            return is_shown().then_some(Reason::Last);
        };
        let flushed_at = || removals.flushed_at(db, item).filter(|_| is_shown());
        removals
            .edited_at(item, deadline)
            .or_else(flushed_at)
            .map(Reason::RemovedAt)
    }

    /// The deadline with which the replay offers an item that has the deadline `own`.
    pub(super) fn deadline(&self, item: Place, own: Deadline) -> Deadline {
        let promised = self
            .removals
            .as_ref()
            .and_then(|removals| removals.promised_deadline(item));
        promised.unwrap_or(own)
    }

    /// Whether an item at these positions can have a [`Replay::reason`].
    pub(super) fn may_offer(&self, positions: Range<u64>) -> bool {
        self.removals
            .as_ref()
            .is_none_or(|removals| removals.may_affect(positions))
    }

    /// The result files of the snapshot that can have offers, the newest first.
    pub(super) fn files(&self) -> Vec<ListedFile> {
        let mut files = Vec::from_iter(self.state.files());
        files.retain(|file| file.id.seal < self.state.base && self.may_offer(file.first..file.id.seal.get()));
        files.sort_by_key(|file| std::cmp::Reverse(file.id.seal));
        files
    }
}

/// The replay of removals skips these records, so that the catalog still shows what a flush has hidden. The server drops the
/// files of flushed results, and a later move of their slots would hide them once more.
fn hides_many_items(record: &Record<'_>) -> bool {
    matches!(
        record,
        Record::FlushDb | Record::FlushAll | Record::DropFile { .. } | Record::Ownership { .. }
    )
}
