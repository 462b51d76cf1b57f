//! The writer on a full, failing or crashing disk.

use std::io;

use super::*;
use crate::segment::create_segment;
use crate::storage::Dir;
use crate::storage::sim::{SimDisk, SimStorage};
use crate::testing::{CLUSTER, NODE, SEGMENT_BYTES, TestLog, parse_control, parse_log};

fn new_log() -> (SimDisk, TestLog<SimStorage>) {
    let disk = SimDisk::new();
    let log = TestLog::create(&disk.storage());
    (disk, log)
}

fn is_fatal<T: std::fmt::Debug>(result: &Result<T, WriteError>) -> bool {
    matches!(result, Err(WriteError::Fatal(_)))
}

#[test]
fn a_failed_write_keeps_the_position_and_can_be_retried() {
    let (disk, mut log) = new_log();
    log.write(10).unwrap();
    disk.short_writes(7);
    log.write(100).unwrap();
    let before = log.writer.written();
    let mut group = log.group(50);
    disk.fail_writes(3, io::ErrorKind::StorageFull);
    for _ in 0..3 {
        assert!(matches!(log.writer.write(&mut group), Err(WriteError::Retry(_))));
        assert_eq!(log.writer.written(), before);
    }
    disk.heal_writes();
    log.writer.write(&mut group).unwrap();
    let parsed = parse_log(&disk).remove(0).1.unwrap();
    assert_eq!(
        (parsed.end, parsed.frames.len(), parsed.zeros),
        (group.end, 3, true)
    );
}

#[test]
fn rotations_and_shutdown_succeed_on_a_full_disk() {
    let (disk, mut log) = new_log();
    log.fill();
    log.make_spare(SEGMENT_BYTES);
    disk.set_space(Some(0));
    log.write(100).unwrap();
    log.write(3950).unwrap();
    assert_eq!(parse_log(&disk).len(), 3);
    log.writer.shut_down().unwrap();
    assert_eq!(parse_control(&disk).clean_end, Some(log.writer.written()));
}

#[test]
fn a_rotation_resumes_after_a_failed_control_update() {
    let (disk, mut log) = new_log();
    log.fill();
    // The write of the segment header succeeds.
    disk.fail_writes(1, io::ErrorKind::StorageFull);
    let mut group = log.group(100);
    for _ in 0..3 {
        assert!(matches!(log.writer.write(&mut group), Err(WriteError::Retry(_))));
        assert_eq!(parse_control(&disk).newest_segment, Some(Lsn::ZERO));
        let (_, newest) = parse_log(&disk).pop().unwrap();
        assert!(
            newest.unwrap().frames.is_empty(),
            "no frame before the control file names its segment"
        );
    }
    disk.heal_writes();
    log.writer.write(&mut group).unwrap();
    let parsed = parse_log(&disk);
    assert_eq!(parsed.len(), 2);
    assert_eq!(parsed[1].1.as_ref().unwrap().end, group.end);
    assert_eq!(parse_control(&disk).newest_segment, Some(group.first));
}

/// After a crash at any step, a segment with a successor is complete. If the new segment has a frame, the control file
/// records that segment.
#[test]
fn a_rotation_may_be_interrupted_anywhere() {
    let prepared = || {
        let (disk, mut log) = new_log();
        log.fill();
        let group = log.group(100);
        (disk, log, group)
    };
    let (disk, mut log, mut group) = prepared();
    let begin = disk.operations();
    log.writer.write(&mut group).unwrap();
    log.writer.sync().unwrap();
    let end = disk.operations() - begin;
    let mut renamed = 0;
    for crash_after in 0..=end {
        let (disk, mut log, mut group) = prepared();
        let filled = log.writer.written();
        disk.crash_after(crash_after);
        let done = log
            .writer
            .write(&mut group)
            .and_then(|()| Ok(log.writer.sync()?))
            .is_ok();
        assert_eq!(done, crash_after >= end);
        for seed in 0..40 {
            let after = SimDisk::from_image(&disk.image());
            match seed {
                0 => after.kill(),
                1 => after.power_loss(&mut |_| 0),
                2 => after.power_loss(&mut |_| usize::MAX),
                _ => after.power_loss_seeded(seed),
            }
            let parsed = parse_log(&after);
            let old = parsed[0].1.as_ref().unwrap();
            if let Some((first, newest)) = parsed.get(1) {
                renamed += 1;
                let newest = newest.as_ref().expect("the header is synced before the rename");
                assert_eq!(
                    (*first, old.end, newest.header.first_lsn),
                    (filled, filled, filled)
                );
                let before = newest.header.predecessor.unwrap();
                assert_eq!((before.end_lsn, before.crc), (old.end, old.crc));
                if !newest.frames.is_empty() || !newest.zeros {
                    assert_eq!(parse_control(&after).newest_segment, Some(filled));
                }
                assert!(!done || newest.end == group.end);
            } else {
                assert!(!done, "a finished rotation is never lost");
                assert_eq!(
                    parse_control(&after).newest_segment,
                    Some(Lsn::ZERO),
                    "the control file records an existing segment"
                );
            }
        }
    }
    assert!(renamed > 100);
}

/// After the failure, the writer does no I/O and its positions do not advance.
#[test]
fn every_failed_sync_is_fatal() {
    let mut failed = 0;
    for nth in 1.. {
        let (disk, mut log) = new_log();
        log.write(10).unwrap();
        log.make_spare(SEGMENT_BYTES);
        log.make_spare(SEGMENT_BYTES);
        disk.fail_sync_at(nth, nth);
        let mut workload = || -> Result<(), WriteError> {
            log.writer.sync()?;
            log.write(10)?;
            log.writer.sync()?;
            log.writer.write_proof()?;
            log.write(3900)?;
            log.write(3000)?;
            log.writer.shut_down()
        };
        let result = workload();
        if result.is_ok() {
            break;
        }
        failed += 1;
        assert!(is_fatal(&result), "sync {nth}: {result:?}");
        let (written, synced) = (log.writer.written(), log.writer.synced());
        disk.start_trace();
        assert!(log.writer.sync().is_err(), "a sync must not be retried");
        assert!(is_fatal(&log.writer.write_proof()) && is_fatal(&log.writer.shut_down()));
        assert_eq!(
            (log.writer.written(), log.writer.synced(), disk.trace()),
            (written, synced, Vec::new())
        );
        disk.power_loss(&mut |_| 0);
        let (_, newest) = parse_log(&disk).pop().unwrap();
        assert!(
            newest.unwrap().end >= synced,
            "sync {nth}: data reported as synced must be durable"
        );
    }
    assert!(failed >= 10, "only {failed} syncs were tested");
}

/// A crash leaves a complete segment or no segment. A full disk leaves no file.
#[test]
fn segment_creation_is_atomic() {
    let header = SegmentHeader {
        format: FORMAT_VERSION,
        node: NODE,
        cluster: CLUSTER,
        first_lsn: Lsn::new(77),
        salt: Salt([3; 8]),
        epoch: Epoch::default(),
        predecessor: None,
    };
    for crash_after in 0.. {
        let disk = SimDisk::new();
        disk.storage().create_dir(Dir::Wal).unwrap();
        disk.settle();
        disk.crash_after(crash_after);
        let done = create_segment(&disk.storage(), &header, SEGMENT_BYTES).is_ok();
        for seed in 0..30 {
            let after = SimDisk::from_image(&disk.image());
            after.power_loss_seeded(seed);
            match parse_log(&after).pop() {
                None => assert!(!done),
                Some((_, segment)) => {
                    let segment = segment.expect("a named segment has its header");
                    assert!(segment.header == header && segment.zeros && segment.frames.is_empty());
                }
            }
        }
        if done {
            break;
        }
    }
    let disk = SimDisk::new();
    disk.storage().create_dir(Dir::Wal).unwrap();
    disk.set_space(Some(SEGMENT_BYTES - 1));
    assert!(matches!(
        create_segment(&disk.storage(), &header, SEGMENT_BYTES),
        Err(WriteError::Retry(_))
    ));
    assert_eq!(disk.names(Dir::Wal), Vec::<String>::new());
}
