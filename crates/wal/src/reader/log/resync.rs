//! Continues reading after damage. Only tools use this; the server refuses a damaged log.
//!
//! Every skipped range is reported, so the records and the gaps together cover the log.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::{HeaderError, segment_name};

use super::LogReader;
use crate::reader::segment::has_plausible_length;
use crate::reader::{Frame, FrameError, HeaderPage, Step};
use crate::storage::{Storage, StorageFile};

/// A skipped range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Name of the segment.
    pub file: String,
    /// The start offset in the file.
    pub offset: u64,
    /// The end offset. It equals `offset` if lsns are missing but no bytes were skipped.
    pub end: u64,
    /// The lsn at the start.
    pub from: Lsn,
    /// The lsn at which reading continues. It is below `from` if segments overlap.
    pub to: Lsn,
    /// Why there is no frame. `None` for an invalid segment header or a read error.
    pub stop: Option<FrameError>,
    /// The first read error in the range.
    pub error: Option<String>,
}

/// A range that was skipped because of read errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// The range.
    pub gap: Gap,
    /// Whether more log follows the range.
    pub follows: bool,
}

/// The result of [`LogReader::skip_damage`].
#[derive(Debug)]
pub enum Resync<'a> {
    /// Reading continues after this gap.
    Gap(Gap),
    /// Reading continues after this frame, which has a valid header and damaged records.
    DamagedFrame {
        /// Name of the segment.
        file: &'a str,
        /// The frame. Its payload may be truncated.
        frame: Frame<'a>,
        /// The damage.
        stop: FrameError,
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
            return Ok(self.skip_damaged_segment()?.map_or(Resync::End, Resync::Gap));
        }
        let next = self.next.as_ref().map(|next| next.first);
        let current = self.current.as_mut().expect("checked above");
        let (offset, lsn) = (current.reader.offset(), current.reader.lsn());
        let (later, error) = current.reader.search_readable();
        let error = error.map(|error| error.to_string());
        current.reader.seek(offset, lsn)?;
        // Reread after the search. If a later frame exists, the writer has finished this one, and the earlier read may
        // be stale.
        let stop = match current.reader.next_frame()? {
            Step::Invalid(stop) => stop,
            Step::Frame(_) => {
                current.reader.seek(offset, lsn)?;
                return Ok(Resync::Retry);
            }
        };
        if live && next.is_none() && later.is_none() {
            return Ok(Resync::End);
        }
        let gap = |end: u64, to: Lsn| Gap {
            file: current.name.clone(),
            offset,
            end,
            from: lsn,
            to,
            stop: Some(stop),
            error: error.clone(),
        };
        let here = match stop {
            FrameError::Payload(header, _)
            | FrameError::PayloadOutsideFile(header)
            | FrameError::LsnGap(header) => has_plausible_length(&header).then_some(header.lsn),
            FrameError::EndOfFile | FrameError::NoHeader => None,
        };
        if let Some(ahead) = here.filter(|here| *here > lsn) {
            let gap = Gap {
                error: None,
                ..gap(offset, ahead)
            };
            current.reader.seek(offset, ahead)?;
            return Ok(Resync::Gap(gap));
        }
        if here != Some(lsn) {
            if let Some((at, header)) = later {
                let gap = gap(at, header.lsn);
                current.reader.seek(at, header.lsn)?;
                return Ok(Resync::Gap(gap));
            }
            let Some(next) = next else {
                return Ok(Resync::End);
            };
            let gap = gap(current.reader.file_bytes().max(offset), next);
            self.from = next;
            self.current = None;
            return Ok(Resync::Gap(gap));
        }
        let current = self.current.as_mut().expect("it is still being read");
        Ok(match current.reader.take_unchecked()? {
            Some(frame) => Resync::DamagedFrame {
                file: &current.name,
                frame,
                stop,
            },
            // The header changed between two reads.
            None => Resync::Retry,
        })
    }

    /// Skips a segment with a damaged header if another segment follows. A newer format is never skipped.
    fn skip_damaged_segment(&mut self) -> io::Result<Option<Gap>> {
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
        Ok(Some(Gap {
            file: segment_name(bad.first),
            offset: 0,
            end: bad.file.len()?,
            from: bad.first,
            to: next,
            stop: None,
            error: None,
        }))
    }

    /// Skips the range that caused the read `error`, up to the next readable frame or the next segment. Returns `None`
    /// if the read now succeeds, or if no segment caused the error.
    pub fn skip_unreadable(&mut self, error: &io::Error) -> io::Result<Option<Unreadable>> {
        let error = Some(error.to_string());
        if let Some(current) = &mut self.current {
            let (offset, lsn) = (current.reader.offset(), current.reader.lsn());
            let here = current
                .reader
                .next_frame()
                .map(|step| matches!(step, Step::Frame(_)));
            current.reader.seek(offset, lsn)?;
            if matches!(here, Ok(true)) {
                return Ok(None);
            }
            if here.is_ok() && self.prefetch_next().is_err() {
                return Ok(self.skip_unreadable_segment(lsn, error));
            }
            let current = self.current.as_mut().expect("checked above");
            let (name, end) = (current.name.clone(), current.reader.file_bytes().max(offset));
            let gap = |end: u64, to: Lsn| Gap {
                file: name,
                offset,
                end,
                from: lsn,
                to,
                stop: None,
                error,
            };
            if let (Some((at, header)), _) = current.reader.search_readable() {
                current.reader.seek(at, header.lsn)?;
                return Ok(Some(Unreadable {
                    gap: gap(at, header.lsn),
                    follows: true,
                }));
            }
            let next = self.next.as_ref().map(|next| next.first);
            let next = next.or(self.unopened.last().copied());
            if let Some(next) = next {
                self.from = next;
                self.current = None;
            }
            return Ok(Some(Unreadable {
                gap: gap(end, next.unwrap_or(lsn)),
                follows: next.is_some(),
            }));
        }
        let from = self.next.as_ref().map(|next| next.first);
        Ok(match from.or(self.unopened.last().copied()) {
            Some(from) => self.skip_unreadable_segment(from, error),
            None => None,
        })
    }

    /// Skips the next segment, and reports a gap that starts at lsn `from`.
    fn skip_unreadable_segment(&mut self, from: Lsn, error: Option<String>) -> Option<Unreadable> {
        let next = self.next.take();
        let first = match &next {
            Some(next) => next.first,
            None => self.unopened.pop()?,
        };
        let end = next.and_then(|next| next.file.len().ok()).unwrap_or(0);
        self.unreadable.push(first);
        let follows = self.unopened.last().copied();
        self.current = None;
        self.from = follows.unwrap_or(first);
        Some(Unreadable {
            gap: Gap {
                file: segment_name(first),
                offset: 0,
                end,
                from,
                to: follows.unwrap_or(from),
                stop: None,
                error,
            },
            follows: follows.is_some(),
        })
    }
}

#[cfg(test)]
mod tests;
