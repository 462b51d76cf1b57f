//! Group commit without I/O: collects records into the next frame and plans the placement of each frame.
//!
//! The core thread owns the [`Batch`]. Its inputs are records ([`Batch::reserve`], [`Batch::append`]) and ready spares.
//! Its output is a [`Group`] for the wal thread. It reads no clock.
//!
//! # Invariants
//!
//! * Every append needs a reservation. A reservation is backed by zeroed, synced space in the current segment or a
//!   spare.
//! * A group of n record bytes needs 32 + n bytes, padded to 8, plus 32 bytes for a proof frame.
//! * A group is placed when it is taken. It stays in the current segment if it fits, else it uses the smallest spare
//!   that fits.
//! * A segment without records has no successor, because both would have the same name. The writer extends it instead.
//! * All records of one command are reserved together and belong to one group.
//! * A group exceeds its size limit only if a single reservation does.
//! * Lsns are contiguous, and time never goes back.
//!
//! The writer executes the plan and fills in the synced mark. The core loop decides when to take a group.

use idem_protocol::wal::{FRAME_HEADER_BYTES, Opcode, RawRecord, Record, SEGMENT_HEADER_BYTES, padded};
use idem_protocol::{ClusterId, Epoch, HistoryEntry, Lsn, UnixMs};

use crate::history;
use crate::storage::durable::widen;

mod plan;
mod pool;

pub use plan::{Group, Headroom, NotReserved, Placement, Position, Spare};
use pool::Pool;
pub(crate) use pool::completion_bytes;
pub use pool::{COMPLETION_BYTES, SPARES_READY};

/// The server closes a group before it exceeds this many record bytes.
pub const GROUP_BYTES_MAX: u64 = 8 << 20;
/// The default file length of a segment.
pub const SEGMENT_BYTES_DEFAULT: u64 = 64 << 20;
/// The hard limit of record bytes in a group: the payload length of a frame has 32 bits.
pub const GROUP_RECORD_BYTES_LIMIT: u64 = 0xFFFF_FF00;

const FRAME_HEADER: u64 = FRAME_HEADER_BYTES as u64;
const SEGMENT_HEADER: u64 = SEGMENT_HEADER_BYTES as u64;
const PROOF_BYTES: u64 = FRAME_HEADER;
/// Oversized spares are rounded up to whole pages.
const PAGE: u64 = 4096;

/// The open group and the planned state of the newest segment.
#[derive(Debug)]
pub struct Batch {
    group_bytes_max: u64,

    // The newest segment as it will be after all taken groups are written.
    segment_first: Lsn,
    segment_bytes: u64,
    offset: u64,
    /// The next group should begin a new segment.
    is_segment_ending: bool,
    spares: Pool,

    // The open group.
    buffer: Vec<u8>,
    first: Lsn,
    count: u32,
    clock_only: bool,
    epochs: Vec<HistoryEntry>,
    /// Record bytes that may still be appended.
    reserved: u64,

    // The log's end.
    end: Lsn,
    last_record_crc: u32,
    history: Vec<HistoryEntry>,
    ancestors: Vec<ClusterId>,
    log_time: UnixMs,
    ends_with_proof: bool,
    /// A record other than Clock was taken since the last proof frame.
    needs_proof: bool,
}

/// The length of a frame, including header and padding.
fn frame_bytes(record_bytes: u64) -> u64 {
    padded(FRAME_HEADER + record_bytes)
}

/// The free space that a group needs: its frame and one proof frame.
fn needed_bytes(record_bytes: u64) -> u64 {
    frame_bytes(record_bytes) + PROOF_BYTES
}

impl Default for Batch {
    /// An empty log whose segment has no room for a record.
    fn default() -> Batch {
        Batch::new(Position::empty(Lsn::ZERO, SEGMENT_HEADER), 0)
    }
}

impl Batch {
    /// Continues a log at `position`. Groups are closed before they exceed `group_bytes_max` record bytes.
    pub fn new(position: Position, group_bytes_max: u64) -> Batch {
        assert!(
            position.offset >= SEGMENT_HEADER,
            "frames begin after the segment's header"
        );
        assert_eq!(position.offset % 8, 0, "frames begin at multiples of 8");
        assert!(
            position.offset <= position.segment_bytes,
            "the log ends inside its segment"
        );
        assert!(
            position.segment_first <= position.lsn,
            "a segment begins before it ends"
        );
        let mut batch = Batch {
            group_bytes_max,
            segment_first: position.segment_first,
            segment_bytes: position.segment_bytes,
            offset: position.offset,
            is_segment_ending: false,
            spares: Pool::new(SEGMENT_BYTES_DEFAULT),
            buffer: Vec::new(),
            first: position.lsn,
            count: 0,
            clock_only: true,
            reserved: 0,
            epochs: Vec::new(),
            history: Vec::new(),
            ancestors: Vec::new(),
            end: position.lsn,
            last_record_crc: position.last_record_crc,
            log_time: position.log_time,
            ends_with_proof: position.ends_with_proof,
            needs_proof: !position.ends_with_proof && position.lsn > Lsn::ZERO,
        };
        batch.reset_group(Vec::new());
        batch
    }

    /// Sets the file length of future spares (`wal-segment-bytes`).
    pub fn set_segment_bytes(&mut self, bytes: u64) {
        self.spares.regular_bytes = bytes;
    }

    /// Reserves `record_bytes` for all records of one command, headers included. The reservation lasts until the next
    /// call or until the group is taken.
    ///
    /// # Panics
    /// If `record_bytes` exceeds [`GROUP_RECORD_BYTES_LIMIT`]. The engine rejects such commands earlier.
    pub fn reserve(&mut self, record_bytes: u64) -> Result<(), NotReserved> {
        assert!(
            record_bytes <= GROUP_RECORD_BYTES_LIMIT,
            "a command writes less than a frame can hold"
        );
        self.reserved = 0;
        let together = self.open_bytes() + record_bytes;
        if !self.is_empty() && together > self.group_bytes_max {
            return Err(NotReserved::GroupFull);
        }
        if self.placement(together).is_some() {
            self.reserved = record_bytes;
            return Ok(());
        }
        // The records may fit a spare if they start a new group.
        if !self.is_empty() && self.best_spare(record_bytes).is_some() {
            return Err(NotReserved::GroupFull);
        }
        Err(NotReserved::NeedsSpare {
            bytes: self.segment_bytes_for(record_bytes),
        })
    }

    /// Appends a record and returns its end lsn.
    ///
    /// # Panics
    /// If the space was not reserved, or if `time` is before the previous record's time.
    pub fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        self.check(record.encoded_len(), time);
        self.note_epoch(record);
        let from = self.buffer.len();
        self.last_record_crc = record.encode(self.end, time, db, &mut self.buffer);
        self.appended_from(from, time, record.opcode() == Opcode::Clock)
    }

    /// Appends an encoded record and returns its end lsn.
    ///
    /// # Panics
    /// Like [`Batch::append`], and if the record's lsn is not the end of the log.
    pub fn append_raw(&mut self, raw: &RawRecord<'_>) -> Lsn {
        assert_eq!(raw.lsn, self.end, "records are copied in order");
        self.check(widen(raw.bytes.len()), raw.time);
        if raw.opcode == Opcode::EpochStart.to_byte() {
            self.note_epoch(&raw.decode().expect("the caller validated the record"));
        }
        let from = self.buffer.len();
        self.buffer.extend_from_slice(raw.bytes);
        self.last_record_crc = raw.crc;
        self.appended_from(from, raw.time, raw.opcode == Opcode::Clock.to_byte())
    }

    fn note_epoch(&mut self, record: &Record<'_>) {
        if let Some(entry) = record.history_entry(self.end) {
            self.epochs.push(entry);
            history::extend(&mut self.history, &[entry]);
        }
    }

    fn check(&self, bytes: u64, time: UnixMs) {
        assert!(
            bytes <= self.reserved,
            "a record needs {bytes} bytes and {} are reserved",
            self.reserved
        );
        assert!(
            time >= self.log_time,
            "time went back from {} to {time}",
            self.log_time
        );
    }

    fn appended_from(&mut self, from: usize, time: UnixMs, clock: bool) -> Lsn {
        let bytes = widen(self.buffer.len() - from);
        self.reserved -= bytes;
        self.end = self.end.plus(bytes);
        self.count += 1;
        self.clock_only &= clock;
        self.log_time = time;
        self.end
    }

    /// The lsn after the last appended record.
    pub fn appended(&self) -> Lsn {
        self.end
    }

    /// The CRC of the last appended record, or 0 at lsn 0.
    pub fn last_record_crc(&self) -> u32 {
        self.last_record_crc
    }

    /// The epochs of all appended records, oldest first.
    pub fn history(&self) -> &[HistoryEntry] {
        &self.history
    }

    /// The [ancestors](idem_protocol::control::Control::ancestors) of the log.
    pub fn ancestors(&self) -> &[ClusterId] {
        &self.ancestors
    }

    pub(crate) fn set_past(&mut self, history: Vec<HistoryEntry>, ancestors: Vec<ClusterId>) {
        self.history = history;
        self.ancestors = ancestors;
    }

    /// The epoch of the last appended EpochStart.
    pub fn epoch(&self) -> Epoch {
        self.history.last().map_or(Epoch::default(), |entry| entry.epoch)
    }

    /// The time of the last appended record.
    pub fn log_time(&self) -> UnixMs {
        self.log_time
    }

    /// Whether the open group holds no record.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Record bytes of the open group.
    pub fn open_bytes(&self) -> u64 {
        self.end.bytes_since(self.first)
    }

    /// Closes the open group and reuses `buffer` for the next one. Returns `None` if the group is empty.
    pub fn take(&mut self, buffer: Vec<u8>) -> Option<Group> {
        if self.is_empty() {
            return None;
        }
        let record_bytes = self.open_bytes();
        let placement = self
            .placement(record_bytes)
            .expect("a smaller group fits wherever the reservation did");
        let frame = frame_bytes(record_bytes);
        match placement {
            Placement::Here => {
                self.segment_bytes = self.segment_bytes.max(self.offset + needed_bytes(record_bytes))
            }
            Placement::Spare(spare) => {
                assert!(
                    self.first > self.segment_first,
                    "a segment without records has no successor"
                );
                self.spares.remove(spare);
                self.is_segment_ending = false;
                self.segment_first = self.first;
                self.segment_bytes = spare.bytes;
                self.offset = SEGMENT_HEADER;
            }
        }
        self.offset += frame;
        assert!(
            self.offset + PROOF_BYTES <= self.segment_bytes,
            "a proof frame fits after every group"
        );
        self.ends_with_proof = false;
        self.needs_proof |= !self.clock_only;

        let mut group = Group {
            bytes: Vec::new(),
            first: self.first,
            end: self.end,
            count: self.count,
            crc: crc32fast::hash(&self.buffer[FRAME_HEADER_BYTES..]),
            clock_only: self.clock_only,
            epochs: std::mem::take(&mut self.epochs),
            followed: false,
            has_reader: false,
            placement,
        };
        let full = usize::try_from(frame).expect("the frame is in memory");
        self.buffer.resize(full, 0);
        group.bytes = self.reset_group(buffer);
        Some(group)
    }

    /// Starts a new open group in `buffer` and returns the buffer of the old one.
    fn reset_group(&mut self, mut buffer: Vec<u8>) -> Vec<u8> {
        buffer.clear();
        if widen(buffer.capacity()) > self.group_bytes_max.saturating_mul(2) {
            // Otherwise one huge record would keep this memory allocated forever.
            buffer = Vec::new();
        }
        buffer.resize(FRAME_HEADER_BYTES, 0);
        self.first = self.end;
        self.count = 0;
        self.clock_only = true;
        self.reserved = 0;
        std::mem::replace(&mut self.buffer, buffer)
    }

    /// Plans a proof frame after the last taken group.
    ///
    /// Returns false if no proof frame is needed: only Clock records followed the last proof frame, or another group is about to
    /// follow.
    pub fn take_proof(&mut self) -> bool {
        let fits = self.offset + PROOF_BYTES <= self.segment_bytes;
        if !self.is_empty() || self.ends_with_proof || !self.needs_proof || !fits {
            return false;
        }
        self.offset += PROOF_BYTES;
        self.ends_with_proof = true;
        self.needs_proof = false;
        true
    }

    /// Registers a spare that is zeroed and synced.
    pub fn spare_ready(&mut self, spare: Spare) {
        self.spares.insert(spare);
    }

    /// Gives up an oversized spare that a larger one has superseded. The caller removes its file.
    ///
    /// A transaction can reserve far more than it appends, so its spare may never be used. Such spares would fill the
    /// disk. The largest spare stays, so the open group still fits.
    pub fn take_superseded_spare(&mut self) -> Option<Spare> {
        self.spares.take_superseded()
    }

    /// A spare number above those of all ready spares. After a start, housekeeping numbers its spares from here.
    pub fn next_spare_number(&self) -> u32 {
        self.spares.next_number()
    }

    /// The number of ready spares.
    pub fn spares(&self) -> usize {
        self.spares.len()
    }

    /// The number of records in the open group.
    pub fn open_records(&self) -> u32 {
        self.count
    }

    /// The file length of the next spare to create, while fewer than [`SPARES_READY`] are ready. The caller creates one
    /// at a time and reports it with [`Batch::spare_ready`].
    pub fn wants_spare(&self) -> Option<u64> {
        (self.spares.regular_count() < SPARES_READY).then_some(self.spares.regular_bytes)
    }

    /// The file length of the completion spare to create, while none is ready.
    pub fn wants_completion_spare(&self) -> Option<u64> {
        self.spares
            .completion_spare()
            .is_none()
            .then_some(self.completion_spare_bytes())
    }

    /// The file length of a new completion spare.
    pub fn completion_spare_bytes(&self) -> u64 {
        self.spares
            .regular_bytes
            .max(completion_bytes(self.spares.regular_bytes))
    }

    /// The free bytes of the open group's segment, if the last reservation is used in full.
    pub fn free_bytes(&self) -> u64 {
        let record_bytes = self.open_bytes() + self.reserved;
        let free = match self.placement(record_bytes) {
            Some(Placement::Spare(spare)) => spare.bytes - SEGMENT_HEADER,
            _ => self.segment_bytes - self.offset,
        };
        free.saturating_sub(needed_bytes(record_bytes))
    }

    /// The space for completions that remains if the last reservation is used in full.
    pub fn headroom(&self) -> Headroom {
        let record_bytes = self.open_bytes() + self.reserved;
        let (taken, free) = match self.placement(record_bytes) {
            Some(Placement::Spare(spare)) => (Some(spare), spare.bytes - SEGMENT_HEADER),
            _ => (None, self.segment_bytes - self.offset),
        };
        if self
            .spares
            .at_least(completion_bytes(self.spares.regular_bytes))
            .any(|spare| Some(spare) != taken)
        {
            Headroom::Spare
        } else if free >= needed_bytes(record_bytes) + completion_bytes(self.spares.regular_bytes) {
            Headroom::Segment
        } else {
            Headroom::Insufficient
        }
    }

    /// True if the current segment is at least half full and no regular spare is ready.
    pub fn needs_spare_soon(&self) -> bool {
        self.spares.regular_count() == 0 && self.offset >= self.segment_bytes / 2
    }

    /// The file length of a segment that fits a group of `record_bytes`. It is at least the regular length.
    pub fn segment_bytes_for(&self, record_bytes: u64) -> u64 {
        let least = SEGMENT_HEADER + needed_bytes(record_bytes);
        self.spares.regular_bytes.max(least.next_multiple_of(PAGE))
    }

    /// The first lsn of the segment that receives the last taken group.
    pub fn segment_first(&self) -> Lsn {
        self.segment_first
    }

    /// Makes a group begin a new segment early. That waits until all spares are ready, so a full disk loses no room.
    pub fn end_segment(&mut self) {
        self.is_segment_ending = true;
    }

    fn placement(&self, record_bytes: u64) -> Option<Placement> {
        let fits = self.offset + needed_bytes(record_bytes) <= self.segment_bytes;
        let ends = self.is_segment_ending && self.wants_spare().or(self.wants_completion_spare()).is_none();
        let is_segment_empty = self.first == self.segment_first;
        if is_segment_empty || (fits && !ends) {
            return Some(Placement::Here);
        }
        let spare = self.best_spare(record_bytes).map(Placement::Spare);
        spare.or(fits.then_some(Placement::Here))
    }

    fn best_spare(&self, record_bytes: u64) -> Option<Spare> {
        let least = SEGMENT_HEADER + needed_bytes(record_bytes);
        self.spares.at_least(least).next()
    }
}

#[cfg(test)]
mod tests;
