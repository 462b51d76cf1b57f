//! Named data directories, at least one for each row of the recovery table.
//!
//! Most are the log of a small shop with one fault added. Ids, salts and times are fixed, so the bytes are
//! reproducible.

mod logs;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;

use idem_protocol::NodeId;
use idem_protocol::idem::IdemState;
use idem_protocol::wal::{
    EpochReason, FORMAT_VERSION, FrameHeader, Record, SECOND_COPY_OFFSET, SEGMENT_HEADER_BYTES,
    SegmentHeader, segment_name,
};

pub use self::logs::take_snapshot;
use self::logs::{DAY, NOON, SEGMENT_BYTES, afternoon, clock, epoch_start, order, shop, with_snapshots};
use super::{TestLog, pending, sample, string};

/// File contents by relative path.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Name, constructor, verdict letter, and the exit code of `walctl verify`.
type Fixture = (&'static str, fn() -> Files, &'static str, i32);

pub const ALL: [Fixture; 23] = [
    ("clean", clean, "A", 0),
    ("every-record", every_record, "A", 0),
    ("two-snapshots", two_snapshots, "A", 0),
    ("rot-in-a-snapshot", rot_in_a_snapshot, "A", 0),
    ("begins-above-zero", begins_above_zero, "A", 0),
    ("killed", killed, "B", 0),
    ("uninitialized-segment", uninitialized_segment, "B", 0),
    ("new-empty", Files::new, "N", 1),
    ("new-half-made", new_half_made, "N", 1),
    ("clean-then-junk", clean_then_junk, "C", 2),
    ("torn", torn, "D", 2),
    ("half-written", half_written, "E", 2),
    ("torn-completion", torn_completion, "E", 2),
    ("rot-in-the-middle", rot_in_the_middle, "F", 4),
    ("rot-at-the-end", rot_at_the_end, "F", 4),
    ("missing-segment", missing_segment, "G", 5),
    ("shorter-copy", shorter_copy, "G", 5),
    ("missing-control", missing_control, "G", 5),
    ("damaged-control", damaged_control, "G", 5),
    ("foreign-node", foreign_node, "H", 6),
    ("newer-format", newer_format, "H", 6),
    ("unreadable", unreadable, "I", 9),
    ("stale-control", stale_control, "J", 8),
];

/// The files of the fixture `name`. Each fixture is built once per test run.
pub fn files(name: &str) -> Files {
    static CACHE: [OnceLock<Files>; ALL.len()] = [const { OnceLock::new() }; ALL.len()];
    let index = ALL.iter().position(|fixture| fixture.0 == name).expect(name);
    CACHE[index].get_or_init(ALL[index].1).clone()
}

pub fn copy(name: &str, into: &Path) {
    write(&files(name), into);
}

/// All files below a directory.
pub fn read(path: &Path) -> Files {
    let mut files = Files::new();
    let mut open = vec![path.to_owned()];
    while let Some(at) = open.pop() {
        if at.is_dir() {
            open.extend(std::fs::read_dir(&at).unwrap().map(|entry| entry.unwrap().path()));
        } else if at.exists() {
            let name = at.strip_prefix(path).unwrap().to_str().unwrap();
            files.insert(name.to_owned(), std::fs::read(&at).unwrap());
        }
    }
    files
}

pub fn write(files: &Files, into: &Path) {
    std::fs::create_dir_all(into).unwrap();
    for (name, bytes) in files {
        let path = into.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
}

/// The control file, segments, snapshots and result files, without spares.
fn files_of(log: &TestLog) -> Files {
    let mut files = read(log.path());
    files.retain(|name, _| {
        name == "control" || [".wal", ".snap", ".res"].iter().any(|end| name.ends_with(end))
    });
    files
}

fn closed(mut log: TestLog) -> Files {
    log.shut_down();
    files_of(&log)
}

// Directories that the server accepts.

fn clean() -> Files {
    closed(shop())
}

fn killed() -> Files {
    files_of(&shop())
}

/// Another program wrote after the end of the log.
fn clean_then_junk() -> Files {
    let mut files = clean();
    let segment = newest(&mut files);
    let end = segment.len();
    segment[end - 64..].fill(0x5a);
    files
}

/// A power loss hit two unsynced groups, and part of the first one is missing.
fn torn() -> Files {
    let mut log = shop();
    let at = clock(14, 7, 0, 0);
    log.write(&[(
        at,
        0,
        order(b"order:4716", at + DAY, IdemState::Pending, b"5c1b2d", b""),
    )]);
    log.write(&[(
        at + 5,
        0,
        order(b"order:4717", at + DAY, IdemState::Pending, b"77aa01", b""),
    )]);
    let mut files = files_of(&log);
    let segment = newest(&mut files);
    let (_, key) = find(segment, b"order:4716");
    segment[key].fill(0);
    files
}

/// Only half of the last write reached the disk.
fn half_written() -> Files {
    let mut log = shop();
    let at = clock(14, 7, 0, 0);
    log.write(&[(
        at,
        0,
        order(b"order:4716", at + DAY, IdemState::Pending, b"5c1b2d", b""),
    )]);
    let mut files = files_of(&log);
    let segment = newest(&mut files);
    let (at, _) = find(segment, b"order:4716");
    segment[at..].fill(0);
    files
}

/// The last write, which completes an order, has stopped inside its result.
fn torn_completion() -> Files {
    let mut files = killed();
    let segment = newest(&mut files);
    let (at, _) = find(segment, b"receipt 44");
    segment[at + 4..].fill(0);
    files
}

/// The server crashed while creating the next segment.
fn uninitialized_segment() -> Files {
    let log = shop();
    let mut files = files_of(&log);
    let mut segment = vec![0; usize::try_from(SEGMENT_BYTES).unwrap()];
    segment[..11].copy_from_slice(b"IDEMWAL1\x01\x00\x00");
    files.insert(format!("wal/{}", segment_name(log.end())), segment);
    files
}

/// A copy that stopped at a frame boundary in the newest segment.
fn shorter_copy() -> Files {
    let mut files = killed();
    let segment = newest(&mut files);
    let (at, _) = *frames(segment).last().unwrap();
    segment.truncate(at);
    files
}

/// The first start was interrupted before there was a control file.
fn new_half_made() -> Files {
    let mut files = files_of(&TestLog::with(0, SEGMENT_BYTES, NOON));
    files.remove("control");
    newest(&mut files)[SEGMENT_HEADER_BYTES..].fill(0);
    files.insert("wal/new.tmp".to_owned(), vec![0; 512]);
    files
}

/// Each kind of record, and an epoch for each reason.
fn every_record() -> Files {
    let mut log = sample();
    log.now_ms = 3000;
    log.reopen();
    epoch_start(&mut log, 4000, EpochReason::Promotion);
    log.group(&[(4100, 0, pending(b"pay:4", 60_000, b"fp-4", b"worker-4"))]);
    epoch_start(&mut log, 5000, EpochReason::Restore);
    log.group(&[(5100, 0, string(b"after", b"1")), (5200, 0, Record::Clock)]);
    closed(log)
}

// Snapshots.

fn two_snapshots() -> Files {
    closed(with_snapshots())
}

/// The newer of two snapshots is corrupt.
fn rot_in_a_snapshot() -> Files {
    let mut files = two_snapshots();
    let snapshot = files.iter_mut().rfind(|(name, _)| name.starts_with("snap/"));
    let bytes = snapshot.unwrap().1;
    let (_, key) = find(bytes, b"catalogue");
    bytes[key.start] ^= 1;
    files
}

/// Retention has removed the segments before the older snapshot.
fn begins_above_zero() -> Files {
    let mut files = two_snapshots();
    let oldest = files.keys().find(|name| name.starts_with("snap/")).unwrap();
    let needed = oldest.replace("snap/", "wal/").replace(".snap", ".wal");
    // Keep the segment in which the older snapshot starts.
    let below: Vec<String> = files
        .keys()
        .filter(|name| name.starts_with("wal/") && **name <= needed)
        .cloned()
        .collect();
    assert!(below.len() > 1, "at least one segment is removable");
    for name in &below[..below.len() - 1] {
        files.remove(name);
    }
    files
}

// Directories that the server refuses.

/// A flipped bit in the result of order:4711, in the oldest segment.
fn rot_in_the_middle() -> Files {
    let mut files = clean();
    let segment = files.get_mut(&segments(&clean())[0]).unwrap();
    let (_, result) = find(segment, b"receipt 42");
    segment[result.start] ^= 1;
    files
}

/// The last group and its proof frame are zeroed. The clean mark proves that they existed.
fn rot_at_the_end() -> Files {
    let mut files = clean();
    let segment = newest(&mut files);
    let (at, _) = *frames(segment)
        .iter()
        .rfind(|(_, frame)| !frame.is_proof)
        .unwrap();
    segment[at..].fill(0);
    files
}

fn missing_segment() -> Files {
    let mut files = clean();
    files.remove(&segments(&clean())[1]);
    files
}

fn missing_control() -> Files {
    let mut files = clean();
    files.remove("control");
    files
}

fn damaged_control() -> Files {
    let mut files = clean();
    for copy in files.get_mut("control").unwrap().chunks_mut(64 << 10) {
        copy[30] ^= 4;
    }
    files
}

/// The newest segment is another server's.
fn foreign_node() -> Files {
    let mut files = clean();
    let segment = newest(&mut files);
    let mut header = SegmentHeader::decode(segment).unwrap();
    header.node = NodeId([9; 16]);
    segment[..SEGMENT_HEADER_BYTES].copy_from_slice(&header.encode_page());
    files
}

/// A future version wrote the newest segment.
fn newer_format() -> Files {
    let mut files = clean();
    let segment = newest(&mut files);
    for at in [0, SECOND_COPY_OFFSET] {
        segment[at + 8..at + 12].copy_from_slice(&(FORMAT_VERSION + 1).to_le_bytes());
        let crc = crc32fast::hash(&segment[at..at + 100]);
        segment[at + 100..at + 104].copy_from_slice(&crc.to_le_bytes());
    }
    files
}

/// The control file of an earlier shutdown was copied beside a newer log.
fn stale_control() -> Files {
    let mut log = afternoon();
    log.shut_down();
    let old = files_of(&log).remove("control").unwrap();
    log.now_ms = clock(15, 0, 0, 0);
    log.reopen();
    let mut files = files_of(&log);
    files.insert("control".to_owned(), old);
    files
}

/// `control` is a directory, so reading it fails even for root.
fn unreadable() -> Files {
    let mut files = clean();
    let control = files.remove("control").unwrap();
    files.insert("control/control".to_owned(), control);
    files
}

// Helpers that locate bytes.

fn segments(files: &Files) -> Vec<String> {
    let names = files.keys().filter(|name| name.starts_with("wal/"));
    names.cloned().collect()
}

fn newest(files: &mut Files) -> &mut Vec<u8> {
    let name = segments(files).pop().unwrap();
    files.get_mut(&name).unwrap()
}

/// Where the first `needle` begins, and its range.
fn find(bytes: &[u8], needle: &[u8]) -> (usize, std::ops::Range<usize>) {
    let at = bytes.windows(needle.len()).position(|window| window == needle);
    let at = at.expect("the bytes are there");
    (at, at..at + needle.len())
}

/// Offset and header of each frame of a segment.
fn frames(segment: &[u8]) -> Vec<(usize, FrameHeader)> {
    let salt = SegmentHeader::decode(segment).unwrap().salt;
    let mut at = SEGMENT_HEADER_BYTES;
    let mut found = Vec::new();
    while let Some(frame) = segment.get(at..).and_then(|rest| FrameHeader::decode(rest, salt)) {
        found.push((at, frame));
        at += usize::try_from(frame.frame_bytes()).unwrap();
    }
    found
}
