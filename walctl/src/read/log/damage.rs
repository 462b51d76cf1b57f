//! Distinguishes the normal end of a log from damage.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::control::Control;
use idem_protocol::wal::{HeaderError, SEGMENT_HEADER_BYTES};
use idem_wal::reader::{FrameError, HeaderPage};
use idem_wal::storage::durable::is_zero_from;
use idem_wal::storage::{Dir, Storage};

use super::event::{Cause, Gap};
use crate::read::source::Source;

/// Describes a position where the reader found no valid frame. `error` is `None` for an invalid segment header.
///
/// The cause is [`Cause::Missing`] if only zeros follow. In the newest segment, that is the normal end of the log.
pub(super) fn diagnose(
    source: &Source,
    segment: &str,
    offset: u64,
    lsn: Lsn,
    error: Option<FrameError>,
) -> Gap {
    let gap = |cause, message: &str| Gap::new(cause, &source.segment_label(segment), offset, lsn, message);
    let inspect = || -> io::Result<Gap> {
        let file = source.open(Dir::Wal, segment)?;
        let (cause, message) = match error {
            None => match HeaderPage::read(&file)?.header() {
                Err(HeaderError::OtherFormat(_)) => (
                    Cause::Foreign,
                    "the segment has an unsupported format; use the walctl of its version",
                ),
                _ if is_zero_from(&file, SEGMENT_HEADER_BYTES as u64)? => {
                    (Cause::Missing, "the segment is empty")
                }
                _ => (Cause::Corrupt, "both copies of the segment header are corrupt"),
            },
            Some(FrameError::EndOfFile | FrameError::NoHeader) if is_zero_from(&file, offset)? => {
                (Cause::Missing, "these records are missing")
            }
            Some(FrameError::EndOfFile | FrameError::PayloadOutsideFile(_)) => {
                (Cause::Corrupt, "the file ends inside a frame")
            }
            Some(FrameError::NoHeader) => (Cause::Corrupt, "corrupt frame header"),
            Some(FrameError::LsnGap(_)) => (Cause::Corrupt, "the frame has the wrong lsn"),
            Some(FrameError::Payload(..)) => (Cause::Corrupt, "the frame contains a corrupt record"),
        };
        Ok(Gap {
            crcs: error.and_then(|error| error.crcs()),
            ..gap(cause, message)
        })
    };
    inspect().unwrap_or_else(|error| gap(Cause::Unreadable, &error.to_string()))
}

/// Whether `error` at `offset` shows that the file was truncated. Segments are preallocated, and only a proof frame can fill one.
pub(super) fn is_truncated(offset: u64, error: Option<FrameError>, after_proof: bool) -> bool {
    match error {
        Some(FrameError::PayloadOutsideFile(_)) => true,
        Some(FrameError::EndOfFile) => !after_proof || offset <= SEGMENT_HEADER_BYTES as u64,
        _ => false,
    }
}

/// Returns a gap if `control` proves that the log continued after `end`. `segment` is the newest segment found.
pub(super) fn missing_tail(control: &Control, segment: Option<Lsn>, end: Gap) -> Option<Gap> {
    let clean_end = control.clean_end.filter(|lsn| *lsn >= end.from);
    let continued = clean_end > Some(end.from)
        || control.committed > end.from
        || control.newest_segment > segment
        || control.history.iter().any(|epoch| epoch.first_lsn > end.from);
    continued.then_some(Gap { to: clean_end, ..end })
}
