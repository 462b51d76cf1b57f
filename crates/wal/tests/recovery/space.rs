//! Starts on a full disk, sparse files, and live directories.
//!
//! A start without enough space must report the bytes it needs and leave the log unchanged.

use crate::node::{Model, Node, Recovered, Syncs, begin, begin_key, entropy, verify_disk};
use idem_protocol::UnixMs;
use idem_wal::batch::COMPLETION_BYTES;
use idem_wal::recovery::{NullSink, OpenError, OpenParams, Row, Verdict, VerifyOptions, open, verify_log};
use idem_wal::storage::sim::{SimDisk, SplitMix};
use idem_wal::storage::{Dir, DiskStorage};

/// A log whose only segment is nearly full, followed by `junk` bytes of junk.
fn full_log(junk: usize) -> SimDisk {
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut node = Node::start(&disk, Syncs::EachGroup, 7).unwrap();
    node.note_start(&mut model, &disk);
    // After this record, another EpochStart does not fit the segment.
    let key = begin_key(1, 1_750);
    node.group(&mut model, &[begin(&key)]).unwrap();
    drop(node);
    let name = disk
        .names(Dir::Wal)
        .into_iter()
        .find(|name| name.ends_with(".wal"))
        .unwrap();
    let bytes = disk.bytes(Dir::Wal, &name).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut rng = SplitMix(3);
    disk.change(Dir::Wal, &name, |bytes| {
        let at = used.next_multiple_of(8);
        bytes.resize(bytes.len().max(at + junk), 0);
        for byte in &mut bytes[at..at + junk] {
            *byte = 1 + u8::try_from(rng.below(200)).unwrap();
        }
    });
    disk.settle();
    disk.kill();
    disk
}

fn open_disk(disk: &SimDisk) -> Result<(), OpenError> {
    let options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    let report = verify_log(&disk.storage(), &options, &mut NullSink);
    assert!(report.verdict.starts());
    let params = OpenParams {
        now: UnixMs::new(9_999),
        segment_bytes: crate::node::SEGMENT_BYTES,
        entropy: entropy(5),
    };
    open(&disk.storage(), report, params).map(|_| ())
}

#[test]
fn a_start_without_space_reports_the_bytes_and_changes_nothing() {
    for junk in [0, 100] {
        let image = full_log(junk).image();
        let mut started = false;
        let mut refusals = std::collections::BTreeSet::new();
        for space in (0..16_000).step_by(64) {
            let disk = SimDisk::from_image(&image);
            let mut before = disk.contents();
            disk.set_space(Some(space));
            match open_disk(&disk) {
                Ok(()) => started = true,
                Err(OpenError::NoSpace { what, bytes, .. }) => {
                    assert!(!started, "failed with {space} bytes after succeeding with fewer");
                    assert!(bytes > 0, "{what}: the error must report a size");
                    refusals.insert(what);
                    let mut after = disk.contents();
                    // A failed start may create or remove spares.
                    before.retain(|(_, name), _| !name.starts_with("spare-"));
                    after.retain(|(_, name), _| !name.starts_with("spare-"));
                    assert_eq!(after, before, "junk {junk}, {space} bytes of space");
                }
                Err(other) => panic!("junk {junk}, {space} bytes of space: {other}"),
            }
        }
        assert!(started, "the start must succeed with enough space");
        assert!(!refusals.is_empty(), "the start must fail without space");
    }
}

#[test]
fn a_start_on_a_full_disk_reuses_its_spares() {
    let dirty = vec![0xA5; usize::try_from(crate::node::SEGMENT_BYTES).unwrap()];
    // EpochStart takes one spare. With junk, the other spare is removed to make room for the cut file.
    for (junk, spares_left) in [(0, 1), (100, 0)] {
        let disk = full_log(junk);
        disk.put(Dir::Wal, "spare-7", &dirty);
        disk.put(Dir::Wal, "spare-8", &dirty);
        disk.set_space(Some(0));
        disk.start_trace();
        let mut node = Node::start(&disk, Syncs::EachGroup, 5).unwrap();
        assert!(
            !disk
                .trace()
                .iter()
                .any(|line| line.starts_with("create wal/spare"))
        );
        assert_eq!(node.batch.spares(), spares_left);
        let mut model = Model::default();
        for _ in 0..=spares_left {
            node.group(&mut model, &[begin(&begin_key(2, 1_500))]).unwrap();
        }
        node.shut_down(&mut model).unwrap();
        disk.power_loss(&mut |_| 0);
        let report = verify_disk(&disk, &mut Recovered::default());
        assert_eq!(
            (report.row, report.end_lsn),
            (Row::IntactAfterShutdown, model.survives_power_loss)
        );
    }
}

/// EpochStart rotates into the only spare. Another program would take the space of any removed file.
#[test]
fn a_crash_at_any_step_of_a_rotation_keeps_the_spare() {
    let disk = full_log(0);
    disk.put(
        Dir::Wal,
        "spare-7",
        &vec![0xA5; usize::try_from(crate::node::SEGMENT_BYTES).unwrap()],
    );
    let image = disk.image();
    let end = verify_disk(&disk, &mut Recovered::default()).end_lsn;
    let mut interrupted = 0;
    for (step, loses_power) in (0..).flat_map(|step| [(step, false), (step, true)]) {
        let disk = SimDisk::from_image(&image);
        disk.crash_after(step);
        if open_disk(&disk).is_ok() {
            break;
        }
        if loses_power {
            disk.power_loss_seeded(step);
        } else {
            disk.kill();
        }
        interrupted += usize::from(disk.bytes(Dir::Wal, "new.tmp").is_some());
        disk.start_trace();
        open_disk(&disk).unwrap();
        let trace = disk.trace();
        assert!(
            !trace.iter().any(|line| line.starts_with("create wal/spare")),
            "{trace:?}"
        );
        disk.power_loss(&mut |_| 0);
        let report = verify_disk(&disk, &mut Recovered::default());
        assert!(
            report.row == Row::IntactWithoutShutdown && report.end_lsn > end,
            "step {step}"
        );
    }
    assert!(interrupted > 0);
}

#[test]
fn a_start_gives_up_the_completion_spare_last() {
    let disk = full_log(100);
    let regular = crate::node::SEGMENT_BYTES;
    for (name, bytes) in [
        ("spare-1", regular),
        ("spare-2", COMPLETION_BYTES),
        ("spare-3", regular),
    ] {
        disk.put(Dir::Wal, name, &vec![0xA5; usize::try_from(bytes).unwrap()]);
    }
    disk.set_space(Some(0));
    let node = Node::start(&disk, Syncs::EachGroup, 5).unwrap();
    assert_eq!(
        (node.batch.spares(), node.batch.wants_completion_spare()),
        (1, None)
    );
    assert!(!disk.bytes(Dir::Wal, "spare-2").unwrap().contains(&0xA5));
}

#[test]
fn a_new_directory_without_space_reports_the_bytes() {
    let disk = SimDisk::new();
    disk.set_space(Some(1000));
    assert!(
        matches!(open_disk(&disk), Err(OpenError::NoSpace { bytes, .. }) if bytes == crate::node::SEGMENT_BYTES)
    );
    assert!(disk.names(Dir::Wal).is_empty(), "{:?}", disk.names(Dir::Wal));
    disk.set_space(None);
    open_disk(&disk).unwrap();
}

#[test]
fn a_live_verdict_ends_at_the_newest_synced_mark() {
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut node = Node::start(&disk, Syncs::AtRotation, 7).unwrap();
    node.note_start(&mut model, &disk);
    let options = VerifyOptions {
        live: true,
        ..VerifyOptions::default()
    };
    for number in 0..40 {
        let key = begin_key(number, 10);
        node.group(&mut model, &[begin(&key)]).unwrap();
        if number % 5 == 0 {
            node.sync(&mut model).unwrap();
        }
        let report = verify_log(&disk.storage(), &options, &mut NullSink);
        assert!(report.live);
        assert_eq!(report.verdict, Verdict::Clean);
        assert!(
            report.end_lsn <= node.writer.synced(),
            "the verdict must not cover unsynced records"
        );
        // A write in progress is not a finding.
        let name = disk
            .names(Dir::Wal)
            .into_iter()
            .rfind(|name| name.ends_with(".wal"))
            .unwrap();
        let other = SimDisk::from_image(&disk.image());
        let used = other
            .bytes(Dir::Wal, &name)
            .unwrap()
            .iter()
            .rposition(|byte| *byte != 0)
            .unwrap();
        other.change(Dir::Wal, &name, |bytes| bytes[used - 20..].fill(0));
        let torn = verify_log(&other.storage(), &options, &mut NullSink);
        if node.writer.synced() < node.writer.written() {
            assert_eq!(torn.verdict, Verdict::Clean, "{:?}", torn.findings);
            assert!(torn.reasons().next().is_none());
        }
    }
    // Damage below the newest synced mark is reported in a live directory too.
    let name = disk.names(Dir::Wal)[0].clone();
    disk.flip(Dir::Wal, &name, 4096 + 60, 1);
    assert_eq!(
        verify_log(&disk.storage(), &options, &mut NullSink).row,
        Row::DurableDataLost
    );
    assert_eq!(
        verify_disk(&disk, &mut Recovered::default()).row,
        Row::DurableDataLost
    );
}

/// The segment has junk far after L, with holes in between.
#[test]
fn the_copy_of_a_sparse_tail_is_sparse() {
    use std::os::unix::fs::{FileExt, MetadataExt};
    let directory = tempfile::tempdir().unwrap();
    let storage = DiskStorage::open(directory.path()).unwrap();
    let start = || {
        let options = VerifyOptions {
            retain_tail: true,
            ..VerifyOptions::default()
        };
        let report = verify_log(&storage, &options, &mut NullSink);
        let params = OpenParams {
            now: UnixMs::new(9_999),
            segment_bytes: crate::node::SEGMENT_BYTES,
            entropy: entropy(5),
        };
        let row = report.row;
        let end = report.end.as_ref().map(|end| end.offset);
        open(&storage, report, params).unwrap();
        (row, end)
    };
    assert_eq!(start().0, Row::New);
    let wal = directory.path().join("wal");
    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(wal.join("00000000000000000000.wal"))
        .unwrap();
    const BYTES: u64 = 64 << 20;
    file.write_all_at(b"junk", BYTES - 4).unwrap();
    file.write_all_at(b"more of it", BYTES / 2).unwrap();
    let (row, end) = start();
    assert_eq!(row, Row::JunkWithoutShutdown);
    let names = std::fs::read_dir(&wal)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let copy = names
        .into_iter()
        .find(|path| path.extension().is_some_and(|end| end == "bin"))
        .unwrap();
    let bytes = std::fs::read(&copy).unwrap().split_off(4096);
    let at = |offset: u64| usize::try_from(offset - end.unwrap()).unwrap();
    assert_eq!(bytes.len(), at(BYTES));
    let mut expected = vec![0; bytes.len()];
    expected[at(BYTES - 4)..].copy_from_slice(b"junk");
    expected[at(BYTES / 2)..at(BYTES / 2 + 10)].copy_from_slice(b"more of it");
    assert!(bytes == expected);
    let allocated = std::fs::metadata(&copy).unwrap().blocks() * 512;
    assert!(allocated < 1 << 20, "{allocated}");
}
