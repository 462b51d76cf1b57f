//! The DELs and flushes in a source that a merge does not undo.
//!
//! A merge without `--undelete-since`, or with a late time, succeeds and would look like a repair. The operator must
//! therefore hear of each removal that stays. A DEL can be intended, so only a flush is a reason to refuse.

use idem_cli::text::Time;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Lsn, UnixMs};

use super::history::History;
use crate::exit::{Error, Result};
use crate::log::{Entry, Log};

#[derive(Default)]
pub(super) struct KeptRemovals {
    /// The oldest flush that has removed IDEM records.
    flush: Option<(Lsn, UnixMs)>,
    deleted_results: u64,
    /// The times of the first and the last such DEL.
    deletions: Option<(UnixMs, UnixMs)>,
}

impl KeptRemovals {
    /// Reads the logs up to `undelete_since`.
    pub(super) fn find(
        history: &History,
        prefix: &[u8],
        undelete_since: Option<UnixMs>,
    ) -> Result<KeptRemovals> {
        let mut found = KeptRemovals::default();
        // The generations of a backup overlap.
        let mut read_to = Lsn::ZERO;
        for generation in history.generations.iter().rev() {
            let mut log = Log::open(&generation.source, Lsn::ZERO..generation.end)?.salvage(true);
            while let Some(next) = log.next_record()? {
                // The replay reports the damage that matters.
                let Ok(entry) = next else { continue };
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
        let (mut has_flush, mut has_horizon, mut follows_tombstone) = (false, false, false);
        for part in entry.parts() {
            match part.record {
                Record::FlushDb | Record::FlushAll => has_flush = true,
                Record::Horizon(Some(horizon)) => has_horizon |= horizon.cause == HorizonCause::Flush,
                Record::Delete {
                    reason: DeleteReason::Command,
                    key,
                } if follows_tombstone && key.starts_with(prefix) => {
                    self.deleted_results += 1;
                    self.deletions.get_or_insert((time, time)).1 = time;
                }
                _ => {}
            }
            follows_tombstone = matches!(part.record, Record::Tombstone { .. });
        }
        if has_flush && has_horizon {
            self.flush.get_or_insert((entry.raw.lsn, time));
        }
    }

    /// After a flush, the source's last records are only the few since then.
    pub(super) fn refuse_flush(&self) -> Result<()> {
        let Some((lsn, time)) = self.flush else {
            return Ok(());
        };
        let time = Time::from(time);
        Err(Error::usage(format!(
            "the source has a flush at {time}, with the lsn {lsn}; nothing was changed. Add --undelete-since {time} to bring \
             back the records that it has removed, or --no-undelete to leave them out"
        )))
    }

    /// A sentence for each kind of removal.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let flush = self
            .flush
            .map(|(_, time)| ("a flush has removed records".to_owned(), time));
        let deletions = self.deletions.map(|(first, last)| {
            let what = format!(
                "DEL has removed {} results until {}",
                self.deleted_results,
                Time::from(last)
            );
            (what, first)
        });
        flush.into_iter().chain(deletions).map(|(what, since)| {
            format!(
                "{what}, which this merge leaves out; --undelete-since {} brings them back",
                Time::from(since)
            )
        })
    }
}
