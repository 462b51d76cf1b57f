//! The check of the clock outside a cluster, where no other node can confirm it. [`crate::os::clock`] says when it runs.
//!
//! A jump shortens the life of every IDEM record, so one that was live at the log's time suffices for a refusal. Such a
//! record can be in memory, in a result file, or in the part of the log that a start has not applied yet. Each doubt counts
//! as a hit, because a needless refusal only costs a confirmation: an unreadable file, or a record that a later one removes.

use std::fmt;
use std::io;
use std::ops::Range;
use std::time::Duration;

use idem_engine::Node;
use idem_protocol::clock::is_long_downtime;
use idem_protocol::results::{ListedFile, Place};
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_results::ResultFile;
use idem_wal::reader::{LogReader, LogStep, frame_records};
use idem_wal::storage::DiskStorage;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use crate::os::clock::{Clock, wall_time};

/// The time between the log's newest record and the server's clock, if it exceeds `max-downtime-seconds`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LongDowntime {
    log_time: UnixMs,
    /// The server's clock: the wall clock plus its offset.
    time: UnixMs,
    wall: UnixMs,
    limit: Duration,
}

impl LongDowntime {
    /// `None` if `clock` is within `limit` of `log_time`, or if `limit` is zero.
    pub(crate) fn detect(clock: &Clock, log_time: UnixMs, limit: Duration) -> Option<LongDowntime> {
        let (time, wall) = (clock.now(), wall_time());
        is_long_downtime(log_time, time, limit).then_some(LongDowntime {
            log_time,
            time,
            wall,
            limit,
        })
    }

    /// Whether the server's clock or the wall clock shows the date `today`.
    pub(crate) fn is_confirmed_by(&self, today: Date) -> bool {
        utc_date(self.time) == today || utc_date(self.wall) == today
    }

    /// Whether `node` had a live IDEM record at the log's time. This reads the keys of result files until it finds one.
    pub(crate) fn affects_record(&self, node: &Node, storage: &DiskStorage) -> bool {
        let mut entries = node.keyspace().iter();
        let mut files = node.catalog().listed();
        entries.any(|(_, entry)| entry.is_idem() && self.was_live(entry.deadline()))
            || files.any(|file| self.affects_item(&file, node, storage))
    }

    fn affects_item(&self, file: &ListedFile, node: &Node, storage: &DiskStorage) -> bool {
        if !self.was_live(file.last_deadline) {
            return false;
        }
        let mut is_hit = false;
        let read = ResultFile::open(storage, file).and_then(|mut opened| {
            opened.each_key(|item| {
                let place = Place {
                    position: item.position,
                    class: file.id.class,
                };
                is_hit |= self.was_live(item.deadline) && node.catalog().is_visible(item.db, item.key, place);
            })
        });
        is_hit || read.is_err()
    }

    /// Like [`LongDowntime::affects_record`], for the records that a start has not applied before its first write.
    pub(crate) fn affects_logged_record(
        &self,
        storage: &DiskStorage,
        unapplied: Range<Lsn>,
    ) -> io::Result<bool> {
        if unapplied.is_empty() {
            return Ok(false);
        }
        let mut log = LogReader::open(storage, unapplied.start)?;
        let mut at = unapplied.start;
        while at < unapplied.end {
            let LogStep::Frame { file, frame } = log.next_step()? else {
                return Err(io::Error::other(format!(
                    "the log at lsn {at} has changed since its verdict"
                )));
            };
            let records = frame_records(file, frame).map(|record| record.raw);
            for raw in records.filter(|raw| unapplied.contains(&raw.lsn)) {
                if raw.decode().is_ok_and(|record| self.is_live_put(&record)) {
                    return Ok(true);
                }
                at = raw.end();
            }
        }
        Ok(false)
    }

    fn is_live_put(&self, record: &Record<'_>) -> bool {
        match record {
            // The deadline of a kept record would count for ever, although its result may have expired long ago.
            Record::IdempotencyPut { deadline, record, .. } => self.was_live(
                record
                    .state
                    .kept()
                    .filter(|kept| !kept.is_sliding)
                    .map_or(*deadline, |kept| Deadline::at(kept.origin.begun_ms + kept.ttl_ms)),
            ),
            Record::Transaction { records } => records.iter().any(|(_, record)| self.is_live_put(&record)),
            _ => false,
        }
    }

    fn was_live(&self, deadline: Deadline) -> bool {
        !deadline.has_expired(self.log_time)
    }
}

/// One line with both times, for a refusal.
impl fmt::Display for LongDowntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the clock shows {:.0}", timestamp(self.time))?;
        if self.time.get().abs_diff(self.wall.get()) >= 1000 {
            write!(
                f,
                " (the system clock, {:.0}, plus an offset)",
                timestamp(self.wall)
            )?;
        }
        write!(
            f,
            ", but the log ends at {:.0}. That is more than max-downtime-seconds ({}), and would shorten the life of IDEM records",
            timestamp(self.log_time),
            self.limit.as_secs()
        )
    }
}

/// A time after the year 9999 becomes the end of that year.
fn timestamp(time: UnixMs) -> Timestamp {
    Timestamp::from_millisecond(time.get().cast_signed()).unwrap_or(Timestamp::MAX)
}

pub(crate) fn utc_date(time: UnixMs) -> Date {
    TimeZone::UTC.to_datetime(timestamp(time)).date()
}
