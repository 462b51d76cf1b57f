//! Chooses the base from which replay starts.

use idem_cli::text::Time;
use idem_protocol::wal::snapshot_name;
use idem_protocol::{Lsn, UnixMs};
use idem_wal::reader::snapshot;
use idem_wal::recovery::LogReport;

use super::data::State;
use super::target::Target;
use crate::read::log::Log;
use crate::read::source::Source;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::note;

/// Why a snapshot is not a base.
pub(crate) enum Unusable {
    AfterTarget(Lsn, UnixMs),
    Invalid(String),
}

/// Returns the newest usable base within `target`.
///
/// The newest base also reaches furthest: replay from an older one would have to cross the same damage.
pub(super) fn choose(source: &Source, target: Target, report: &LogReport) -> Result<State> {
    let snapshots = source.snapshots()?;
    let mut earliest = None;
    let mut any_invalid = false;
    for &start in snapshots.iter().rev() {
        match load_snapshot(source, start, target)? {
            Ok(state) => return Ok(state),
            Err(Unusable::AfterTarget(lsn, time)) => earliest = Some((lsn, Time::from(time))),
            Err(Unusable::Invalid(_)) if source.has_removed_snapshot(start) => return Err(Error::Overtaken),
            Err(Unusable::Invalid(reason)) => {
                any_invalid = true;
                note!("cannot use snap/{}: {reason}", snapshot_name(start));
            }
        }
    }
    match (source.segments()?.first().copied(), earliest) {
        (Some(Lsn::ZERO), _) => Ok(State::new(source)),
        (_, Some((lsn, time))) if !any_invalid && !report.row.refuses() => Err(Error::failed(format!(
            "{target} is before the earliest available state, lsn {lsn} ({time}); use a backup to go further back"
        ))),
        (first, _) => Err(no_base(first)),
    }
}

/// Whether [`choose`] would find a base.
pub(crate) fn has_base(source: &Source, target: Target) -> Result<bool> {
    for start in source.snapshots()?.into_iter().rev() {
        if load_snapshot(source, start, target)?.is_ok() {
            return Ok(true);
        }
    }
    Ok(source.segments()?.first() == Some(&Lsn::ZERO))
}

/// The error for a log that is missing from lsn 0 to `missing_to`, or entirely.
pub(super) fn no_base(missing_to: Option<Lsn>) -> Error {
    let to = missing_to.map_or("the end".to_owned(), |lsn| lsn.to_string());
    let message = format!(
        "log lsn 0 to {to} is missing and no usable snapshot covers it; use walctl restore with a backup"
    );
    Error::Failed(Exit::Hole, message)
}

/// Loads the snapshot that starts at `start`, and replays the log up to the snapshot's end.
pub(crate) fn load_snapshot(source: &Source, start: Lsn, target: Target) -> Result<Result<State, Unusable>> {
    let invalid = |reason: String| Ok(Err(Unusable::Invalid(reason)));
    let mut state = State::new(source);
    let cluster = source.identity().map(|(cluster, _)| cluster);
    let read = snapshot::read(source, &snapshot_name(start), cluster, &mut |raw, item| {
        if target.includes(raw.lsn, raw.time) {
            state.keyspace.load(raw.time, raw.db, item);
        }
    });
    let (header, trailer) = match read {
        Ok(snapshot) => (snapshot.header, snapshot.trailer),
        Err(problem) => return invalid(problem.to_string()),
    };
    let end = trailer.end_lsn;
    if !target.includes(end, trailer.log_time) {
        return Ok(Err(Unusable::AfterTarget(end, trailer.log_time)));
    }
    (state.lsn, state.base) = (start, start);
    // Start before the snapshot, to also check the last record of a snapshot whose start equals its end.
    let segment = source.segments()?.into_iter().rfind(|first| *first <= start);
    let mut log = Log::open(source, segment.unwrap_or(start)..end)?.salvage(true);
    while let Some(next) = log.next_record()? {
        match next {
            Ok(entry)
                if entry.raw.end() >= end && (entry.raw.end(), entry.raw.crc) != (end, trailer.end_crc) =>
            {
                return invalid(format!("it does not match the log at lsn {end}"));
            }
            Ok(entry) if entry.raw.lsn == state.lsn => state.apply(&entry),
            Err(gap) if gap.loses_records() && gap.to > Some(start) && start < end => {
                state.lsn = state.lsn.min(gap.from.max(start));
                break;
            }
            _ => {}
        }
    }
    if state.lsn != end {
        return invalid(format!(
            "it also needs log lsn {} to {end}, which is missing or damaged",
            state.lsn
        ));
    }
    if source
        .headers()
        .any(|header| header.first_lsn == end && header.epoch != trailer.epoch)
    {
        return invalid(format!("the log has another epoch at lsn {end}"));
    }
    state.time = trailer.log_time;
    state.last_crc = trailer.end_crc;
    state.cluster = Some(header.cluster);
    state.history = trailer.history;
    state.history.retain(|epoch| epoch.first_lsn < end);
    Ok(Ok(state))
}
