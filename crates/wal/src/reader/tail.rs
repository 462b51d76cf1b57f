//! Streams the record bytes of a log that this process is writing.
//!
//! The caller says how far the log is written. A new frame therefore costs one small read, and no directory listing.

use std::io;
use std::ops::Range;

use idem_protocol::Lsn;
use idem_protocol::wal::{FRAME_HEADER_BYTES, scan, segment_name};

use super::segment::{FrameStep, HeaderPage, SegmentReader};
use crate::storage::durable::list_lsns;
use crate::storage::{Dir, Storage};

/// Extra bytes per read for frame headers, padding and proof frames.
const FRAMING_BYTES: u64 = 1024;

/// A position in the stream of record bytes. Every frame is verified before its bytes are returned.
pub struct LogTail<S: Storage> {
    storage: S,
    reader: SegmentReader<S::File>,
    /// The length of the current frame.
    frame_bytes: usize,
    /// The unread records within that frame.
    unread: Range<usize>,
    /// The read-ahead buffer is valid below this lsn. Later bytes may have been read before they were written.
    buffered_until: Lsn,
}

impl<S: Storage> LogTail<S> {
    /// Opens the log at `from`, which must be written. Also returns the CRC of the record that ends there, unless
    /// `from` is the oldest retained lsn.
    ///
    /// # Errors
    /// `NotFound` if retention has removed `from`. `InvalidInput` if no record ends there. `InvalidData` for damage.
    pub fn open(storage: &S, from: Lsn) -> io::Result<(Self, Option<u32>)> {
        let firsts = list_lsns(storage, Dir::Wal)?.into_iter();
        let first = firsts.filter(|first| *first < from).max().unwrap_or(from);
        let mut tail = LogTail {
            storage: storage.clone(),
            reader: open_segment(storage, first)?,
            frame_bytes: 0,
            unread: 0..0,
            buffered_until: first,
        };
        if first == from {
            return Ok((tail, None));
        }
        while tail.reader.lsn() < from {
            tail.next_frame(from)?;
        }
        let payload = &tail.reader.consumed(tail.frame_bytes)[tail.unread.clone()];
        let (skipped, crc) = scan::records(payload)
            .find_map(|(at, raw)| (raw.end() == from).then_some((at + raw.bytes.len(), raw.crc)))
            .ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("no record ends at lsn {from}"),
                )
            })?;
        tail.unread.start += skipped;
        Ok((tail, Some(crc)))
    }

    /// The lsn of the next byte.
    pub fn lsn(&self) -> Lsn {
        Lsn::new(self.reader.lsn().get() - self.unread.len() as u64)
    }

    /// Appends record bytes to `out` until the position reaches `until` or `out` holds `bytes_max` bytes. `until` must
    /// lie in a written frame or at its end.
    ///
    /// # Errors
    /// `NotFound` if retention has removed the next segment. `InvalidData` for damage.
    pub fn read(&mut self, until: Lsn, bytes_max: usize, out: &mut Vec<u8>) -> io::Result<()> {
        while self.lsn() < until && out.len() < bytes_max {
            if self.unread.is_empty() {
                self.next_frame(until)?;
            }
            let allowed = usize::try_from(until.bytes_since(self.lsn())).unwrap_or(usize::MAX);
            let count = self.unread.len().min(bytes_max - out.len()).min(allowed);
            out.extend_from_slice(&self.reader.consumed(self.frame_bytes)[self.unread.start..][..count]);
            self.unread.start += count;
        }
        Ok(())
    }

    fn next_frame(&mut self, until: Lsn) -> io::Result<()> {
        let lsn = self.reader.lsn();
        if lsn >= self.buffered_until {
            self.reader.expect_more(until.bytes_since(lsn) + FRAMING_BYTES);
            self.buffered_until = until;
        }
        if self.try_frame()? {
            return Ok(());
        }
        // The writer has rotated, or has extended a segment without records. Either way, the file is named after `lsn`.
        let name = segment_name(self.reader.header().first_lsn);
        let offset = self.reader.offset();
        match open_segment(&self.storage, lsn) {
            Ok(reader) => self.reader = reader,
            // Retention removes the oldest segment first. If the current one exists, its successor was not removed.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && self.storage.open(Dir::Wal, &name).is_ok() => {}
            Err(error) => return Err(error),
        }
        while self.try_frame()? {
            if !self.unread.is_empty() {
                return Ok(());
            }
        }
        Err(damaged(&name, offset, lsn))
    }

    fn try_frame(&mut self) -> io::Result<bool> {
        let FrameStep::Frame(frame) = self.reader.next_frame()? else {
            return Ok(false);
        };
        self.frame_bytes = frame.bytes.len();
        self.unread = FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + frame.payload.len();
        Ok(true)
    }
}

fn open_segment<S: Storage>(storage: &S, first: Lsn) -> io::Result<SegmentReader<S::File>> {
    let name = segment_name(first);
    let file = storage
        .open(Dir::Wal, &name)
        .map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                io::Error::new(error.kind(), format!("lsn {first} is no longer retained"))
            }
            _ => error,
        })?;
    let header = HeaderPage::read(&file)?
        .header()
        .ok()
        .filter(|header| header.first_lsn == first);
    SegmentReader::new(file, header.ok_or_else(|| damaged(&name, 0, first))?)
}

fn damaged(name: &str, offset: u64, lsn: Lsn) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("wal/{name} is damaged at offset {offset}, lsn {lsn}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{DiskStorage, StorageFile};
    use crate::testing::TestLog;

    /// These sizes extend an empty segment, fill segments, and need an oversized one.
    const VALUE_BYTES: [usize; 10] = [9000, 1, 700, 700, 3000, 0, 20_000, 5, 3900, 8];

    /// Writes one group per size. Calls `written` with each group's end and all record bytes so far.
    fn write(log: &mut TestLog<DiskStorage>, mut written: impl FnMut(Lsn, &[u8])) -> Vec<u8> {
        let mut stream = Vec::new();
        for bytes in VALUE_BYTES {
            let mut group = log.group(bytes);
            log.writer.write(&mut group).unwrap();
            stream.extend(
                scan::records(&group.bytes[FRAME_HEADER_BYTES..])
                    .next()
                    .unwrap()
                    .1
                    .bytes,
            );
            written(group.end, &stream);
            if bytes % 2 == 0 && log.batch.take_proof() {
                log.writer.write_proof().unwrap();
            }
        }
        stream
    }

    #[test]
    fn follows_the_writer_through_proofs_and_rotations() {
        let dir = tempfile::tempdir().unwrap();
        let storage = DiskStorage::open(dir.path()).unwrap();
        let mut log = TestLog::create(&storage);
        let mut tail = LogTail::open(&storage, Lsn::ZERO).unwrap().0;
        let mut read = Vec::new();
        write(&mut log, |end, stream| {
            while tail.lsn() < end {
                tail.read(end, read.len() + 333, &mut read).unwrap();
            }
            assert_eq!(read, stream);
        });
    }

    #[test]
    fn opens_only_at_retained_record_ends_and_reports_damage() {
        let dir = tempfile::tempdir().unwrap();
        let storage = DiskStorage::open(dir.path()).unwrap();
        let stream = write(&mut TestLog::create(&storage), |_, _| {});
        let read_from = |from| {
            let (mut tail, crc) = LogTail::open(&storage, from)?;
            let mut read = Vec::new();
            tail.read(Lsn::new(stream.len() as u64), usize::MAX, &mut read)
                .map(|()| (crc, read))
        };
        for (at, raw) in scan::records(&stream) {
            assert_eq!(
                read_from(raw.end()).unwrap(),
                (Some(raw.crc), stream[at + raw.bytes.len()..].to_vec())
            );
            assert_eq!(
                read_from(raw.lsn.plus(1)).unwrap_err().kind(),
                io::ErrorKind::InvalidInput
            );
        }
        let (first, second) = (
            segment_name(Lsn::ZERO),
            scan::records(&stream).nth(1).unwrap().1.lsn,
        );
        storage
            .open_write(Dir::Wal, &first)
            .unwrap()
            .write_at(5000, b"rot")
            .unwrap();
        assert_eq!(
            read_from(Lsn::ZERO).unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
        storage.remove(Dir::Wal, &first).unwrap();
        assert_eq!(read_from(Lsn::ZERO).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(read_from(second).unwrap().0, None);
    }
}
