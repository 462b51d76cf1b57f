//! A sender's position in the log on disk.

use std::io;
use std::ops::Range;

use idem_link::feeder::CHUNK_BYTES;
use idem_protocol::Lsn;
use idem_wal::reader::LogTail;
use idem_wal::storage::DiskStorage;

pub(crate) enum Cursor {
    Open(Box<LogTail<DiskStorage>>),
    /// The link has sent from memory. A record begins at this lsn, at or shortly before the next byte to send.
    Closed(Lsn),
}

impl Cursor {
    /// Fills the empty `chunk` from the start of `range`, whose end must be written. A link can be ahead of that end.
    pub(crate) fn read(
        &mut self,
        storage: &DiskStorage,
        range: Range<Lsn>,
        chunk: &mut Vec<u8>,
    ) -> io::Result<()> {
        match self {
            _ if range.is_empty() => Ok(()),
            Cursor::Open(tail) => tail.read(range.end, CHUNK_BYTES, chunk),
            Cursor::Closed(boundary) => {
                let (mut tail, _) = LogTail::open(storage, *boundary)?;
                tail.read(range.start, usize::MAX, &mut Vec::new())?;
                *self = Cursor::Open(Box::new(tail));
                self.read(storage, range, chunk)
            }
        }
    }
}
