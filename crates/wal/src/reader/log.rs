//! Reads the frames of all segments in order, for tools.
//!
//! The reader stops at the first invalid frame and reports its location. It gives no verdict, never writes and takes no
//! lock.
//!
//! A running server may append, rotate and remove segments meanwhile:
//!
//! * The reader opens the next segment early, so that it stays readable after it is unlinked.
//! * If segments disappear before the first frame, reading starts at the oldest remaining one. Later gaps are reported
//!   as [`LogStep::Removed`].
//! * At the end of the known segments, the reader lists the directory again. If the current segment now has a
//!   successor, the reader first reads its remaining frames. It never waits for new data.
//!
//! After [`LogStep::End`], call [`LogReader::refresh`] to follow the log, or [`LogReader::skip_damage`] to continue
//! past damage.

mod refresh;
mod resync;

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::{FRAME_HEADER_BYTES, RawRecord, SegmentHeader, scan, segment_name};

use super::segment::{Frame, FrameError, FrameStep, HeaderPage, SegmentReader};
use crate::storage::durable::list_lsns;
use crate::storage::{Dir, Storage};

pub use refresh::Refresh;
pub use resync::{Resync, Unreadable};

/// Reads frames across segments.
pub struct LogReader<S: Storage> {
    storage: S,
    /// Selects the segment to open while `current` is `None`.
    from: Lsn,
    current: Option<Current<S::File>>,
    /// The segment after the current one.
    next: Option<Next<S::File>>,
    /// First lsns of the segments after that, the nearest one last.
    unopened: Vec<Lsn>,
    /// Segments between the current and the next one may have been removed.
    removed: bool,
    /// First lsns of the segments that were skipped as unreadable.
    unreadable: Vec<Lsn>,
}

/// The segment being read.
struct Current<F> {
    first: Lsn,
    name: String,
    reader: SegmentReader<F>,
}

/// A segment that is open and not read yet.
struct Next<F> {
    first: Lsn,
    file: F,
}

/// The result of [`LogReader::next_step`].
#[derive(Debug)]
pub enum LogStep<'a> {
    /// A valid frame of the file `file`.
    Frame {
        /// Name of the segment.
        file: &'a str,
        /// The frame.
        frame: Frame<'a>,
    },
    /// Segments were removed before they could be read. Reading continues at `to`.
    Removed {
        /// The lsn up to which the log was read.
        from: Lsn,
        /// The lsn at which reading continues.
        to: Lsn,
    },
    /// No valid frame follows: the log ends, a segment is missing, or there is damage.
    End {
        /// Name of the segment; empty when the directory has none.
        file: String,
        /// The file offset.
        offset: u64,
        /// The lsn at that offset.
        lsn: Lsn,
        /// Why there is no frame. `None` if there is no segment or its header is invalid.
        stop: Option<FrameError>,
        /// The number of later, unread segments.
        segments_left: usize,
    },
}

/// A record and its location.
#[derive(Clone, Copy, Debug)]
pub struct LogRecord<'a> {
    /// Name of the segment.
    pub file: &'a str,
    /// Offset of the record in it.
    pub offset: u64,
    /// The record.
    pub raw: RawRecord<'a>,
}

/// Iterates over the records of a valid frame.
pub fn frame_records<'a>(file: &'a str, frame: Frame<'a>) -> impl Iterator<Item = LogRecord<'a>> {
    scan::records(frame.payload).map(move |(at, raw)| LogRecord {
        file,
        offset: frame.offset + (FRAME_HEADER_BYTES + at) as u64,
        raw,
    })
}

impl<S: Storage> LogReader<S> {
    /// Starts at the beginning of the segment that contains `from`, or at the oldest segment.
    pub fn open(storage: &S, from: Lsn) -> io::Result<Self> {
        let mut reader = LogReader {
            storage: storage.clone(),
            from,
            current: None,
            next: None,
            unopened: Vec::new(),
            removed: false,
            unreadable: Vec::new(),
        };
        reader.list()?;
        Ok(reader)
    }

    /// The header of the segment that is being read.
    pub fn header(&self) -> Option<&SegmentHeader> {
        self.current.as_ref().map(|current| current.reader.header())
    }

    /// The lsn up to which the log was read.
    pub fn lsn(&self) -> Lsn {
        self.current
            .as_ref()
            .map_or(self.from, |current| current.reader.lsn())
    }

    /// Returns the next frame, or the reason for stopping. After the end, another call checks for new segments.
    pub fn next_step(&mut self) -> io::Result<LogStep<'_>> {
        let mut relisted = false;
        loop {
            if self.current.is_none() {
                if let Some(end) = self.enter_segment()? {
                    return Ok(end);
                }
                relisted = false;
            }
            let current = self.current.as_mut().expect("a segment was entered above");
            let offset = current.reader.offset();
            let stop = match current.reader.next_frame()? {
                FrameStep::Invalid(stop) => stop,
                FrameStep::Frame(frame) => {
                    // The borrow checker rejects returning `frame` from this loop, so it is rebuilt from the buffer.
                    let size = frame.bytes.len();
                    let payload = frame.payload.len();
                    let header = frame.header;
                    let current = self.current.as_ref().expect("a segment was entered above");
                    let bytes = current.reader.consumed(size);
                    let payload = &bytes[FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + payload];
                    return Ok(LogStep::Frame {
                        file: &current.name,
                        frame: Frame {
                            offset,
                            header,
                            payload,
                            bytes,
                        },
                    });
                }
            };
            if let Some(step) = self.leave_segment(stop, &mut relisted)? {
                return Ok(step);
            }
        }
    }

    /// Makes the next segment current. Returns an end step if it is missing or has an invalid header.
    fn enter_segment(&mut self) -> io::Result<Option<LogStep<'static>>> {
        if self.next.is_none() && self.unopened.is_empty() {
            self.list()?;
        }
        self.prefetch_next()?;
        let Some(next) = &self.next else {
            return Ok(Some(LogStep::End {
                file: String::new(),
                offset: 0,
                lsn: Lsn::ZERO,
                stop: None,
                segments_left: 0,
            }));
        };
        let name = segment_name(next.first);
        let Ok(header) = HeaderPage::read(&next.file)?.header() else {
            return Ok(Some(LogStep::End {
                file: name,
                offset: 0,
                lsn: next.first,
                stop: None,
                segments_left: self.unopened.len(),
            }));
        };
        let Next { first, file } = self.next.take().expect("checked above");
        // After an error, the segment is still the next one.
        let reader = SegmentReader::new(file, header).inspect_err(|_| self.unopened.push(first))?;
        self.current = Some(Current { first, name, reader });
        self.removed = false;
        // An error here recurs when that segment is needed. The current segment is read first.
        self.prefetch_next().ok();
        Ok(None)
    }

    /// Handles the end of the current segment's frames. Returns `None` if the caller should read again. `relisted`
    /// records that the directory was already listed again at this position.
    fn leave_segment(
        &mut self,
        stop: FrameError,
        relisted: &mut bool,
    ) -> io::Result<Option<LogStep<'static>>> {
        self.prefetch_next()?;
        let current = self.current.as_ref().expect("the segment that stopped");
        let begin = current.reader.header().first_lsn;
        let lsn = current.reader.lsn();
        let next = self.next.as_ref().map(|next| next.first);
        // The successor begins where this one ends.
        if next == Some(lsn) && lsn > begin {
            self.from = lsn;
            self.current = None;
            return Ok(None);
        }
        let removed_to = next.filter(|next| self.removed && *next > lsn);
        if removed_to.is_none() && !*relisted {
            *relisted = true;
            self.next = None;
            self.list()?;
            self.prefetch_next()?;
            if self.next.is_some() {
                // The buffer and the file length may date from before the segment was complete.
                let current = self.current.as_mut().expect("the segment that stopped");
                current.reader.discard_buffer()?;
            }
            return Ok(None);
        }
        match removed_to {
            // A damaged frame is reported even if later segments were removed.
            Some(to) if matches!(stop, FrameError::EndOfFile | FrameError::NoHeader) => {
                self.from = to;
                self.current = None;
                self.removed = false;
                Ok(Some(LogStep::Removed { from: lsn, to }))
            }
            // The end of the log, a hole, or damage.
            _ => Ok(Some(LogStep::End {
                file: current.name.clone(),
                offset: current.reader.offset(),
                lsn,
                stop: Some(stop),
                segments_left: self.unopened.len() + usize::from(next.is_some()),
            })),
        }
    }

    /// Lists the segments that are still to be opened.
    fn list(&mut self) -> io::Result<()> {
        assert!(
            self.next.is_none(),
            "the prefetched segment must be dropped before listing"
        );
        let mut firsts = list_lsns(&self.storage, Dir::Wal)?;
        let begin = match &self.current {
            Some(current) => {
                // Retention removes the oldest first, so it may also have removed segments after this one.
                self.removed |= !firsts.contains(&current.first);
                firsts.partition_point(|first| *first <= current.first)
            }
            None => firsts
                .partition_point(|first| *first <= self.from)
                .saturating_sub(1),
        };
        self.unopened = firsts.split_off(begin.min(firsts.len()));
        self.unopened.retain(|first| !self.unreadable.contains(first));
        self.unopened.reverse();
        Ok(())
    }

    /// Opens the next existing segment, unless it is already open.
    fn prefetch_next(&mut self) -> io::Result<()> {
        while self.next.is_none()
            && let Some(first) = self.unopened.last().copied()
        {
            match self.storage.open(Dir::Wal, &segment_name(first)) {
                Ok(file) => {
                    self.next = Some(Next { first, file });
                    self.unopened.pop();
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.list()?;
                    if self.unopened.contains(&first) {
                        // A dangling symlink.
                        return Err(error);
                    }
                    self.removed |= self.current.is_some();
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
