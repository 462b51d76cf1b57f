//! The files of a merge's source, as they were when the command started.

use std::path::Path;

use idem_protocol::wal::Record;
use idem_protocol::{ClusterId, Lsn, NodeId, UnixMs};
use idem_wal::recovery::Verdict;

use crate::read::generations;
use crate::read::log::{Cause, Entry, Gap, Log};
use crate::read::source::Source;
use crate::read::verdict;
use crate::terminal::exit::{Error, Exit, Result, retry_if_overtaken};

/// A data directory, or the generations of a backup.
pub(super) struct History {
    /// At least one, the newest first.
    pub(super) generations: Vec<Generation>,
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    /// The position at which the oldest generation's log begins.
    pub(super) start: Lsn,
    /// A sentence for each older generation that cannot be read.
    pub(super) unusable: Vec<String>,
}

/// One directory with a fixed end.
pub(super) struct Generation {
    pub(super) source: Source,
    pub(super) end: Lsn,
    /// The damage after the last readable record.
    pub(super) lost_tail: Vec<Gap>,
}

impl History {
    pub(super) fn open(path: &Path) -> Result<History> {
        let mut generations = Vec::new();
        let mut unusable = Vec::new();
        for source in generations::open_all(path)? {
            match retry_if_overtaken(|| source.pin()).and_then(Generation::fix) {
                Ok(generation) => generations.push(generation),
                Err(error) if generations.is_empty() => return Err(error),
                // The newest generation has the last records, but only this one could show its DELs and flushes.
                Err(error) => unusable.push(format!(
                    "an older copy of the backup is unusable, so its DELs and flushes are unknown: {}: {error}",
                    source.path().display()
                )),
            }
        }
        let newest = &generations[0].source;
        let (cluster, node) = newest.identity().ok_or_else(|| newest.no_log())?;
        let start = generations[generations.len() - 1].source.first_lsn()?;
        Ok(History {
            generations,
            cluster,
            node,
            start,
            unusable,
        })
    }

    /// The time of the last BEGIN, COMPLETE or ABORT in the newest generation's log.
    ///
    /// A start writes records too, so the very last one would make an old copy look recent once a server has run on it.
    pub(super) fn last_operation(&self) -> Result<Option<UnixMs>> {
        let Generation { source, end, .. } = self.newest();
        let mut end = *end;
        for segment in source.segments()?.into_iter().rev() {
            let mut log = Log::open(source, segment..end)?.salvage(true);
            let mut last = None;
            while let Some(next) = log.next_record()? {
                last = next
                    .ok()
                    .filter(is_operation)
                    .map(|entry| entry.raw.time)
                    .or(last);
            }
            if last.is_some() {
                return Ok(last);
            }
            end = segment;
        }
        Ok(None)
    }

    pub(super) fn newest(&self) -> &Generation {
        &self.generations[0]
    }
}

impl Generation {
    /// Finds the end of the readable log.
    ///
    /// The last records may be unsynced or unacknowledged, and still count: a client sends COMPLETE only after its work.
    fn fix(source: Source) -> Result<Generation> {
        let mut end = source.segments()?.pop().ok_or_else(|| source.no_log())?;
        let mut lost_tail = Vec::new();
        let mut log = Log::open(&source, end..Lsn::MAX)?.salvage(true);
        while let Some(next) = log.next_record()? {
            match next {
                Ok(entry) => {
                    end = entry.raw.end();
                    lost_tail.clear();
                }
                Err(gap) if gap.cause == Cause::Foreign => {
                    return Err(Error::Failed(Exit::Foreign, gap.to_string()));
                }
                Err(gap) => lost_tail.extend(gap.loses_records().then_some(gap)),
            }
        }
        if lost_tail.is_empty() {
            lost_tail.extend(log.truncated_at());
        }
        if !lost_tail.is_empty() && is_tail_unsynced(&source) {
            lost_tail.clear();
        }
        Ok(Generation {
            source,
            end,
            lost_tail,
        })
    }
}

/// A merge and a compaction log the records of earlier operations again. The second does so behind a tombstone.
fn is_operation(entry: &Entry<'_>) -> bool {
    let has = |is_kind: fn(Record<'_>) -> bool| entry.parts().any(|part| is_kind(part.record));
    has(|record| matches!(record, Record::IdempotencyPut { is_merged: false, .. }))
        && !has(|record| matches!(record, Record::Tombstone { .. }))
}

/// Whether invalid bytes at the end of the log are a write that is running, or that a crash has torn. No client was told of it.
fn is_tail_unsynced(source: &Source) -> bool {
    let report = verdict::check(source);
    if source.is_live() {
        // The log may have continued in a segment that is not pinned, so only a proof of damage counts.
        report.verdict != Verdict::Rot
    } else {
        report.verdict == Verdict::TornTail
    }
}
