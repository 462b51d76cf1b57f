//! Counts and reads the records that a source offers.

use std::collections::BTreeSet;
use std::sync::mpsc::sync_channel;
use std::{mem, panic, thread};

use idem_protocol::horizon::HorizonCause;
use idem_protocol::idem::merge::{Shift, Timed};
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::slot::slot;
use idem_protocol::{ClusterId, Deadline, DeploymentId, Epoch, Lsn, NodeId, UnixMs, clock};

use super::history::History;
use super::items::{self, Item};
use super::origin::Origin;
use super::removals::is_offered_pending;
use super::replay::{self, Reason, Replay};
use crate::read::source::Source;
use crate::read::state::{idem_record, string};
use crate::terminal::exit::{Error, Result};
use crate::terminal::progress;

/// One sync of the server covers a batch. Other clients' writes wait for that sync too, so a batch stays small.
pub(super) const BATCH_OFFERS_MAX: usize = 512;
pub(super) const BATCH_BYTES_MAX: usize = 512 << 10;

/// One record, with the times of the source's clock.
pub(super) struct Offer {
    pub(super) db: u8,
    pub(super) key: Box<[u8]>,
    pub(super) deadline: Deadline,
    /// A valid packed IDEM record.
    pub(super) packed: Vec<u8>,
    /// A command has removed the record, or has shortened its life.
    pub(super) is_undeleted: bool,
}

impl Offer {
    pub(super) fn record(&self) -> IdemRecord<'_> {
        IdemRecord::decode(&self.packed).expect("an offer is an IDEM record")
    }

    /// The record with the times of the target's clock.
    pub(super) fn shifted(&self, shift: Shift) -> Timed<'_> {
        shift.offer(Timed {
            record: self.record(),
            deadline: self.deadline,
        })
    }

    /// Whether the offer should give its deadline to a record of its attempt that an EXPIRE may have shortened.
    ///
    /// A shift can move all deadlines of the source, and the servers would then write each record again. A sliding deadline
    /// is restored anyway, because the servers may have lost the retry that has postponed it.
    pub(super) fn restores_deadline(&self, shift: Shift) -> bool {
        self.is_undeleted || self.record().state.slides() || self.shifted(shift).deadline == self.deadline
    }

    /// The database and the key.
    pub(super) fn place(&self) -> (u8, &[u8]) {
        (self.db, &self.key)
    }

    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.packed.len()
    }
}

pub(super) struct Offers<'a> {
    last: Replay,
    removed: Vec<Replay>,
    prefix: &'a [u8],
    cluster: ClusterId,
    node: NodeId,
    start: Lsn,
    last_operation: Option<UnixMs>,
    clock_offset_ms: Option<i64>,
    /// The time that the source's clock would show now.
    now: UnixMs,
}

/// The last record of the source.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) epoch: Epoch,
    pub(super) lsn: Lsn,
    pub(super) time: UnixMs,
}

/// The records with the prefix.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) results: u64,
    pub(super) pending: u64,
    /// The part of both that `--undelete-since` has added, and the time of the last such removal.
    pub(super) undeleted: u64,
    pub(super) last_removal: Option<UnixMs>,
    /// The records that were live at the source's end, and have expired since.
    pub(super) expired: u64,
    pub(super) forgotten: u64,
    pub(super) released: u64,
    /// ONCE, LIMIT, strings, hashes, and IDEM records without a deadline.
    pub(super) other_keys: u64,
    /// The last records of all other keys, which the merge leaves out.
    pub(super) outside_prefix: u64,
    pub(super) databases: BTreeSet<u8>,
    pub(super) slots: BTreeSet<u16>,
}

/// The present time by the target, whose clock also judges the offers. The clock of walctl's machine may be wrong.
#[derive(Clone, Copy)]
pub(super) struct SystemTime {
    /// The system clock of the target's machine.
    pub(super) time: UnixMs,
    /// The target's clock minus that.
    pub(super) offset_ms: i64,
}

impl SystemTime {
    /// The time that the clock of `source` would show now.
    ///
    /// A positive offset may be outdated. As at a start, the earlier time counts, which leaves out no live record.
    pub(super) fn of_source(self, source: &Source) -> UnixMs {
        let offset_ms = source.control().map(|control| control.clock_offset_ms);
        clock::after_start(self.time, offset_ms.unwrap_or(self.offset_ms))
    }
}

impl<'a> Offers<'a> {
    pub(super) fn read(
        history: &History,
        prefix: &'a [u8],
        undelete_since: Option<UnixMs>,
        system: SystemTime,
    ) -> Result<Offers<'a>> {
        let last = replay::last_records(history)?;
        let removed = match undelete_since {
            Some(since) => replay::removed_records(history, prefix, since)?,
            None => Vec::new(),
        };
        let clock_offset_ms = last.source.control().map(|control| control.clock_offset_ms);
        Ok(Offers {
            now: system.of_source(&last.source).max(last.state.time),
            last,
            removed,
            prefix,
            cluster: history.cluster,
            node: history.node,
            start: history.start,
            last_operation: history.last_operation()?,
            clock_offset_ms,
        })
    }

    pub(super) fn source(&self) -> &Source {
        &self.last.source
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub(super) fn deployment(&self) -> DeploymentId {
        let ownership = self.last.state.keyspace.ownership();
        ownership.map_or(self.cluster, |ownership| ownership.layout.deployment)
    }

    /// The source's clock minus its system clock. `None` without a control file: such a log is a tail of the target's own.
    pub(super) fn clock_offset_ms(&self) -> Option<i64> {
        self.clock_offset_ms
    }

    pub(super) fn end(&self) -> End {
        End {
            epoch: self.last.epoch,
            lsn: self.last.state.lsn,
            time: self.last.state.time,
        }
    }

    /// The time that the source's clock would show now.
    pub(super) fn now(&self) -> UnixMs {
        self.now
    }

    /// See [`History::last_operation`].
    pub(super) fn last_operation(&self) -> Option<UnixMs> {
        self.last_operation
    }

    /// Whether the source has the record at `lsn` of its log.
    pub(super) fn has_log_at(&self, lsn: Lsn) -> bool {
        (self.start..self.last.state.lsn).contains(&lsn)
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        Origin {
            node: self.node,
            history: &self.last.state.history,
            end: self.last.state.lsn,
            tail_start: self.last.is_tail.then_some(self.start),
            is_recovery_due: self
                .source()
                .control()
                .is_some_and(|control| control.horizon_due.is_some()),
        }
    }

    /// The time of the source's horizon, if an event such as a promotion or a restore has set it.
    pub(super) fn outage_end(&self) -> Option<UnixMs> {
        let horizon = self.last.state.keyspace.horizon()?;
        horizon.survived.map(|_| horizon.time)
    }

    /// The time of the last flush, if the source's horizon still shows it. The log may no longer do so.
    pub(super) fn flush_time(&self) -> Option<UnixMs> {
        let horizon = self.last.state.keyspace.horizon()?;
        (horizon.cause == HorizonCause::Flush).then_some(horizon.time)
    }

    fn replays(&self) -> impl Iterator<Item = &Replay> {
        self.removed.iter().chain([&self.last])
    }

    /// What the replays could not read. Reading the results can find more.
    pub(super) fn unreadable(&self) -> BTreeSet<String> {
        self.replays()
            .flat_map(|replay| replay.unreadable.iter().cloned())
            .collect()
    }

    pub(super) fn count(&self) -> Result<Counts> {
        let mut counts = Counts::default();
        for replay in self.replays() {
            for pending in self.pending(replay) {
                if pending.deadline.has_expired(self.now) {
                    counts.expired += 1;
                } else {
                    counts.pending += 1;
                    counts.note_offer(pending.db, pending.key, pending.reason);
                }
            }
            items::each_key(replay, &mut |item| match self.reason(replay, item) {
                None => counts.outside_prefix += u64::from(self.is_outside_prefix(replay, item)),
                Some(_) if replay.deadline(item.place, item.deadline).has_expired(self.now) => {
                    counts.expired += 1
                }
                Some(reason) => {
                    counts.results += 1;
                    counts.note_offer(item.db, item.key, reason);
                }
            })?;
        }
        for (_, entry) in self.last.state.live() {
            match idem_record(entry).map(|record| record.state) {
                _ if !entry.key().starts_with(self.prefix) => {
                    counts.outside_prefix += u64::from(is_offered_pending(entry))
                }
                Some(state) if state.is_forgotten() => counts.forgotten += 1,
                Some(IdemState::Released(_)) => counts.released += 1,
                Some(_) if entry.deadline().is_some() => {}
                _ => counts.other_keys += 1,
            }
        }
        Ok(counts)
    }

    /// Visits all offers. Returns the parts of the source that were unreadable.
    fn each(&self, visit: &mut dyn FnMut(Offer) -> Result<()>) -> Result<Vec<String>> {
        let mut unreadable = self.unreadable();
        for replay in self.replays() {
            for pending in self
                .pending(replay)
                .filter(|pending| !pending.deadline.has_expired(self.now))
            {
                visit(Offer {
                    db: pending.db,
                    key: pending.key.into(),
                    deadline: pending.deadline,
                    packed: pending.packed.to_vec(),
                    is_undeleted: pending.reason != Reason::Last,
                })?;
            }
            let deadline = |item: Item<'_>| replay.deadline(item.place, item.deadline);
            let is_wanted =
                |item: Item<'_>| !deadline(item).has_expired(self.now) && self.reason(replay, item).is_some();
            unreadable.extend(items::each_result(replay, &is_wanted, &mut |item, packed| {
                visit(Offer {
                    db: item.db,
                    key: item.key.into(),
                    deadline: deadline(item),
                    packed,
                    is_undeleted: replay.removals.is_some(),
                })
            })?);
        }
        Ok(Vec::from_iter(unreadable))
    }

    fn reason(&self, replay: &Replay, item: Item<'_>) -> Option<Reason> {
        if !item.key.starts_with(self.prefix) {
            return None;
        }
        replay.reason(item.db, item.key, item.place, item.deadline)
    }

    fn is_outside_prefix(&self, replay: &Replay, item: Item<'_>) -> bool {
        !item.key.starts_with(self.prefix)
            && replay.reason(item.db, item.key, item.place, item.deadline) == Some(Reason::Last)
    }

    /// The pending records with the prefix that a replay offers, including those that have expired since its end.
    fn pending<'r>(&self, replay: &'r Replay) -> impl Iterator<Item = Pending<'r>> {
        let all: Box<dyn Iterator<Item = Pending<'r>>> = match &replay.removals {
            Some(removals) => Box::new(removals.pending.iter().map(|(name, removed)| Pending {
                db: name.db,
                key: &name.key,
                deadline: removed.deadline,
                packed: &removed.packed,
                reason: Reason::RemovedAt(removed.time),
            })),
            None => Box::new(
                replay
                    .state
                    .live()
                    .filter(|(_, entry)| is_offered_pending(*entry))
                    .map(|(db, entry)| Pending {
                        db,
                        key: entry.key(),
                        deadline: entry.deadline(),
                        packed: string(Some(entry.value())),
                        reason: Reason::Last,
                    }),
            ),
        };
        all.filter(|pending| pending.key.starts_with(self.prefix))
    }
}

impl Counts {
    fn note_offer(&mut self, db: u8, key: &[u8], reason: Reason) {
        self.databases.insert(db);
        self.slots.insert(slot(key));
        if let Reason::RemovedAt(time) = reason {
            self.undeleted += 1;
            self.last_removal = self.last_removal.max(Some(time));
        }
    }
}

struct Pending<'a> {
    db: u8,
    key: &'a [u8],
    deadline: Deadline,
    packed: &'a [u8],
    reason: Reason,
}

/// The log is read twice.
fn bytes_to_read(replay: &Replay) -> u64 {
    let log_bytes = replay.state.lsn.get().saturating_sub(replay.state.base.get());
    2 * log_bytes + replay.files().iter().map(|file| file.bytes).sum::<u64>()
}

/// Visits all offers in their order, on the calling thread. Returns the parts of the source that were unreadable.
///
/// Another thread reads them, so that the next batch is ready when the servers have answered the last one.
pub(super) fn each_batch(
    offers: &Offers<'_>,
    visit: impl FnMut(Vec<Offer>) -> Result<()>,
) -> Result<Vec<String>> {
    progress::begin("merging", offers.replays().map(bytes_to_read).sum());
    // Without a queue, the memory holds two batches.
    let (sender, batches) = sync_channel(0);
    thread::scope(|scope| {
        let reader = scope.spawn(move || {
            read_batches(offers, |batch| {
                sender
                    .send(batch)
                    .map_err(|_| Error::failed("the merge has ended"))
            })
        });
        // An error drops the receiver, which ends the reader.
        batches.into_iter().try_for_each(visit)?;
        reader
            .join()
            .unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

/// Visits the batches that [`each_batch`] would, until `visit` returns false.
pub(super) fn each_batch_while(
    offers: &Offers<'_>,
    mut visit: impl FnMut(Vec<Offer>) -> Result<bool>,
) -> Result<()> {
    let mut has_stopped = false;
    let read = read_batches(offers, |batch| {
        has_stopped = !visit(batch)?;
        match has_stopped {
            true => Err(Error::failed("the visitor has stopped")),
            false => Ok(()),
        }
    });
    if has_stopped { Ok(()) } else { read.map(drop) }
}

fn read_batches(offers: &Offers<'_>, mut send: impl FnMut(Vec<Offer>) -> Result<()>) -> Result<Vec<String>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    let unreadable = offers.each(&mut |offer| {
        bytes += offer.bytes();
        batch.push(offer);
        if batch.len() >= BATCH_OFFERS_MAX || bytes >= BATCH_BYTES_MAX {
            bytes = 0;
            send(mem::take(&mut batch))?;
        }
        Ok(())
    })?;
    send(batch)?;
    Ok(unreadable)
}
