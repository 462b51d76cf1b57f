//! Finds the DELs and flushes in a source that a merge does not undo: those before `--undelete-since`, or all without it.

use std::collections::HashSet;

use idem_cli::text::Time;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::idem::merge;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Lsn, UnixMs};

use super::history::History;
use crate::read::log::{Entry, Log};
use crate::terminal::exit::{Error, Result};

#[derive(Default)]
pub(super) struct RemainingRemovals {
    /// The flushes that have removed IDEM records.
    flushes: u64,
    first_flush: Option<UnixMs>,
    last_flush: Option<(Lsn, UnixMs)>,
    /// The operations that the log has begun and not ended. Unlike a result, such a record leaves no tombstone at its DEL.
    pending: HashSet<(u8, Box<[u8]>)>,
    deleted_operations: u64,
    /// The times of the first and the last such DEL.
    deletions: Option<(UnixMs, UnixMs)>,
    has_gaps: bool,
}

impl RemainingRemovals {
    /// Reads the logs up to `undelete_since`.
    pub(super) fn find(
        history: &History,
        prefix: &[u8],
        undelete_since: Option<UnixMs>,
    ) -> Result<RemainingRemovals> {
        let mut found = RemainingRemovals::default();
        // The generations of a backup overlap.
        let mut read_to = Lsn::ZERO;
        for generation in history.generations.iter().rev() {
            let mut log = Log::open(&generation.source, Lsn::ZERO..generation.end)?.salvage(true);
            while let Some(next) = log.next_record()? {
                // The replay reports only the damage after its snapshot.
                let Ok(entry) = next else {
                    found.has_gaps = true;
                    continue;
                };
                if undelete_since.is_some_and(|since| entry.raw.time >= since) {
                    return Ok(found);
                }
                if entry.raw.lsn >= read_to {
                    found.add(&entry, prefix);
                }
            }
            read_to = generation.end;
        }
        Ok(found)
    }

    fn add(&mut self, entry: &Entry<'_>, prefix: &[u8]) {
        let time = entry.raw.time;
        let mut has_flush = false;
        let mut has_horizon = false;
        let mut follows_tombstone = false;
        for part in entry.parts() {
            match part.record {
                Record::FlushDb | Record::FlushAll => has_flush = true,
                Record::Horizon(Some(horizon)) => has_horizon |= horizon.cause == HorizonCause::Flush,
                Record::IdempotencyPut { key, record, .. } if key.starts_with(prefix) => {
                    let name = (part.db, Box::from(key));
                    if record.state.is_pending() && merge::is_offered(record.state) {
                        self.pending.insert(name);
                    } else {
                        self.pending.remove(&name);
                    }
                }
                Record::Delete { reason, key } if key.starts_with(prefix) => {
                    let was_pending = self.pending.remove(&(part.db, Box::from(key)));
                    if reason == DeleteReason::Command && (was_pending || follows_tombstone) {
                        self.deleted_operations += 1;
                        self.deletions.get_or_insert((time, time)).1 = time;
                    }
                }
                _ => {}
            }
            follows_tombstone = matches!(part.record, Record::Tombstone { .. });
        }
        if has_flush && has_horizon {
            self.flushes += 1;
            self.first_flush.get_or_insert(time);
            self.last_flush = Some((entry.raw.lsn, time));
        }
    }

    /// After a flush, the source's last records are only the few since then.
    ///
    /// An undelete must begin at the first flush. A restore must end at the last one, or it would lose the records between them.
    pub(super) fn refuse_flush(&self) -> Result<()> {
        let (Some(first), Some((lsn, last))) = (self.first_flush, self.last_flush) else {
            return Ok(());
        };
        let (first, last) = (Time::from(first), Time::from(last));
        let found = match self.flushes {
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
            .first_flush
            .map(|time| ("a flush has removed records".to_owned(), time));
        let deletions = self.deletions.map(|(first, last)| {
            let what = format!(
                "DEL has removed {} operations until {}",
                self.deleted_operations,
                Time::from(last)
            );
            (what, first)
        });
        let removals = flush.into_iter().chain(deletions).map(|(what, since)| {
            format!(
                "{what}, which this merge leaves out; --undelete-since {} brings them back",
                Time::from(since)
            )
        });
        let gaps = "a part of the source's log is unreadable, so a flush or a DEL in it would go unnoticed";
        removals.chain(self.has_gaps.then(|| gaps.to_owned()))
    }
}
