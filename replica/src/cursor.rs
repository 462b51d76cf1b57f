//! A sender's position in the log on disk.

use std::io;
use std::ops::Range;

use idem_protocol::Lsn;
use idem_wal::reader::LogTail;
use idem_wal::storage::Storage;

pub(crate) enum Cursor<S: Storage> {
    Open(Box<LogTail<S>>),
    /// The link has sent from memory. A record begins at this lsn, at or shortly before the next byte to send.
    Closed(Lsn),
}

impl<S: Storage> Cursor<S> {
    /// Fills the empty `chunk` from the start of `range`, whose end must be written. A link can be ahead of that end.
    pub(crate) fn read(
        &mut self,
        storage: &S,
        range: Range<Lsn>,
        bytes_max: usize,
        chunk: &mut Vec<u8>,
    ) -> io::Result<()> {
        match self {
            _ if range.is_empty() => Ok(()),
            Cursor::Open(tail) => tail.read(range.end, bytes_max, chunk),
            Cursor::Closed(boundary) => {
                let (mut tail, _) = LogTail::open(storage, *boundary)?;
                let mut already_sent = Vec::new();
                tail.read(range.start, usize::MAX, &mut already_sent)?;
                *self = Cursor::Open(Box::new(tail));
                self.read(storage, range, bytes_max, chunk)
            }
        }
    }
}
