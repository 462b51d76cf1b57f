//! A log in memory, which is never full.

use idem_engine::{Log, Reservation, Write};
use idem_protocol::wal::Record;
use idem_protocol::{Lsn, UnixMs};

/// All records since the log began; an lsn is an index into it.
#[derive(Debug, Default)]
pub(crate) struct Stream(pub(crate) Vec<u8>);

impl Log for Stream {
    fn reserve(&mut self, _: Write, _record_bytes: u64) -> Reservation {
        Reservation::Granted
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        record.encode(self.appended(), time, db, &mut self.0);
        self.appended()
    }

    fn appended(&self) -> Lsn {
        Lsn::new(u64::try_from(self.0.len()).expect("a vector's length fits 64 bits"))
    }
}
