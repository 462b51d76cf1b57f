//! Continues reading after damage. Only tools use this; the server refuses a damaged log.
//!
//! Every skipped range is reported, so the records and the gaps together cover the log.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::{HeaderError, segment_name};

use super::LogReader;
use crate::reader::segment::has_plausible_length;
use crate::reader::{Frame, FrameError, FrameStep, HeaderPage};
use crate::storage::Storage;

/// A range that was skipped because of read errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// Name of the segment.
    pub file: String,
    /// The start offset in the file.
    pub offset: u64,
    /// The lsn at the start.
    pub from: Lsn,
    /// The lsn at which reading continues. `None` if no more log follows.
    pub to: Option<Lsn>,
}

/// The result of [`LogReader::skip_damage`].
#[derive(Debug)]
pub enum Resync<'a> {
    /// Reading continues at this lsn. It is below the end step's lsn if segments overlap.
    At(Lsn),
    /// Reading continues after this frame, which has a valid header and damaged records.
    DamagedFrame {
        /// Name of the segment.
        file: &'a str,
        /// The frame. Its payload may be truncated.
        frame: Frame<'a>,
    },
    /// A writer has changed this position meanwhile. Read it again.
    Retry,
    /// No frame follows.
    End,
}

impl<S: Storage> LogReader<S> {
    /// Skips the damage that caused an end step.
    ///
    /// With `live`, the last frame may still be being written. It is skipped only if a later frame or segment exists.
    pub fn skip_damage(&mut self, live: bool) -> io::Result<Resync<'_>> {
        if self.current.is_none() {
            return Ok(self.skip_damaged_segment()?.map_or(Resync::End, Resync::At));
        }
        let next = self.next.as_ref().map(|next| next.first);
        let current = self.current.as_mut().expect("checked above");
        let (offset, lsn) = (current.reader.offset(), current.reader.lsn());
        let later = current.reader.search_readable();
        current.reader.seek(offset, lsn)?;
        // Reread after the search. If a later frame exists, the writer has finished this one, and the earlier read may
        // be stale.
        let stop = match current.reader.next_frame()? {
            FrameStep::Invalid(stop) => stop,
            FrameStep::Frame(_) => {
                current.reader.seek(offset, lsn)?;
                return Ok(Resync::Retry);
            }
        };
        if live && next.is_none() && later.is_none() {
            return Ok(Resync::End);
        }
        let here = match stop {
            FrameError::Payload(header, _)
            | FrameError::PayloadOutsideFile(header)
            | FrameError::LsnGap(header) => has_plausible_length(&header).then_some(header.lsn),
            FrameError::EndOfFile | FrameError::NoHeader => None,
        };
        if let Some(ahead) = here.filter(|here| *here > lsn) {
            current.reader.seek(offset, ahead)?;
            return Ok(Resync::At(ahead));
        }
        if here != Some(lsn) {
            if let Some((at, header)) = later {
                current.reader.seek(at, header.lsn)?;
                return Ok(Resync::At(header.lsn));
            }
            let Some(next) = next else {
                return Ok(Resync::End);
            };
            self.from = next;
            self.current = None;
            return Ok(Resync::At(next));
        }
        let current = self.current.as_mut().expect("it is still being read");
        Ok(match current.reader.take_unchecked()? {
            Some(frame) => Resync::DamagedFrame {
                file: &current.name,
                frame,
            },
            // The header changed between two reads.
            None => Resync::Retry,
        })
    }

    /// Skips a segment with a damaged header if another segment follows, and returns that one's lsn. A newer
    /// format is never skipped.
    fn skip_damaged_segment(&mut self) -> io::Result<Option<Lsn>> {
        let Some(bad) = self.next.take() else {
            return Ok(None);
        };
        let page = HeaderPage::read(&bad.file)?.header();
        if page != Err(HeaderError::Damaged) || self.unopened.is_empty() {
            self.next = Some(bad);
            return Ok(None);
        }
        self.from = bad.first;
        self.prefetch_next()?;
        let Some(next) = self.next.as_ref().map(|next| next.first) else {
            self.next = Some(bad);
            return Ok(None);
        };
        self.from = next;
        Ok(Some(next))
    }

    /// Skips the range that caused a failed read, up to the next readable frame or the next segment. Returns `None`
    /// if the read now succeeds, or if no segment caused the error.
    pub fn skip_unreadable(&mut self) -> io::Result<Option<Unreadable>> {
        if let Some(current) = &mut self.current {
            let (offset, lsn) = (current.reader.offset(), current.reader.lsn());
            let here = current
                .reader
                .next_frame()
                .map(|step| matches!(step, FrameStep::Frame(_)));
            current.reader.seek(offset, lsn)?;
            if matches!(here, Ok(true)) {
                return Ok(None);
            }
            if here.is_ok() && self.prefetch_next().is_err() {
                return Ok(self.skip_unreadable_segment(lsn));
            }
            let current = self.current.as_mut().expect("checked above");
            let file = current.name.clone();
            let skipped = |to| Unreadable {
                file,
                offset,
                from: lsn,
                to,
            };
            if let Some((at, header)) = current.reader.search_readable() {
                current.reader.seek(at, header.lsn)?;
                return Ok(Some(skipped(Some(header.lsn))));
            }
            let next = self.next.as_ref().map(|next| next.first);
            let next = next.or(self.unopened.last().copied());
            if let Some(next) = next {
                self.from = next;
                self.current = None;
            }
            return Ok(Some(skipped(next)));
        }
        let from = self.next.as_ref().map(|next| next.first);
        Ok(match from.or(self.unopened.last().copied()) {
            Some(from) => self.skip_unreadable_segment(from),
            None => None,
        })
    }

    /// Skips the next segment, and reports a gap that starts at lsn `from`.
    fn skip_unreadable_segment(&mut self, from: Lsn) -> Option<Unreadable> {
        let first = match self.next.take() {
            Some(next) => next.first,
            None => self.unopened.pop()?,
        };
        self.unreadable.push(first);
        let follows = self.unopened.last().copied();
        self.current = None;
        self.from = follows.unwrap_or(first);
        Some(Unreadable {
            file: segment_name(first),
            offset: 0,
            from,
            to: follows,
        })
    }
}

#[cfg(test)]
mod tests;
