//! An in-memory log with real record bytes. Tests choose whether it grants, delays or refuses reservations.

use idem_engine::{Log, Reservation, Write};
use idem_protocol::wal::{RawRecord, Record};
use idem_protocol::{Lsn, UnixMs};

/// The result of every reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Granted,
    Wait,
    NoSpace,
}

#[derive(Clone, Debug)]
pub(crate) struct MemoryLog {
    pub(crate) mode: Mode,
    /// Whether `can_write` returns false in [`Mode::NoSpace`].
    pub(crate) reports_stall: bool,
    bytes: Vec<u8>,
    /// Ends of all records, in order.
    ends: Vec<usize>,
    reserved: u64,
    time: UnixMs,
    /// The number of groups closed so far.
    pub(crate) closed: usize,
    /// Whether `close_group` succeeds.
    pub(crate) can_close: bool,
}

impl MemoryLog {
    pub(crate) fn new() -> Self {
        MemoryLog {
            mode: Mode::Granted,
            reports_stall: false,
            bytes: Vec::new(),
            ends: Vec::new(),
            reserved: 0,
            time: UnixMs::ZERO,
            closed: 0,
            can_close: true,
        }
    }

    /// Appends a record that the node does not write itself, such as an EpochStart.
    pub(crate) fn append_unreserved(&mut self, time: UnixMs, record: &Record<'_>) -> Lsn {
        self.reserved = record.encoded_len();
        self.append(time, 0, record)
    }

    /// The number of records.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The end of every record, in order.
    pub(crate) fn ends(&self) -> Vec<Lsn> {
        self.ends.iter().map(|end| Lsn::new(*end as u64)).collect()
    }

    /// The records from `first` on, parsed from their bytes.
    pub(crate) fn records(&self, first: usize) -> impl Iterator<Item = RawRecord<'_>> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts
            .take(self.ends.len())
            .skip(first)
            .map(|start| RawRecord::parse(&self.bytes[start..]).expect("the log holds what was encoded"))
    }

    /// A copy truncated at `end`, as after a crash.
    pub(crate) fn prefix(&self, end: Lsn) -> MemoryLog {
        let mut log = MemoryLog::new();
        for raw in self.records(0).take_while(|raw| raw.end() <= end) {
            let record = raw.decode().expect("the log holds what was encoded");
            log.reserved = record.encoded_len();
            log.append(raw.time, raw.db, &record);
        }
        assert_eq!(log.appended(), end, "a crash keeps whole records");
        log
    }
}

impl Log for MemoryLog {
    fn reserve(&mut self, _: Write, record_bytes: u64) -> Reservation {
        assert!(record_bytes > 0, "empty reservation");
        match self.mode {
            Mode::Granted => {
                self.reserved = record_bytes;
                Reservation::Granted
            }
            Mode::Wait => Reservation::Wait,
            Mode::NoSpace => Reservation::NoSpace,
        }
    }

    fn close_group(&mut self) -> bool {
        self.closed += usize::from(self.can_close);
        self.can_close
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        assert!(time >= self.time, "time went back");
        self.time = time;
        self.reserved = self
            .reserved
            .checked_sub(record.encoded_len())
            .expect("more appended than reserved");
        record.encode(self.appended(), time, db, &mut self.bytes);
        self.ends.push(self.bytes.len());
        self.appended()
    }

    fn appended(&self) -> Lsn {
        Lsn::new(self.bytes.len() as u64)
    }

    fn can_write(&self) -> bool {
        !(self.mode == Mode::NoSpace && self.reports_stall)
    }
}
