//! The parts of the log that a rebuilt state does not contain.

use std::collections::BTreeSet;

use idem_cli::text::{Escaped, Time};
use idem_protocol::wal::Record;
use idem_protocol::{Lsn, UnixMs};

use crate::read::log::{Entry, Gap, Part};
use crate::terminal::output::note;

/// The report lists at most this many gaps and keys. The counts are always complete.
const LISTED_MAX: usize = 20;
const KEY_BYTES_MAX: usize = 128;

/// A gap, and the times of the readable records around it.
struct LostRange {
    gap: Gap,
    after: Option<UnixMs>,
    before: Option<UnixMs>,
}

#[derive(Default)]
pub(crate) struct Loss {
    /// The state is exact only up to this lsn.
    pub(crate) first_damage: Option<Lsn>,
    pub(crate) gap_count: usize,
    /// Readable changes that were not applied.
    pub(crate) dropped: u64,
    /// IdempotencyPut records that were applied after the first damage.
    pub(crate) salvaged: u64,
    gaps: Vec<LostRange>,
    /// The end and time of the last readable record.
    last_read: Option<(Lsn, UnixMs)>,
    first_dropped: Option<(Lsn, UnixMs)>,
    last_dropped: (Lsn, UnixMs),
    keys: BTreeSet<Vec<u8>>,
}

impl Loss {
    /// Notes a readable record that ends at `end`. Its time bounds the gaps next to it.
    pub(super) fn advance(&mut self, end: Lsn, time: UnixMs) {
        self.last_read = Some((end, time));
        for range in &mut self.gaps {
            range.before.get_or_insert(time);
        }
    }

    pub(super) fn add_gap(&mut self, gap: Gap) {
        self.gap_count += 1;
        if self.gaps.len() < LISTED_MAX {
            // A gap that is found late can start before the last record.
            let after = self
                .last_read
                .filter(|(end, _)| *end <= gap.from)
                .map(|(_, time)| time);
            self.gaps.push(LostRange {
                gap,
                after,
                before: None,
            });
        }
    }

    pub(super) fn add_dropped(&mut self, entry: &Entry<'_>, part: &Part<'_>) {
        if !part.changes_data() || matches!(part.record, Record::Tombstone { .. }) {
            return;
        }
        self.dropped += 1;
        self.first_dropped.get_or_insert((entry.raw.lsn, entry.raw.time));
        self.last_dropped = (entry.raw.end(), entry.raw.time);
        if let Some(key) = part.key().filter(|_| self.keys.len() < LISTED_MAX) {
            self.keys.insert(key[..key.len().min(KEY_BYTES_MAX)].to_vec());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.gap_count == 0 && self.dropped == 0
    }

    /// Prints the loss report on stderr.
    pub(crate) fn report(&self) {
        if self.is_empty() {
            return note!("no records are left behind in the source");
        }
        let text = |time: Option<UnixMs>| {
            time.map_or("an unknown time".to_owned(), |time| Time::from(time).to_string())
        };
        for range in &self.gaps {
            note!("lost: {}", range.gap);
            note!(
                "  these unreadable records were written between {} and {}",
                text(range.after),
                text(range.before)
            );
        }
        if self.gap_count > self.gaps.len() {
            note!(
                "lost: {} more ranges; walctl dump --past-damage lists them",
                self.gap_count - self.gaps.len()
            );
        }
        if let Some((from, from_time)) = self.first_dropped {
            let (to, to_time) = self.last_dropped;
            let (from_time, to_time) = (Time::from(from_time), Time::from(to_time));
            note!(
                "left behind: {} readable records are dropped (not applied), in lsn {from} to {to} ({from_time} to {to_time})",
                self.dropped
            );
        }
        if !self.keys.is_empty() {
            let keys: Vec<_> = self.keys.iter().map(|key| Escaped(key).to_string()).collect();
            note!("their keys include: {}", keys.join(", "));
        }
        if let Some(lsn) = self.first_damage {
            note!(
                "recovered: everything before lsn {lsn}, and {} IDEM records after it",
                self.salvaged
            );
        }
        note!("operations whose records are lost or left behind could run again");
    }
}
