//! Replaces damaged or missing segments, and loses no readable record.
//!
//! A backup has the same records as its node, but its own segments and frames, so its files do not fit. This module takes
//! each record from the node or from a backup, and frames it again. The server then continues its old history, and sets no
//! horizon. A wrong or a missing record would thus go unnoticed, and two rules exclude both.
//!
//! **A backup's record must be the node's own.** A backup can have records that the node has truncated. Two logs have the same
//! record wherever they have the same epoch at the same lsn, so each record's epoch must match the history in the node's
//! control file. If the next segment's header is readable, its checksum confirms the whole replacement.
//!
//! **The node's own files must prove the end,** because a backup may lag. The next segment or a clean shutdown gives that end.
//! Otherwise, the segment must end with an intact frame at or above the committed floor, and no backup may continue after it.
//! Lost blocks read as zeros, like the unused end of a segment, so damage in the last frame may be a longer loss.
//!
//! Without that proof, the newest segment still takes every record that the backups have. But its file then ends with the last
//! record, like a truncated one, so the server refuses it until the operator has [accepted that end](super::truncated_end).
//!
//! A segment with a record that no source has is left as it is. To find that out before any change, the frames are first
//! written to a sink.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use crc32fast::Hasher;
use idem_protocol::control::Control;
use idem_protocol::wal::{
    FORMAT_VERSION, FRAME_HEADER_BYTES, FrameHeader, Predecessor, RawRecord, Salt, SegmentHeader,
    segment_name,
};
use idem_protocol::{Epoch, Lsn};
use idem_wal::recovery::LogReport;
use idem_wal::storage::Dir;

use super::site::Site;
use crate::read::log::{Entry, Event, Log};
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Result};

/// Why a segment has no replacement.
type Obstacle = String;

/// Where the records of a segment end.
#[derive(Clone, Copy)]
enum End {
    Proven(Lsn),
    /// The node's last readable record ends here, but later ones may have existed.
    AtLeast(Lsn),
}

/// Replaces each damaged segment that can be rebuilt. Returns a sentence about each one that the server still refuses.
pub(super) fn mend(site: &mut Site, backups: &[Source], report: &LogReport) -> Result<Vec<String>> {
    let own = site.own.clone();
    let Some(control) = &report.control else {
        return Ok(vec!["the control file is missing or damaged".to_owned()]);
    };
    let headers = BTreeMap::from_iter(own.headers().map(|header| (header.first_lsn, header)));
    let starts = starts(&own, control, &headers, report)?;
    let mut obstacles = Vec::new();
    // The oldest comes first, because a new header has the checksum of the segment before it.
    for (index, &first) in starts.iter().enumerate() {
        let next = starts.get(index + 1).copied();
        let segment = Segment {
            own: &own,
            backups,
            control,
            first,
            next,
            header: headers.get(&first).copied(),
            crc: next.and_then(|next| Some(headers.get(&next)?.predecessor?.crc)),
        };
        // The server truncates a torn tail by itself.
        let is_accepted_tail = next.is_none() && report.verdict.starts();
        if is_accepted_tail || segment.is_intact()? {
            continue;
        }
        if let Err(obstacle) = segment.replace(site)? {
            obstacles.push(format!("cannot rebuild wal/{}: {obstacle}", segment_name(first)));
        }
    }
    Ok(obstacles)
}

/// The first lsn of each segment that exists or is missing. A lost segment that no file mentions joins its predecessor.
fn starts(
    own: &Source,
    control: &Control,
    headers: &BTreeMap<Lsn, SegmentHeader>,
    report: &LogReport,
) -> Result<Vec<Lsn>> {
    let base = report.snapshot.as_ref();
    let base = base.map_or(Lsn::ZERO, |snapshot| snapshot.header.start_lsn);
    let mut starts = BTreeSet::from_iter(own.segments()?);
    starts.extend(control.newest_segment);
    // The server has removed the log below this lsn on purpose.
    let retained_from = starts.first().map_or(base, |oldest| base.min(*oldest));
    let predecessors = headers.values().filter_map(|header| header.predecessor);
    let retained = predecessors.filter(|before| before.end_lsn > retained_from);
    starts.extend(retained.map(|before| before.first_lsn));
    if starts.first().is_none_or(|oldest| *oldest > base) {
        starts.insert(base);
    }
    Ok(Vec::from_iter(starts))
}

/// Whether a backup continues the node's own history beyond `end`.
fn has_later_records(backups: &[Source], control: &Control, end: Lsn) -> Result<bool> {
    for backup in backups {
        let mut later = Log::open(backup, end..Lsn::MAX)?.salvage(true);
        while let Some(next) = later.next_record()? {
            if next.is_ok_and(|entry| is_shared(control, &entry)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether a record of a backup belongs to this node's log.
fn is_shared(control: &Control, entry: &Entry<'_>) -> bool {
    entry.epoch == epoch_below(control, entry.raw.end())
}

/// The epoch of the node's last record below `lsn`.
fn epoch_below(control: &Control, lsn: Lsn) -> Epoch {
    let entry = control.history.iter().rfind(|entry| entry.first_lsn < lsn);
    entry.map(|entry| entry.epoch).unwrap_or_default()
}

struct Segment<'a> {
    own: &'a Source,
    backups: &'a [Source],
    control: &'a Control,
    first: Lsn,
    /// The first lsn of the successor. The newest segment has no successor.
    next: Option<Lsn>,
    header: Option<SegmentHeader>,
    /// The checksum of the records, if the successor's header is readable.
    crc: Option<u32>,
}

impl Segment<'_> {
    fn is_intact(&self) -> Result<bool> {
        if self.header.is_none() {
            return Ok(false);
        }
        let found = read_crc(self.own, self.first, self.next)?;
        Ok(found.is_some_and(|found| self.crc.is_none_or(|crc| crc == found)))
    }

    /// An obstacle can also follow a replacement, if records below the committed floor are still missing.
    fn replace(&self, site: &mut Site) -> Result<Result<(), Obstacle>> {
        let end = self.end()?;
        let salt = Salt(getrandom::u64().context("reading random bytes")?.to_le_bytes());
        let reached = match self.write_frames(self.backups, end, salt, &mut io::sink())? {
            Ok(reached) => reached,
            Err(obstacle) => return Ok(Err(obstacle)),
        };
        let unknown_end = format!("its records reach lsn {reached}, but its end is unknown");
        let is_proven = matches!(end, End::Proven(_));
        if !is_proven && self.write_frames(&[], end, salt, &mut io::sink())? == Ok(reached) {
            return Ok(Err(unknown_end));
        }
        let predecessor = match self.header {
            Some(header) => Ok(header.predecessor),
            None => self.read_predecessor(site)?,
        };
        let header = match predecessor {
            Ok(predecessor) => self.new_header(salt, predecessor),
            Err(obstacle) => return Ok(Err(obstacle)),
        };
        site.replace(Dir::Wal, &segment_name(self.first), |new| {
            new.write_all(&header.encode_page()).context(WRITING)?;
            let written = self.write_frames(self.backups, end, salt, new)?;
            written.map(drop).map_err(Error::failed)
        })?;
        let is_short = !is_proven && reached < self.control.committed;
        Ok(if is_short { Err(unknown_end) } else { Ok(()) })
    }

    /// Returns the end of the written records.
    fn write_frames(
        &self,
        backups: &[Source],
        end: End,
        salt: Salt,
        file: &mut dyn Write,
    ) -> Result<Result<Lsn, Obstacle>> {
        let (required, limit) = match end {
            End::Proven(end) => (end, end),
            End::AtLeast(end) => (end, Lsn::MAX),
        };
        let mut new = Frames {
            file,
            salt,
            end: self.first,
            crc: Hasher::new(),
        };
        // A backup can begin and end inside the segment, and can have damage of its own.
        let backed_up_from = backups.iter().flat_map(Source::first_lsn).min();
        new.extend(self.own, backed_up_from.unwrap_or(limit).min(limit), |_| true)?;
        while new.end != limit {
            let before = new.end;
            for backup in backups {
                new.extend(backup, limit, |entry| is_shared(self.control, entry))?;
            }
            new.extend(self.own, limit, |_| true)?;
            if new.end == before {
                break;
            }
        }
        let reached = new.end;
        if reached < required {
            return Ok(Err(format!("no backup has the record at lsn {reached}")));
        }
        if self.crc.is_some_and(|crc| crc != new.crc.clone().finalize()) {
            return Ok(Err("its records do not match the next segment".to_owned()));
        }
        if let End::Proven(_) = end {
            new.finish().context(WRITING)?;
        }
        Ok(Ok(reached))
    }

    fn end(&self) -> Result<End> {
        if let Some(end) = self.next.or(self.control.clean_end) {
            return Ok(End::Proven(end));
        }
        let mut log = Log::open(self.own, self.first..Lsn::MAX)?.salvage(true);
        let mut is_last_frame_intact = self.header.is_some();
        let mut readable_end = self.first;
        while let Some(event) = log.next()? {
            match event {
                Event::Frame(_) => is_last_frame_intact = true,
                Event::Gap(_) => is_last_frame_intact = false,
                Event::Record(entry) => readable_end = entry.raw.end(),
            }
        }
        let end = log.lsn();
        let looks_complete = is_last_frame_intact && log.truncated_at().is_none() && end >= self.first;
        if looks_complete && !has_later_records(self.backups, self.control, end)? {
            return Ok(End::Proven(end));
        }
        Ok(End::AtLeast(readable_end))
    }

    /// The rest of the directory determines a lost header.
    fn new_header(&self, salt: Salt, predecessor: Option<Predecessor>) -> SegmentHeader {
        let epoch = self.header.map(|header| header.epoch);
        SegmentHeader {
            format: FORMAT_VERSION,
            node: self.control.node,
            cluster: self.control.cluster,
            first_lsn: self.first,
            salt,
            epoch: epoch.unwrap_or_else(|| epoch_below(self.control, self.first)),
            predecessor,
        }
    }

    fn read_predecessor(&self, site: &Site) -> Result<Result<Option<Predecessor>, Obstacle>> {
        let Some(first_lsn) = self.own.segments()?.into_iter().rfind(|lsn| *lsn < self.first) else {
            return Ok(Ok(None));
        };
        Ok(match read_crc(self.own, first_lsn, Some(self.first))? {
            Some(crc) => Ok(Some(Predecessor {
                first_lsn,
                end_lsn: self.first,
                crc,
            })),
            // A dry run has not written the predecessor's replacement, and will not write this header.
            None if site.is_dry_run => Ok(None),
            None => Err("the segment before it is damaged too".to_owned()),
        })
    }
}

/// The checksum of the records from `first` to `end`, or to the end of the log. `None` after any damage.
fn read_crc(own: &Source, first: Lsn, end: Option<Lsn>) -> Result<Option<u32>> {
    let mut log = Log::open(own, first..end.unwrap_or(Lsn::MAX))?;
    let mut crc = Hasher::new();
    while let Some(next) = log.next_record()? {
        match next {
            Ok(entry) => crc.update(entry.raw.bytes),
            Err(_) => return Ok(None),
        }
    }
    let is_complete = end.map_or(log.truncated_at().is_none(), |end| log.lsn() == end);
    Ok(is_complete.then(|| crc.finalize()))
}

const WRITING: &str = "writing the new segment";

/// The frames of a replacement, one per record.
struct Frames<'a> {
    file: &'a mut dyn Write,
    salt: Salt,
    end: Lsn,
    crc: Hasher,
}

impl Frames<'_> {
    /// Appends the next records of `source` below `until`. Stops at the first one that is missing or not accepted.
    fn extend(&mut self, source: &Source, until: Lsn, accepts: impl Fn(&Entry<'_>) -> bool) -> Result<()> {
        let mut log = Log::open(source, self.end..until)?;
        while self.end < until
            && let Some(next) = log.next_record()?
        {
            match next {
                Ok(entry) if entry.raw.lsn == self.end && accepts(&entry) => {
                    self.append(&entry.raw).context(WRITING)?
                }
                Ok(_) => break,
                // The next record's lsn shows whether the gap held records.
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn append(&mut self, record: &RawRecord<'_>) -> io::Result<()> {
        let header = FrameHeader {
            payload_bytes: u32::try_from(record.bytes.len()).expect("a record fits a frame"),
            lsn: record.lsn,
            synced: record.lsn,
            count: 1,
            is_proof: false,
        };
        let padding_bytes = record.bytes.len().next_multiple_of(8) - record.bytes.len();
        self.file.write_all(&header.encode(self.salt))?;
        self.file.write_all(record.bytes)?;
        self.file.write_all(&[0; 8][..padding_bytes])?;
        self.crc.update(record.bytes);
        self.end = record.end();
        Ok(())
    }

    fn finish(self) -> io::Result<()> {
        self.file
            .write_all(&FrameHeader::proof(self.end, self.end).encode(self.salt))?;
        // Without room for another proof frame, the verdict would report the segment as truncated.
        self.file.write_all(&[0; FRAME_HEADER_BYTES])
    }
}
