//! Counts the abandoned records in the background.
//!
//! A record becomes abandoned when time passes, without a command or a log record. The [`Census`] therefore walks the
//! keyspace again and again. A pass takes at most [`PASS_MS_MAX`], so its figures lag by at most twice that time.

use std::collections::BTreeMap;

use idem_protocol::UnixMs;
use idem_protocol::idem::IdemState;

use crate::keyspace::{Keyspace, PendingRef};

/// A pass begins at most this often.
const PASS_MS_MIN: u64 = 1000;
const PASS_MS_MAX: u64 = 28_000;
/// The slowest pace. It lets a small keyspace have fresher figures.
const ENTRIES_PER_MS_MIN: u64 = 200;
/// A pass may be this far ahead of its pace, because ticks come at this interval.
const TICK_MS: u64 = 100;
/// The entries of one step, which blocks all clients.
const STEP_ENTRIES: u64 = 4096;

/// The live pending records whose hold has ended, in all databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Abandoned {
    /// Their number.
    pub count: u64,
    /// The forgotten ones among them.
    pub forgotten: u64,
    /// The failed requests among them, which expire once their retries have ended. None of them is forgotten.
    pub sliding: u64,
    /// The earliest deadline among those without KEEP, which can run again from then on. It is in Unix milliseconds, and
    /// may belong to a record that was resolved since.
    pub nearest_deadline_ms: Option<u64>,
}

impl Abandoned {
    fn add(&mut self, pending: &PendingRef<'_>) {
        let state = pending.record.state;
        self.count += 1;
        self.forgotten += u64::from(state.is_forgotten());
        self.sliding += u64::from(state.slides());
        if state.kept().is_none() {
            let nearest_ms = self.nearest_deadline_ms.unwrap_or(u64::MAX);
            self.nearest_deadline_ms = Some(nearest_ms.min(pending.deadline.get()));
        }
    }

    fn remove(&mut self, resolved: Resolved) {
        self.count = self.count.saturating_sub(1);
        self.forgotten = self.forgotten.saturating_sub(resolved.is_forgotten.into());
        self.sliding = self.sliding.saturating_sub(resolved.slides.into());
        if self.count == 0 {
            self.nearest_deadline_ms = None;
        }
    }
}

/// An abandoned record that COMPLETE or ABORT has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resolved {
    hold_until_ms: u64,
    is_forgotten: bool,
    slides: bool,
}

impl Resolved {
    /// Returns `None` if a record with `state` is not abandoned at `now`.
    #[inline]
    pub(crate) fn of(state: IdemState, now: UnixMs) -> Option<Resolved> {
        Some(Resolved {
            hold_until_ms: state.hold_until_ms().filter(|until_ms| *until_ms <= now.get())?,
            is_forgotten: state.is_forgotten(),
            slides: state.slides(),
        })
    }
}

/// The records that were abandoned when a pass began.
#[derive(Debug, Default)]
struct Tally {
    began_ms: u64,
    found: Abandoned,
    /// The records, by the index of their key prefix.
    by_prefix: BTreeMap<usize, Abandoned>,
}

impl Tally {
    fn add(&mut self, pending: PendingRef<'_>, prefix: Option<usize>) {
        self.found.add(&pending);
        if let Some(prefix) = prefix {
            self.by_prefix.entry(prefix).or_default().add(&pending);
        }
    }

    fn remove(&mut self, resolved: Resolved, prefix: Option<usize>) {
        if resolved.hold_until_ms <= self.began_ms {
            self.found.remove(resolved);
            if let Some(found) = prefix.and_then(|prefix| self.by_prefix.get_mut(&prefix)) {
                found.remove(resolved);
            }
        }
    }
}

#[derive(Debug, Default)]
struct Pass {
    tally: Tally,
    db: u8,
    /// The position in the hash order of `db`.
    position: u64,
    examined: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Census {
    finished: Tally,
    running: Option<Pass>,
    /// A pass was asked for, and has not finished.
    pub(crate) is_requested: bool,
}

impl Census {
    /// The result of the last pass.
    pub(crate) fn abandoned(&self) -> Abandoned {
        self.finished.found
    }

    pub(crate) fn abandoned_of_prefix(&self, prefix: usize) -> Abandoned {
        self.finished.by_prefix.get(&prefix).copied().unwrap_or_default()
    }

    /// Makes the next step begin a new pass.
    pub(crate) fn restart(&mut self) {
        self.running = None;
        self.is_requested = true;
    }

    /// Does a bounded amount of work. Returns true if the pass is behind its pace.
    pub(crate) fn step(&mut self, keyspace: &Keyspace, now: UnixMs) -> bool {
        let now_ms = now.get();
        // A replica's clock can step back to that of its primary.
        let is_due = self.is_requested || now_ms.abs_diff(self.finished.began_ms) >= PASS_MS_MIN;
        if self.running.is_none() && !is_due {
            return false;
        }
        let pass = self.running.get_or_insert_with(|| {
            let mut pass = Pass::default();
            pass.tally.began_ms = now_ms;
            pass
        });
        let pace = keyspace.table_len().div_ceil(PASS_MS_MAX).max(ENTRIES_PER_MS_MIN);
        let due = pace.saturating_mul(now_ms.abs_diff(pass.tally.began_ms) + TICK_MS);
        let end = due.min(pass.examined + STEP_ENTRIES);
        while pass.examined < end {
            let part = keyspace.pending_part(pass.db, pass.position);
            pass.examined += part.examined as u64;
            for found in part.records {
                let hold_until_ms = found.record.state.hold_until_ms();
                if hold_until_ms.is_some_and(|until_ms| until_ms <= pass.tally.began_ms)
                    && !found.deadline.has_expired(now)
                {
                    pass.tally.add(found, keyspace.prefixes().index_of(found.key));
                }
            }
            (pass.db, pass.position) = match (part.next, pass.db.checked_add(1)) {
                (Some(position), _) => (pass.db, position),
                (None, Some(db)) => (db, 0),
                (None, None) => {
                    self.finished = std::mem::take(&mut pass.tally);
                    self.running = None;
                    self.is_requested = false;
                    return false;
                }
            };
        }
        pass.examined < due
    }

    /// Subtracts a record that a client has completed or aborted. An operator then sees the effect without a new pass.
    pub(crate) fn note_resolved(&mut self, keyspace: &Keyspace, db: u8, key: &[u8], resolved: Resolved) {
        let prefix = keyspace.prefixes().index_of(key);
        self.finished.remove(resolved, prefix);
        if let Some(pass) = &mut self.running
            && (db, keyspace.position_of_key(key)) < (pass.db, pass.position)
        {
            pass.tally.remove(resolved, prefix);
        }
    }
}
