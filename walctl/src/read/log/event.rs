//! The items that the log iterator yields.

use std::fmt;

use idem_engine::Keyspace;
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::wal::{FrameHeader, RawRecord, Record};
use idem_protocol::{Deadline, Epoch, Lsn};

use crate::terminal::exit::Exit;

pub(crate) enum Event<'a> {
    /// A group commit or a proof frame. Its records follow.
    Frame(FrameInfo<'a>),
    Record(Entry<'a>),
    Gap(Gap),
}

/// A frame header and its location.
pub(crate) struct FrameInfo<'a> {
    pub(crate) file: &'a str,
    pub(crate) offset: u64,
    pub(crate) header: FrameHeader,
}

/// A valid record and its location.
pub(crate) struct Entry<'a> {
    pub(crate) file: &'a str,
    pub(crate) offset: u64,
    pub(crate) epoch: Epoch,
    pub(crate) raw: RawRecord<'a>,
    pub(crate) record: Record<'a>,
}

impl<'a> Entry<'a> {
    /// The inner records of a Transaction, or else the record itself.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Part<'a>> + use<'a> {
        Part::all_of(self.raw.db, self.record)
    }
}

/// A plain record, or one inner record of a Transaction.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) db: u8,
    pub(crate) record: Record<'a>,
    /// The index in the Transaction, and the number of its inner records.
    pub(crate) tx: Option<(usize, usize)>,
}

impl<'a> Part<'a> {
    pub(crate) fn new(db: u8, record: Record<'a>) -> Part<'a> {
        Part { db, record, tx: None }
    }

    /// The inner records of a Transaction, or else the record itself.
    pub(crate) fn all_of(db: u8, record: Record<'a>) -> impl Iterator<Item = Part<'a>> + use<'a> {
        let (plain, inner) = match record {
            Record::Transaction { records } => (None, Some(records)),
            record => (Some(Part::new(db, record)), None),
        };
        let inner = inner.into_iter().flat_map(|records| {
            records.iter().enumerate().map(move |(index, (db, record))| Part {
                db,
                record,
                tx: Some((index, records.len())),
            })
        });
        plain.into_iter().chain(inner)
    }

    pub(crate) fn key(&self) -> Option<&'a [u8]> {
        self.record.key()
    }

    /// The position of this part of `raw`.
    pub(crate) fn position(&self, raw: &RawRecord<'_>) -> Lsn {
        raw.lsn.plus(self.tx.map_or(0, |(index, _)| index as u64))
    }

    /// The key, deadline and value of a put of a completed record.
    pub(crate) fn completed(&self) -> Option<(&'a [u8], Deadline, IdemRecord<'a>)> {
        let put = match self.record {
            Record::IdempotencyPut {
                key,
                deadline,
                record,
                ..
            } => (key, deadline, record),
            Record::StringPut { key, deadline, value } => {
                (key, deadline, IdemRecord::decode_stored(value).ok()?)
            }
            _ => return None,
        };
        (put.2.state == IdemState::Completed).then_some(put)
    }

    /// Like [`Part::completed`], if the put goes into a result file.
    pub(crate) fn item(&self) -> Option<(&'a [u8], Deadline, IdemRecord<'a>)> {
        self.completed().filter(|(_, deadline, _)| deadline.is_some())
    }

    /// Applies this part of `raw`, and discards the writes to result files.
    pub(crate) fn apply(&self, raw: &RawRecord<'_>, keyspace: &mut Keyspace) {
        keyspace.apply(self.position(raw), raw.time, self.db, &self.record);
        keyspace.catalog_mut().take_ops();
        keyspace.catalog_mut().take_dead();
    }

    /// The database, if the record changes exactly one.
    pub(crate) fn single_db(&self) -> Option<u8> {
        (self.key().is_some() || matches!(self.record, Record::FlushDb)).then_some(self.db)
    }

    pub(crate) fn changes_db(&self, db: u8) -> bool {
        self.single_db() == Some(db) || matches!(self.record, Record::FlushAll)
    }

    /// False for Clock, EpochStart, Horizon, Ownership, Seal and DropFile.
    pub(crate) fn changes_data(&self) -> bool {
        self.changes_db(self.db)
    }
}

/// A range of the log that could not be read or cannot be trusted.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    pub(crate) cause: Cause,
    pub(crate) file: String,
    pub(crate) offset: u64,
    pub(crate) from: Lsn,
    /// `None` if the extent is unknown.
    pub(crate) to: Option<Lsn>,
    pub(crate) message: String,
    /// The expected and the computed checksum.
    pub(crate) crcs: Option<(u32, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Corrupt,
    Missing,
    Unreadable,
    /// An unsupported format, or a segment of another node. The iterator never continues after it.
    Foreign,
    /// The running server removed old segments before the iterator reached them. This is not damage.
    Retention,
}

impl Gap {
    pub(crate) fn new(cause: Cause, file: &str, offset: u64, from: Lsn, message: impl Into<String>) -> Gap {
        Gap {
            cause,
            file: file.to_owned(),
            offset,
            from,
            to: None,
            message: message.into(),
            crcs: None,
        }
    }

    pub(crate) fn truncated(file: &str, offset: u64, from: Lsn) -> Gap {
        let message = "the newest segment is truncated; later records may be missing";
        Gap::new(Cause::Missing, file, offset, from, message)
    }

    pub(crate) fn up_to(self, to: Lsn) -> Gap {
        Gap { to: Some(to), ..self }
    }

    /// False if the damaged bytes held no record, for example a proof frame.
    pub(crate) fn loses_records(&self) -> bool {
        self.to != Some(self.from)
    }

    pub(crate) fn exit(&self) -> Exit {
        match self.cause {
            Cause::Corrupt => Exit::Rot,
            Cause::Missing | Cause::Retention => Exit::Hole,
            Cause::Unreadable => Exit::ReadError,
            Cause::Foreign => Exit::Foreign,
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} offset {}, lsn {}", self.file, self.offset, self.from)?;
        match self.to {
            Some(to) => write!(f, " to {to}: {}", self.message)?,
            None => write!(f, " onward: {}", self.message)?,
        }
        match self.crcs {
            Some((expected, found)) => write!(f, " (expected CRC {expected:08x}, found {found:08x})"),
            None => Ok(()),
        }
    }
}
