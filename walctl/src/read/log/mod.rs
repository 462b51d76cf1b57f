//! The log iterator. Every command that reads records uses it.
//!
//! [`Log`] yields the frames and records of an lsn range in order. It yields a [`Gap`] for each range that it cannot
//! read, and the caller decides whether to continue. Damage before the requested range is ignored. In a live directory,
//! an incomplete last frame is still being written and is not a gap.

mod damage;
mod event;
mod queue;

use std::io;
use std::ops::Range;

use crc32fast::Hasher;
use idem_protocol::control::Control;
use idem_protocol::wal::{FrameHeader, SegmentHeader, segment_name};
use idem_protocol::{ClusterId, Lsn, NodeId};
use idem_wal::reader::{FrameError, LogReader, LogStep, Refresh, Resync};

pub(crate) use self::event::{Cause, Entry, Event, FrameInfo, Gap, Part};
use self::queue::Queue;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Result};

/// An iterator over the log. Events borrow from it, so it cannot implement [`Iterator`].
pub(crate) struct Log {
    source: Source,
    reader: LogReader<Source>,
    queue: Queue,
    start: Lsn,
    /// Read before the segments, so it never describes a longer log than the reader finds.
    control: Option<Control>,
    identity: Option<(ClusterId, NodeId)>,
    segment: Option<SegmentHeader>,
    /// The checksum of the current segment's records so far. `None` after a gap.
    segment_crc: Option<Hasher>,
    after_proof: bool,
    truncated_at: Option<Gap>,
    salvage: bool,
    following: bool,
}

impl Log {
    /// Iterates over the records that start in `range`. A range before the oldest segment starts at that segment.
    pub(crate) fn open(source: &Source, range: Range<Lsn>) -> Result<Log> {
        Ok(Log {
            source: source.clone(),
            control: source.control(),
            identity: source.identity(),
            reader: LogReader::open(source, range.start).context(source.path().display())?,
            start: range.start,
            queue: Queue::new(range),
            segment: None,
            segment_crc: None,
            after_proof: false,
            truncated_at: None,
            salvage: false,
            following: false,
        })
    }

    /// Also yields the valid records inside a damaged frame. Callers that continue after a gap must set this.
    /// By default the whole frame is one gap, as in recovery, and the iteration may end there.
    pub(crate) fn salvage(self, salvage: bool) -> Log {
        Log { salvage, ..self }
    }

    /// The next event, or `None` at the end of the range or the log.
    pub(crate) fn next(&mut self) -> Result<Option<Event<'_>>> {
        self.fill()?;
        Ok(self.queue.pop())
    }

    /// Like [`Log::next`], without frames.
    pub(crate) fn next_record(&mut self) -> Result<Option<Result<Entry<'_>, Gap>>> {
        self.fill()?;
        while self.queue.skip_frame() {
            self.fill()?;
        }
        Ok(self.queue.pop().map(|event| match event {
            Event::Record(entry) => Ok(entry),
            Event::Gap(gap) => Err(gap),
            Event::Frame(_) => unreachable!("frames were skipped"),
        }))
    }

    /// The end of the last frame that was read.
    pub(crate) fn lsn(&self) -> Lsn {
        self.reader.lsn()
    }

    /// After the last event: the lost range if the newest segment file was truncated. Such a log can look complete.
    pub(crate) fn truncated_at(&self) -> Option<Gap> {
        self.truncated_at.clone()
    }

    /// Resumes after the end of the log, to read newly appended frames. Fails if the log was rewritten.
    pub(crate) fn refresh(&mut self) -> Result<()> {
        if self.reader.refresh().context("reading the log")? == Refresh::Changed {
            let lsn = self.lsn();
            return Err(Error::failed(format!(
                "the log was truncated or replaced before lsn {lsn}; run the command again"
            )));
        }
        self.following = true;
        self.queue.finished = false;
        Ok(())
    }

    fn fill(&mut self) -> Result<()> {
        while self.queue.is_empty() && !self.queue.finished && self.lsn() < self.queue.range.end {
            self.read_step()?;
        }
        Ok(())
    }

    fn read_step(&mut self) -> Result<()> {
        match self.reader.next_step() {
            Ok(LogStep::Frame { file, frame }) => {
                let header = frame.header;
                self.queue.load(self.source.segment_label(file), &frame)?;
                self.push_frame(header, false);
            }
            Ok(LogStep::Removed { from, to }) => {
                let cause = if self.source.has_removed_log(from) {
                    Cause::Retention
                } else {
                    Cause::Missing
                };
                let file = self.source.segment_label(&segment_name(from));
                self.push_gap(Gap::new(cause, &file, 0, from, "removed while walctl was reading").up_to(to));
            }
            // Diagnosing the tail reads the rest of the segment, which is too slow for every poll.
            Ok(LogStep::End { segments_left: 0, .. }) if self.following => self.queue.finished = true,
            Ok(LogStep::End { file, .. }) if file.is_empty() => {
                self.queue.finished = true;
                self.push_gap(Gap::new(
                    Cause::Missing,
                    "wal",
                    0,
                    self.start,
                    "all segments are missing",
                ));
            }
            Ok(LogStep::End {
                file,
                offset,
                lsn,
                stop,
                segments_left,
            }) => {
                let gap = damage::diagnose(&self.source, &file, offset, lsn, stop);
                if segments_left == 0 && damage::is_truncated(offset, stop, self.after_proof) {
                    self.truncated_at
                        .get_or_insert(Gap::truncated(&gap.file, offset, lsn));
                }
                if gap.cause == Cause::Missing && segments_left == 0 {
                    self.finish(gap);
                } else {
                    self.skip_damage(gap, stop)?;
                }
            }
            Err(error) => self.skip_unreadable(error)?,
        }
        Ok(())
    }

    fn push_frame(&mut self, header: FrameHeader, damaged: bool) {
        let segment = *self.reader.header().expect("a frame was read");
        if self.segment != Some(segment) {
            if self
                .identity
                .is_some_and(|ids| ids != (segment.cluster, segment.node))
            {
                let message = "the segment belongs to another node or cluster";
                return self.push_gap(Gap::new(Cause::Foreign, &self.queue.file, 0, header.lsn, message));
            }
            self.check_predecessor(&segment);
            self.segment = Some(segment);
            self.segment_crc = (header.lsn == segment.first_lsn).then(Hasher::new);
            self.queue.epoch = segment.epoch;
        }
        match &mut self.segment_crc {
            Some(crc) if !damaged => crc.update(&self.queue.payload),
            _ => self.segment_crc = None,
        }
        self.after_proof = header.is_proof;
        self.queue.push_frame(header, damaged);
    }

    /// Detects segments that are valid on their own but come from diverged copies of the log.
    /// The resulting gap covers records that were already yielded.
    fn check_predecessor(&mut self, next: &SegmentHeader) {
        let found = self.segment_crc.take().map(Hasher::finalize);
        if let (Some(found), Some(previous), Some(expected)) = (found, self.segment, next.predecessor)
            && found != expected.crc
        {
            let file = self.source.segment_label(&segment_name(previous.first_lsn));
            let message = "the records do not match the checksum in the next segment's header";
            let mut gap = Gap::new(Cause::Corrupt, &file, 0, previous.first_lsn, message);
            gap.crcs = Some((expected.crc, found));
            self.queue.push_gap_unfiltered(gap.up_to(next.first_lsn));
        }
    }

    fn push_gap(&mut self, gap: Gap) {
        if gap.loses_records() {
            self.segment_crc = None;
        }
        self.queue.push_gap(gap);
    }

    /// Ends the iteration at a position that looks like the normal end of the log.
    fn finish(&mut self, end: Gap) {
        self.queue.finished = true;
        let segment = self
            .reader
            .header()
            .or(self.segment.as_ref())
            .map(|header| header.first_lsn);
        let control = self.control.as_ref();
        let is_at_clean_mark = control.is_some_and(|control| control.clean_end == Some(end.from));
        let missing = control.and_then(|control| damage::missing_tail(control, segment, end));
        // A single file may be a cut file, which ends anywhere.
        let may_end_here = is_at_clean_mark || self.source.is_single_file();
        if let Some(gap) = missing.or_else(|| self.truncated_at().filter(|_| !may_end_here)) {
            self.push_gap(gap);
        }
    }

    /// Moves the reader past the damage that starts at `gap`. `error` is `None` for a bad segment header.
    fn skip_damage(&mut self, gap: Gap, error: Option<FrameError>) -> Result<()> {
        let live = self.source.is_live();
        // Skipping would load the frame, and a corrupt frame can declare a huge length.
        if let Some(FrameError::Payload(header, _)) = error
            && !self.salvage
            && !live
            && gap.from >= self.start
        {
            self.queue.finished = true;
            self.push_gap(Gap {
                to: header.end(),
                ..gap
            });
            return Ok(());
        }
        match self.reader.skip_damage(live) {
            Ok(Resync::Retry) => {}
            Ok(Resync::At(to)) => self.push_gap(gap.up_to(to)),
            Ok(Resync::DamagedFrame { file, frame }) if self.salvage => {
                let header = frame.header;
                self.queue.load(self.source.segment_label(file), &frame)?;
                self.push_frame(header, true);
            }
            Ok(Resync::DamagedFrame { .. }) => self.push_gap(gap.up_to(self.lsn())),
            Ok(Resync::End) if live && error.is_some() => self.queue.finished = true,
            Ok(Resync::End) => {
                self.queue.finished = true;
                let clean_end = self.control.as_ref().and_then(|control| control.clean_end);
                let to = clean_end.filter(|end| *end >= gap.from);
                self.push_gap(Gap { to, ..gap });
            }
            Err(error) => self.skip_unreadable(error)?,
        }
        Ok(())
    }

    fn skip_unreadable(&mut self, error: io::Error) -> Result<()> {
        // A lack of memory is not damage. Skipping would drop valid records.
        let skipped = match error.kind() {
            io::ErrorKind::OutOfMemory => None,
            _ => self.reader.skip_unreadable().context("reading the log")?,
        };
        let Some(skipped) = skipped else {
            return Err(error).context(format_args!("reading the log at lsn {}", self.lsn()));
        };
        let file = self.source.segment_label(&skipped.file);
        let message = format!("read failed: {error}");
        let gap = Gap::new(Cause::Unreadable, &file, skipped.offset, skipped.from, message);
        self.queue.finished = skipped.to.is_none();
        self.push_gap(Gap {
            to: skipped.to,
            ..gap
        });
        Ok(())
    }
}
