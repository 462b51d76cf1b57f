//! The events and retries of the worker, under a manual clock.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use super::*;
use crate::storage::sim::{SimDisk, SimStorage};
use crate::testing::{TestLog, parse_control};

/// A worker on a simulated disk, with `now` as its clock.
struct Fixture {
    disk: SimDisk,
    batch: crate::batch::Batch,
    worker: Worker<SimStorage, Box<dyn Fn() -> Duration>>,
    now: Rc<RefCell<Duration>>,
    events: RefCell<Vec<WalEvent>>,
}

impl Fixture {
    fn new() -> Fixture {
        let disk = SimDisk::new();
        let TestLog { writer, batch, .. } = TestLog::create(&disk.storage());
        let now = Rc::new(RefCell::new(Duration::ZERO));
        let clock = Rc::clone(&now);
        let worker = Worker::new(
            writer,
            Box::new(move || *clock.borrow()) as Box<dyn Fn() -> Duration>,
        );
        Fixture {
            disk,
            batch,
            worker,
            now,
            events: RefCell::new(Vec::new()),
        }
    }

    fn group(&mut self) -> Job {
        let record = Record::StringPut {
            key: b"k",
            deadline: Deadline::NONE,
            value: b"v",
        };
        self.batch.reserve(record.encoded_len()).unwrap();
        self.batch.append(UnixMs::new(1), 0, &record);
        Job::Group(self.batch.take(Vec::new()).unwrap())
    }

    fn submit(&mut self, job: Job) -> Result<(), String> {
        self.worker
            .handle(job, &|event| self.events.borrow_mut().push(event))
    }

    fn write(&mut self) -> Result<(), String> {
        let job = self.group();
        self.submit(job)
    }

    /// Sets the clock to `ms` and runs a retry that is due.
    fn at(&mut self, ms: u64) -> Result<(), String> {
        *self.now.borrow_mut() = Duration::from_millis(ms);
        self.worker
            .retry_if_due(&|event| self.events.borrow_mut().push(event))
    }

    /// Drains the events and formats them.
    fn events(&self) -> Vec<String> {
        let describe = |event: WalEvent| match event {
            WalEvent::Progress {
                written,
                synced,
                buffer,
                records,
                sync_usec,
            } => {
                let kind = if buffer.is_some() { "group" } else { "sync" };
                assert_eq!(records > 0, buffer.is_some());
                assert_eq!(sync_usec.is_some(), written == synced);
                format!("{kind} {written} {synced}")
            }
            WalEvent::ProofWritten { synced } => format!("proven {synced}"),
            WalEvent::WriteFailed { .. } => "failed".to_owned(),
            WalEvent::Resumed => "resumed".to_owned(),
            WalEvent::Closed(result) => format!("closed {}", result.is_ok()),
        };
        self.events.take().into_iter().map(describe).collect()
    }
}

const RECORD: u64 = 24 + 5 + 8 + 5;

#[test]
fn groups_queued_together_share_one_sync() {
    let mut fixture = Fixture::new();
    let (mut first, second) = (fixture.group(), fixture.group());
    let Job::Group(group) = &mut first else {
        unreachable!("a group was made")
    };
    group.followed = true;
    fixture.submit(first).unwrap();
    fixture.submit(second).unwrap();
    assert_eq!(
        fixture.events(),
        [format!("group {RECORD} 0"), format!("group {0} {0}", 2 * RECORD)],
        "the first group must be reported as unsynced"
    );
}

#[test]
fn a_reader_learns_of_a_write_before_its_sync() {
    let mut fixture = Fixture::new();
    let Job::Group(mut group) = fixture.group() else {
        unreachable!("a group was made")
    };
    group.has_reader = true;
    fixture.submit(Job::Group(group)).unwrap();
    assert_eq!(
        fixture.events(),
        [format!("sync {RECORD} 0"), format!("group {RECORD} {RECORD}")]
    );
}

#[test]
fn a_failed_write_syncs_the_groups_before_it() {
    let mut fixture = Fixture::new();
    let (mut first, second) = (fixture.group(), fixture.group());
    let Job::Group(group) = &mut first else {
        unreachable!("a group was made")
    };
    group.followed = true;
    fixture.submit(first).unwrap();
    fixture.disk.fail_writes(0, io::ErrorKind::StorageFull);
    fixture.submit(second).unwrap();
    assert_eq!(
        fixture.events(),
        [
            format!("group {RECORD} 0"),
            format!("sync {RECORD} {RECORD}"),
            "failed".to_owned()
        ]
    );
    fixture.disk.heal_writes();
    fixture.at(50).unwrap();
    assert_eq!(
        fixture.events(),
        ["resumed".to_owned(), format!("group {0} {0}", 2 * RECORD)]
    );
}

#[test]
fn every_group_is_synced_before_its_report() {
    let mut fixture = Fixture::new();
    fixture.write().unwrap();
    fixture.write().unwrap();
    assert_eq!(
        fixture.events(),
        [
            format!("group {0} {0}", RECORD),
            format!("group {0} {0}", 2 * RECORD)
        ]
    );
    assert_eq!(fixture.worker.retry_in(), None);
}

#[test]
fn a_proof_frame_follows_the_sync_of_its_group_and_is_synced_itself() {
    let mut fixture = Fixture::new();
    fixture.write().unwrap();
    assert!(fixture.batch.take_proof());
    fixture.disk.start_trace();
    fixture.submit(Job::WriteProof).unwrap();
    let operations: Vec<String> = fixture
        .disk
        .trace()
        .iter()
        .map(|line| line[..5].to_owned())
        .collect();
    assert_eq!(operations, ["write", "sync "]);
    assert_eq!(fixture.events()[1], format!("proven {RECORD}"));
}

#[test]
fn a_failed_write_is_retried_every_50_ms_and_an_io_error_is_fatal_after_10_s() {
    let mut fixture = Fixture::new();
    fixture.disk.fail_writes(0, io::ErrorKind::StorageFull);
    fixture.write().unwrap();
    assert_eq!(fixture.events(), ["failed"]);
    assert!(fixture.worker.retry_in().is_some());
    assert_eq!(fixture.worker.retry_in(), Some(RETRY_EVERY));
    fixture.at(49).unwrap();
    fixture.at(50).unwrap();
    assert_eq!(
        fixture.events(),
        Vec::<String>::new(),
        "a failure is reported once"
    );
    fixture.disk.heal_writes();
    fixture.at(99).unwrap();
    assert!(fixture.worker.retry_in().is_some());
    fixture.at(100).unwrap();
    assert_eq!(
        fixture.events(),
        ["resumed".to_owned(), format!("group {RECORD} {RECORD}")]
    );

    fixture.disk.fail_writes(0, io::ErrorKind::Other);
    fixture.write().unwrap();
    for ms in (150..10_100).step_by(50) {
        fixture.at(ms).unwrap();
    }
    assert_eq!(fixture.events(), ["failed"]);
    let reason = fixture.at(10_100).unwrap_err();
    assert!(reason.contains("10 seconds"), "{reason}");
    assert_eq!(fixture.events(), Vec::<String>::new());
}

#[test]
fn a_full_disk_is_retried_without_limit() {
    for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
        let mut fixture = Fixture::new();
        fixture.disk.fail_writes(0, kind);
        fixture.write().unwrap();
        fixture.at(3_600_000).unwrap();
        fixture.disk.heal_writes();
        fixture.at(3_600_050).unwrap();
        assert_eq!(fixture.events()[..2], ["failed", "resumed"]);
    }
}

#[test]
fn after_a_failed_sync_there_is_no_event() {
    let mut fixture = Fixture::new();
    fixture.write().unwrap();
    fixture.events();
    fixture.disk.fail_sync_at(1, 3);
    assert!(fixture.write().unwrap_err().contains("sync of wal/"));
    assert_eq!(fixture.events(), Vec::<String>::new());
    assert_eq!(parse_control(&fixture.disk).clean_end, None);
}

#[test]
fn shutdown_writes_the_clean_mark_or_reports_the_error() {
    let mut fixture = Fixture::new();
    fixture.write().unwrap();
    fixture.submit(Job::ShutDown).unwrap();
    assert_eq!(fixture.events()[1..], ["closed true"]);
    assert!(fixture.worker.is_closed());
    assert_eq!(
        parse_control(&fixture.disk).clean_end,
        Some(fixture.worker.writer.written())
    );

    let mut fixture = Fixture::new();
    fixture.write().unwrap();
    fixture.disk.fail_writes(0, io::ErrorKind::StorageFull);
    fixture.submit(Job::ShutDown).unwrap();
    assert_eq!(fixture.events()[1..], ["closed false"]);
    assert_eq!(parse_control(&fixture.disk).clean_end, None);
}
