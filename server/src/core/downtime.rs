//! The check of the clock outside a cluster, where no other node can confirm it.
//!
//! A clock that is days ahead looks like a long downtime. The first record with that time would expire the IDEM records for
//! good, and their operations could run again. The server therefore becomes a primary with such a clock only after the
//! operator has confirmed the date.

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

use crate::os::clock::{Clock, boot_time, wall_time};

/// The time between the log's newest record and the server's clock, if it exceeds `max-downtime-seconds`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LongDowntime {
    log_time: UnixMs,
    /// The server's clock: the wall clock plus the stored offset.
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
    ///
    /// If only the wall clock does, a stored offset that puts `clock` ahead of it is outdated. This function drops it.
    pub(crate) fn confirm(&self, today: Date, clock: &mut Clock) -> bool {
        if utc_date(self.time) == today {
            return true;
        }
        let is_wall_right = utc_date(self.wall) == today;
        if is_wall_right && self.wall < self.time {
            *clock = Clock::start(wall_time(), self.log_time, boot_time());
        }
        is_wall_right
    }

    /// Whether the clock would expire an IDEM record of `node`. This can read the keys of all result files.
    pub(crate) fn expires_record(&self, node: &Node, storage: &DiskStorage) -> bool {
        let mut entries = node.keyspace().iter();
        let mut files = node.catalog().listed();
        entries.any(|(_, entry)| entry.is_idem() && self.contains(entry.deadline()))
            || files.any(|file| self.expires_item(&file, node, storage))
    }

    /// An unreadable file counts as a hit.
    fn expires_item(&self, file: &ListedFile, node: &Node, storage: &DiskStorage) -> bool {
        if file.last_deadline.has_expired(self.log_time) {
            return false;
        }
        let mut is_hit = false;
        let read = ResultFile::open(storage, file).and_then(|mut opened| {
            opened.each_key(|item| {
                let place = Place {
                    position: item.position,
                    class: file.id.class,
                };
                is_hit |= self.contains(item.deadline) && node.catalog().is_visible(item.db, item.key, place);
            })
        });
        is_hit || read.is_err()
    }

    /// Like [`LongDowntime::expires_record`], for the records that a start has not applied before its first write.
    /// A record counts even if a later one removes or extends it.
    pub(crate) fn expires_logged_record(
        &self,
        storage: &DiskStorage,
        unapplied: Range<Lsn>,
    ) -> io::Result<bool> {
        if unapplied.is_empty() {
            return Ok(false);
        }
        let (mut log, mut at) = (LogReader::open(storage, unapplied.start)?, unapplied.start);
        while at < unapplied.end {
            let LogStep::Frame { file, frame } = log.next_step()? else {
                return Err(io::Error::other(format!(
                    "the log at lsn {at} has changed since its verdict"
                )));
            };
            let records = frame_records(file, frame).map(|record| record.raw);
            for raw in records.filter(|raw| unapplied.contains(&raw.lsn)) {
                if raw.decode().is_ok_and(|record| self.expires_put(&record)) {
                    return Ok(true);
                }
                at = raw.end();
            }
        }
        Ok(false)
    }

    fn expires_put(&self, record: &Record<'_>) -> bool {
        match record {
            Record::IdempotencyPut { deadline, .. } => self.contains(*deadline),
            Record::Transaction { records } => records.iter().any(|(_, record)| self.expires_put(&record)),
            _ => false,
        }
    }

    fn contains(&self, deadline: Deadline) -> bool {
        deadline.has_expired(self.time) && !deadline.has_expired(self.log_time)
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
            ", but the log ends at {:.0}. That is more than max-downtime-seconds ({}), and would expire IDEM records",
            timestamp(self.log_time),
            self.limit.as_secs()
        )
    }
}

/// A time after the year 9999 becomes the end of that year.
fn timestamp(time: UnixMs) -> Timestamp {
    Timestamp::from_millisecond(time.get().cast_signed()).unwrap_or(Timestamp::MAX)
}

fn utc_date(time: UnixMs) -> Date {
    TimeZone::UTC.to_datetime(timestamp(time)).date()
}
