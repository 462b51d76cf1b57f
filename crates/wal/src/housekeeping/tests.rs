use std::cell::RefCell;
use std::sync::mpsc;

use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::{Record, segment_name};
use idem_protocol::{Deadline, UnixMs};

use super::*;
use crate::snapshot::SnapshotWriter;
use crate::storage::sim::{SimDisk, SimStorage};
use crate::testing::{CLUSTER, SEGMENT_BYTES, TestLog, parse_control};

fn new_log() -> (SimDisk, TestLog<SimStorage>) {
    let disk = SimDisk::new();
    let log = TestLog::create(&disk.storage());
    (disk, log)
}

fn handle(log: &mut TestLog<SimStorage>, task: Task) -> Result<Vec<TaskEvent>, String> {
    let events = RefCell::new(Vec::new());
    log.housekeeper
        .handle(task, &|event| events.borrow_mut().push(event))?;
    Ok(events.into_inner())
}

/// Writes a one-key snapshot at the end of the log, and returns the task that publishes it.
fn snapshot(disk: &SimDisk, log: &TestLog<SimStorage>) -> Task {
    let at = log.batch.appended();
    let mut item = Vec::new();
    Record::StringPut {
        key: b"k",
        deadline: Deadline::NONE,
        value: b"v",
    }
    .encode(at, UnixMs::new(5), 0, &mut item);
    let mut writer = SnapshotWriter::begin(disk.storage(), CLUSTER, at).unwrap();
    writer.items(&item).unwrap();
    let trailer = SnapshotTrailer {
        end_lsn: at,
        log_time: UnixMs::new(1000),
        databases: vec![(0, 1)],
        ..SnapshotTrailer::default()
    };
    let finished = writer.finish(&trailer).unwrap();
    Task::PublishSnapshot {
        temporary: finished.temporary,
        start: finished.start,
        end: finished.end,
    }
}

#[test]
fn a_spare_is_zeroed_and_synced_before_it_is_announced() {
    let (disk, mut log) = new_log();
    disk.start_trace();
    let events = handle(&mut log, Task::MakeSpare { bytes: 10_000 }).unwrap();
    assert_eq!(
        events,
        [TaskEvent::SpareReady(Spare {
            number: 0,
            bytes: 10_000
        })]
    );
    assert_eq!(
        disk.trace(),
        [
            "create wal/spare-0",
            "write wal/spare-0 0+10000",
            "sync wal/spare-0"
        ]
    );
    assert_eq!(disk.bytes(Dir::Wal, "spare-0"), Some(vec![0; 10_000]));
    let events = handle(&mut log, Task::MakeSpare { bytes: 10 }).unwrap();
    assert_eq!(events, [TaskEvent::SpareReady(Spare { number: 1, bytes: 10 })]);
}

#[test]
fn a_failed_spare_releases_its_space_and_can_be_retried() {
    let (disk, mut log) = new_log();
    disk.set_space(Some(6000));
    for _ in 0..3 {
        let events = handle(&mut log, Task::MakeSpare { bytes: 10_000 }).unwrap();
        assert!(
            matches!(events[..], [TaskEvent::SpareFailed { bytes: 10_000, .. }]),
            "{events:?}"
        );
        assert_eq!(disk.names(Dir::Wal), [segment_name(Lsn::ZERO)]);
        assert_eq!(disk.storage().available_bytes().unwrap(), 6000);
    }
    disk.set_space(Some(10_000));
    let events = handle(&mut log, Task::MakeSpare { bytes: 10_000 }).unwrap();
    assert!(matches!(events[..], [TaskEvent::SpareReady(_)]), "{events:?}");
}

#[test]
fn a_failed_sync_in_any_task_is_fatal() {
    for nth in 1..=3 {
        let (disk, mut log) = new_log();
        log.write(10).unwrap();
        let task = snapshot(&disk, &log);
        disk.fail_sync_at(nth, 1);
        assert!(handle(&mut log, task).is_err(), "sync {nth}");
    }
    let (disk, mut log) = new_log();
    disk.fail_sync_at(1, 1);
    assert!(handle(&mut log, Task::MakeSpare { bytes: 10 }).is_err());
}

#[test]
fn publication_is_durable_before_old_files_are_removed() {
    let (disk, mut log) = new_log();
    // Each record fills a segment. Segments below the older of two snapshots are obsolete.
    for (round, removed_segments) in [0, 3, 3].into_iter().enumerate() {
        for _ in 0..3 {
            log.write(3900).unwrap();
        }
        log.writer.sync().unwrap();
        let task = snapshot(&disk, &log);
        let start = log.batch.appended();
        disk.start_trace();
        let events = handle(&mut log, task).unwrap();
        assert_eq!(
            events,
            [TaskEvent::SnapshotPublished {
                start,
                removed_segments
            }],
            "round {round}"
        );
        assert_eq!(parse_control(&disk).newest_snapshot, Some(start));
        let trace = disk.trace();
        let position = |prefix: &str| trace.iter().position(|line| line.starts_with(prefix)).unwrap();
        assert!(
            position("rename snap/") < position("sync dir snap")
                && position("sync dir snap") < position("write control")
        );
        if let Some(first_removal) = trace.iter().position(|line| line.starts_with("remove")) {
            assert!(trace.iter().rposition(|line| line == "sync control").unwrap() < first_removal);
        }
    }
    assert_eq!(disk.names(Dir::Snap).len(), 2);
}

/// After a crash at any step, the control file records an existing, valid snapshot. The log is complete from the older
/// of two valid snapshots on.
#[test]
fn publication_may_be_interrupted_anywhere() {
    let prepared = || {
        let (disk, mut log) = new_log();
        for round in 0..3 {
            log.write(3900).unwrap();
            log.write(3900).unwrap();
            log.writer.sync().unwrap();
            let task = snapshot(&disk, &log);
            if round == 2 {
                return (disk, log, task);
            }
            handle(&mut log, task).unwrap();
        }
        unreachable!("the last round returns")
    };
    for crash_after in 0.. {
        let (disk, mut log, task) = prepared();
        disk.settle();
        disk.crash_after(crash_after);
        let done = handle(&mut log, task).is_ok() && !disk.is_crashed();
        for seed in 0..30 {
            let after = SimDisk::from_image(&disk.image());
            after.power_loss_seeded(seed);
            let storage = after.storage();
            let is_valid = |start| {
                snapshot::read(&storage, &snapshot_name(start), Some(CLUSTER), &mut |_, _| {}).is_ok()
            };
            let [segments, starts] = [Dir::Wal, Dir::Snap].map(|dir| list_lsns(&storage, dir).unwrap());
            assert!(
                starts.iter().copied().all(is_valid),
                "published snapshots are valid"
            );
            assert!(starts.len() >= 2, "{starts:?}");
            assert!(starts.contains(&parse_control(&after).newest_snapshot.unwrap()));
            assert!(
                segments[0] <= starts[starts.len() - 2],
                "the older snapshot's log is there"
            );
        }
        if done {
            return;
        }
    }
}

#[test]
fn a_damaged_snapshot_does_not_allow_segment_removal() {
    let (disk, mut log) = new_log();
    let mut starts = Vec::new();
    for _ in 0..2 {
        log.write(3900).unwrap();
        log.write(3900).unwrap();
        let task = snapshot(&disk, &log);
        let name = snapshot_name(log.batch.appended());
        let Task::PublishSnapshot { temporary, .. } = task else {
            panic!("{task:?}")
        };
        disk.storage().rename(Dir::Snap, &temporary, &name).unwrap();
        disk.settle();
        starts.push(name);
    }
    disk.flip(Dir::Snap, &starts[0], 50, 1);
    let end = log.batch.appended();
    let before = disk.contents();
    assert_eq!(handle(&mut log, Task::Retain { end }).unwrap(), []);
    assert!(disk.contents() == before, "one valid snapshot is not enough");
    disk.flip(Dir::Snap, &starts[0], 50, 1);
    assert_eq!(
        handle(&mut log, Task::Retain { end }).unwrap(),
        [TaskEvent::SegmentsRemoved]
    );
    assert!(disk.names(Dir::Wal).len() < 4 + 1 && !disk.names(Dir::Wal).contains(&segment_name(Lsn::ZERO)));
}

#[test]
fn lowering_keep_bytes_takes_effect_at_the_next_retention() {
    let (disk, mut log) = new_log();
    handle(&mut log, Task::SetKeepBytes { bytes: 1 << 40 }).unwrap();
    for _ in 0..3 {
        log.write(3900).unwrap();
        log.write(3900).unwrap();
        log.writer.sync().unwrap();
        let task = snapshot(&disk, &log);
        let events = handle(&mut log, task).unwrap();
        assert!(
            matches!(
                events[..],
                [TaskEvent::SnapshotPublished {
                    removed_segments: 0,
                    ..
                }]
            ),
            "{events:?}"
        );
    }
    let before = disk.names(Dir::Wal).len();
    let end = log.batch.appended();
    handle(&mut log, Task::Retain { end }).unwrap();
    assert_eq!(disk.names(Dir::Wal).len(), before);
    handle(&mut log, Task::SetKeepBytes { bytes: 0 }).unwrap();
    handle(&mut log, Task::Retain { end }).unwrap();
    assert!(disk.names(Dir::Wal).len() < before);
}

#[test]
fn publication_and_retention_errors_are_not_fatal() {
    let (disk, mut log) = new_log();
    let missing = Task::PublishSnapshot {
        temporary: "missing".into(),
        start: Lsn::ZERO,
        end: Lsn::ZERO,
    };
    let events = handle(&mut log, missing).unwrap();
    assert!(
        matches!(events[..], [TaskEvent::SnapshotFailed { start: Lsn::ZERO, .. }]),
        "{events:?}"
    );
    disk.fail_list(Dir::Wal);
    let events = handle(&mut log, Task::Retain { end: Lsn::ZERO }).unwrap();
    assert!(matches!(events[..], [TaskEvent::Failed { .. }]), "{events:?}");
    log.write(10).unwrap();
    let task = snapshot(&disk, &log);
    let events = handle(&mut log, task).unwrap();
    assert!(
        matches!(
            events[..],
            [TaskEvent::SnapshotPublished { .. }, TaskEvent::Failed { .. }]
        ),
        "{events:?}"
    );
}

/// The failed snapshot must release its space and must not block a later snapshot at the same lsn.
#[test]
fn a_snapshot_whose_rename_fails_is_removed() {
    let (disk, mut log) = new_log();
    log.write(10).unwrap();
    disk.set_space(Some(100_000));
    for _ in 0..3 {
        let task = snapshot(&disk, &log);
        assert_eq!(disk.names(Dir::Snap).len(), 1);
        disk.fail_renames(io::ErrorKind::StorageFull);
        let events = handle(&mut log, task).unwrap();
        assert!(
            matches!(events[..], [TaskEvent::SnapshotFailed { .. }]),
            "{events:?}"
        );
        assert_eq!(disk.names(Dir::Snap), [""; 0]);
        assert_eq!(disk.storage().available_bytes().unwrap(), 100_000);
        assert_eq!(parse_control(&disk).newest_snapshot, None);
        disk.heal_writes();
    }
    let task = snapshot(&disk, &log);
    let events = handle(&mut log, task).unwrap();
    assert!(
        matches!(events[..], [TaskEvent::SnapshotPublished { .. }]),
        "{events:?}"
    );
    assert_eq!(disk.names(Dir::Snap), [snapshot_name(log.batch.appended())]);
}

#[test]
fn the_thread_runs_its_tasks_and_stops() {
    let (disk, log) = new_log();
    let (sender, events) = mpsc::channel();
    let params = HousekeepingParams {
        pins: Default::default(),
        keep_bytes: 0,
        first_spare: 9,
    };
    let housekeeper = Housekeeping::spawn(
        disk.storage(),
        log.control.clone(),
        params,
        |took| took,
        move |event| sender.send(event).unwrap(),
        |reason| panic!("{reason}"),
    )
    .unwrap();
    housekeeper.send(Task::MakeSpare { bytes: SEGMENT_BYTES });
    housekeeper.send(Task::Stop);
    let spare = Spare {
        number: 9,
        bytes: SEGMENT_BYTES,
    };
    assert_eq!(events.iter().collect::<Vec<_>>(), [TaskEvent::SpareReady(spare)]);
    housekeeper.join();
}
