//! Small logs, helpers to inspect and damage them, and the shared check of a verdict.

use crate::node::{Model, Node, Recovered, Syncs, begin, begin_key, verify_disk};
use idem_protocol::Lsn;
use idem_protocol::UnixMs;
use idem_protocol::control::Control;
use idem_protocol::wal::{FrameHeader, SegmentHeader};
use idem_wal::recovery::Row;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

/// A log of several segments. `clean` adds a clean shutdown.
pub(crate) fn log(clean: bool) -> (SimDisk, Model) {
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut node = Node::start(&disk, Syncs::EachGroup, 7).unwrap();
    node.note_start(&mut model, &disk);
    for number in 0..45 {
        let key = begin_key(number, 10);
        node.group(&mut model, &[begin(&key), begin(&key)]).unwrap();
    }
    if clean {
        node.shut_down(&mut model).unwrap();
    }
    drop(node);
    disk.settle();
    disk.kill();
    (disk, model)
}

/// Like [`log`], with two published snapshots and increasing record times.
pub(crate) fn log_with_snapshots() -> (SimDisk, Model) {
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut node = Node::start(&disk, Syncs::EachGroup, 7).unwrap();
    node.note_start(&mut model, &disk);
    for number in 0..45 {
        node.time += 1;
        let key = begin_key(number, 10);
        node.group(&mut model, &[begin(&key), begin(&key)]).unwrap();
        if (23..26).contains(&number) || (33..36).contains(&number) {
            node.snapshot_step().unwrap();
        }
    }
    drop(node);
    disk.settle();
    disk.kill();
    (disk, model)
}

pub(crate) fn segments(disk: &SimDisk) -> Vec<String> {
    disk.names(Dir::Wal)
        .into_iter()
        .filter(|name| name.ends_with(".wal"))
        .collect()
}

pub(crate) fn snapshots(disk: &SimDisk) -> Vec<String> {
    disk.names(Dir::Snap)
        .into_iter()
        .filter(|name| name.ends_with(".snap"))
        .collect()
}

pub(crate) fn header(disk: &SimDisk, name: &str) -> SegmentHeader {
    SegmentHeader::decode(&disk.bytes(Dir::Wal, name).unwrap()).unwrap()
}

/// The offset and header of each frame in a segment.
pub(crate) fn frames(disk: &SimDisk, name: &str) -> Vec<(usize, FrameHeader)> {
    let bytes = disk.bytes(Dir::Wal, name).unwrap();
    let salt = header(disk, name).salt;
    let mut at = 4096;
    let mut found = Vec::new();
    while let Some(frame) = bytes.get(at..).and_then(|rest| FrameHeader::decode(rest, salt)) {
        found.push((at, frame));
        at += usize::try_from(frame.frame_bytes()).unwrap();
    }
    found
}

/// Writes a frame with an arbitrary header at offset `at`.
pub(crate) fn put_frame(disk: &SimDisk, name: &str, at: usize, frame: FrameHeader, payload: &[u8]) {
    let mut bytes = frame.encode(header(disk, name).salt).to_vec();
    bytes.extend_from_slice(payload);
    disk.overwrite(Dir::Wal, name, at, &bytes);
}

pub(crate) fn record(lsn: Lsn, time: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    begin(b"crafted").encode(lsn, UnixMs::new(time), 0, &mut bytes);
    bytes
}

/// Appends a frame to the log. `change` can modify its header.
pub(crate) fn append_frame(disk: &SimDisk, payload: &[u8], change: impl FnOnce(&mut FrameHeader)) {
    let name = segments(disk).pop().unwrap();
    let (at, last) = *frames(disk, &name).last().unwrap();
    let end = last.end().unwrap();
    let mut frame = FrameHeader {
        payload_bytes: u32::try_from(payload.len()).unwrap(),
        lsn: end,
        synced: end,
        count: 1,
        is_proof: false,
    };
    change(&mut frame);
    put_frame(
        disk,
        &name,
        at + usize::try_from(last.frame_bytes()).unwrap(),
        frame,
        payload,
    );
}

pub(crate) fn end(disk: &SimDisk) -> Lsn {
    verify_disk(disk, &mut Recovered::default()).end_lsn
}

pub(crate) fn set_control(disk: &SimDisk, change: impl FnOnce(&mut Control)) {
    let mut control = Control::decode(&disk.bytes(Dir::Root, "control").unwrap()).unwrap();
    change(&mut control);
    disk.change(Dir::Root, "control", |bytes| *bytes = control.encode());
}

/// Checks the row, then starts a node. A refusal must change nothing. A start must recover every record below L.
pub(crate) fn expect(what: &str, disk: &SimDisk, model: &Model, row: Row) {
    let before = disk.contents();
    let mut read = Recovered::default();
    let report = verify_disk(disk, &mut read);
    assert_eq!(report.row, row, "{what}: {:#?}", report.findings);
    assert_eq!(disk.contents(), before, "{what}: verification changed the disk");
    if row.refuses() || row.truncates() {
        assert!(report.reasons().next().is_some(), "{what}: no reason is given");
    }
    let started = Node::start(disk, Syncs::EachGroup, 99);
    assert_eq!(started.is_ok(), !row.refuses(), "{what}");
    if row.refuses() {
        assert_eq!(disk.contents(), before, "{what}: a refusal changed something");
        return;
    }
    for (lsn, bytes) in model.records.range(..report.end_lsn) {
        if report
            .snapshot
            .as_ref()
            .is_none_or(|snapshot| *lsn >= snapshot.header.start_lsn)
        {
            assert_eq!(read.records.get(lsn), Some(bytes), "{what}: record {lsn}");
        }
    }
    // The next start must find a clean log.
    drop(started);
    disk.kill();
    let again = verify_disk(disk, &mut Recovered::default());
    assert!(
        matches!(again.row, Row::IntactAfterShutdown | Row::IntactWithoutShutdown),
        "{what}: after the start {:?} {:#?}",
        again.row,
        again.findings
    );
    disk.power_loss(&mut |_| 0);
    let again = verify_disk(disk, &mut Recovered::default());
    assert!(
        matches!(again.row, Row::IntactAfterShutdown | Row::IntactWithoutShutdown),
        "{what}: after a power loss {:?} {:#?}",
        again.row,
        again.findings
    );
    assert!(again.end_lsn > report.end_lsn, "{what}: EpochStart is on disk");
}

pub(crate) fn case(what: &str, clean: bool, row: Row, damage: impl FnOnce(&SimDisk)) {
    let (disk, model) = log(clean);
    damage(&disk);
    expect(what, &disk, &model, row);
}

pub(crate) fn newest(disk: &SimDisk) -> String {
    segments(disk).pop().unwrap()
}

/// Where the last frame of the newest segment ends.
pub(crate) fn used(disk: &SimDisk) -> usize {
    let (at, last) = *frames(disk, &newest(disk)).last().unwrap();
    at + usize::try_from(last.frame_bytes()).unwrap()
}
