//! Unit test fixtures: a small log with fixed ids and salts, and a parser that is independent of the real reader.

use idem_protocol::control::Control;
use idem_protocol::wal::{
    FORMAT_VERSION, FRAME_HEADER_BYTES, FrameHeader, RawRecord, Record, SEGMENT_HEADER_BYTES, Salt,
    SegmentHeader, parse_segment_name,
};
use idem_protocol::{ClusterId, Deadline, Epoch, Lsn, NodeId, UnixMs};

use crate::batch::{Batch, Group, NotReserved, Position};
use crate::control::ControlFile;
use crate::housekeeping::{Housekeeper, HousekeepingParams, Task, TaskEvent};
use crate::segment::create_segment;
use crate::storage::durable::read_exact_or_end;
use crate::storage::sim::SimDisk;
use crate::storage::{Dir, Storage, StorageFile};
use crate::writer::{LogWriter, SaltSource, WriteError, WriterPosition};

pub(crate) const NODE: NodeId = NodeId(*b"node-of-the-test");
pub(crate) const CLUSTER: ClusterId = ClusterId(*b"cluster-of-tests");
pub(crate) const EPOCH: Epoch = Epoch {
    number: 7,
    nonce: 0x0102_0304_0506_0708,
};
pub(crate) const SEGMENT_BYTES: u64 = 8192;

/// Salts `aaaaaaaa`, `bbbbbbbb`, …
pub(crate) fn salts(first: u8) -> SaltSource {
    let mut next = first;
    Box::new(move || {
        let salt = Salt([next; 8]);
        next += 1;
        salt
    })
}

/// An open log without threads.
pub(crate) struct TestLog<S: Storage> {
    pub(crate) writer: LogWriter<S>,
    pub(crate) batch: Batch,
    pub(crate) control: ControlFile<S>,
    pub(crate) housekeeper: Housekeeper<S>,
}

impl<S: Storage> TestLog<S> {
    /// A new directory with one empty segment, everything durable.
    pub(crate) fn create(storage: &S) -> TestLog<S> {
        TestLog::create_at(storage, Lsn::ZERO)
    }

    /// Like [`TestLog::create`], but the log starts at `start`.
    pub(crate) fn create_at(storage: &S, start: Lsn) -> TestLog<S> {
        for dir in [Dir::Wal, Dir::Snap] {
            storage.create_dir(dir).unwrap();
        }
        let mut salts = salts(b'a');
        let header = SegmentHeader {
            format: FORMAT_VERSION,
            node: NODE,
            cluster: CLUSTER,
            first_lsn: start,
            salt: salts(),
            epoch: Epoch::default(),
            predecessor: None,
        };
        create_segment(storage, &header, SEGMENT_BYTES).unwrap();
        let control = Control {
            node: NODE,
            cluster: CLUSTER,
            newest_segment: Some(start),
            ..Control::default()
        };
        let control = ControlFile::create(storage.clone(), control).unwrap();
        let position = Position::empty(start, SEGMENT_BYTES);
        let at = WriterPosition {
            position,
            salt: header.salt,
            segment_crc: 0,
            epoch: EPOCH,
        };
        let writer = LogWriter::resume(storage.clone(), control.clone(), at, salts).unwrap();
        let mut batch = Batch::new(position, 1 << 20);
        batch.set_segment_bytes(SEGMENT_BYTES);
        let housekeeper = Housekeeper::new(storage.clone(), control.clone(), HousekeepingParams::default());
        TestLog {
            writer,
            batch,
            control,
            housekeeper,
        }
    }

    /// Creates a spare and registers it with the batch.
    pub(crate) fn make_spare(&mut self, bytes: u64) {
        let event = std::cell::RefCell::new(None);
        self.housekeeper
            .handle(Task::MakeSpare { bytes }, &|done| drop(event.replace(Some(done))))
            .unwrap();
        match event.into_inner() {
            Some(TaskEvent::SpareReady(spare)) => self.batch.spare_ready(spare),
            other => panic!("no spare: {other:?}"),
        }
    }

    /// Plans a group of one record. Creates a spare if the group needs one.
    pub(crate) fn group(&mut self, value_bytes: usize) -> Group {
        let value = vec![b'v'; value_bytes];
        let record = Record::StringPut {
            key: b"key",
            deadline: Deadline::NONE,
            value: &value,
        };
        if let Err(NotReserved::NeedsSpare { bytes }) = self.batch.reserve(record.encoded_len()) {
            self.make_spare(bytes);
        }
        self.batch.reserve(record.encoded_len()).unwrap();
        self.batch.append(UnixMs::new(1000), 0, &record);
        self.batch.take(Vec::new()).unwrap()
    }

    /// Plans and writes a group.
    pub(crate) fn write(&mut self, value_bytes: usize) -> Result<(), WriteError> {
        let mut group = self.group(value_bytes);
        self.writer.write(&mut group)
    }

    /// Fills the newest segment so that no further group fits, and makes one spare.
    pub(crate) fn fill(&mut self) {
        self.write(3950).unwrap();
        self.make_spare(SEGMENT_BYTES);
    }
}

/// The parsed contents of a segment file.
pub(crate) struct ParsedSegment {
    pub(crate) header: SegmentHeader,
    pub(crate) frames: Vec<FrameHeader>,
    /// CRC of all record bytes.
    pub(crate) crc: u32,
    pub(crate) end: Lsn,
    /// Whether only zeros follow the last frame.
    pub(crate) zeros: bool,
}

/// Parses up to the first invalid frame. Returns `None` without a valid header.
pub(crate) fn parse_segment(bytes: &[u8]) -> Option<ParsedSegment> {
    let header = SegmentHeader::decode(bytes.get(..SEGMENT_HEADER_BYTES)?).ok()?;
    let mut parsed = ParsedSegment {
        header,
        frames: Vec::new(),
        crc: 0,
        end: header.first_lsn,
        zeros: false,
    };
    let mut crc = crc32fast::Hasher::new();
    let mut at = SEGMENT_HEADER_BYTES;
    while let Some(frame) = FrameHeader::decode(&bytes[at..], header.salt) {
        let payload_bytes = usize::try_from(frame.payload_bytes).unwrap();
        let Some(payload) = bytes[at..].get(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + payload_bytes) else {
            break;
        };
        let mut left = payload;
        let mut end = parsed.end;
        for _ in 0..frame.count {
            let Ok(record) = RawRecord::parse(left) else { break };
            if record.lsn != end {
                break;
            }
            end = record.end();
            left = &left[record.bytes.len()..];
        }
        if frame.lsn != parsed.end || !left.is_empty() {
            break;
        }
        crc.update(payload);
        parsed.end = end;
        parsed.frames.push(frame);
        at += usize::try_from(frame.frame_bytes()).unwrap();
    }
    parsed.crc = crc.finalize();
    parsed.zeros = bytes[at..].iter().all(|byte| *byte == 0);
    Some(parsed)
}

/// Parses all segments, ordered by first lsn.
pub(crate) fn parse_log(disk: &SimDisk) -> Vec<(Lsn, Option<ParsedSegment>)> {
    let names = disk.names(Dir::Wal);
    let segments = names
        .iter()
        .filter_map(|name| parse_segment_name(name).map(|first| (first, name)));
    segments
        .map(|(first, name)| (first, parse_segment(&disk.bytes(Dir::Wal, name).unwrap())))
        .collect()
}

/// Decodes the control file on `disk`.
pub(crate) fn parse_control(disk: &SimDisk) -> Control {
    Control::decode(&disk.bytes(Dir::Root, crate::control::CONTROL_NAME).unwrap()).unwrap()
}

pub(crate) fn read_all(file: &impl StorageFile) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?).unwrap()];
    assert_eq!(read_exact_or_end(file, 0, &mut bytes)?, bytes.len());
    Ok(bytes)
}
