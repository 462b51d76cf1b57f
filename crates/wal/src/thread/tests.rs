//! Tests with a real wal thread.

use std::cell::RefCell;
use std::sync::mpsc;

use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::*;
use crate::batch::Placement;
use crate::storage::sim::SimDisk;
use crate::storage::{Dir, DiskStorage};
use crate::testing::{TestLog, parse_log};

/// Acts as the core loop, with two alternating buffers. Checks that every record is reported once and in order.
fn run_under_load<S: Storage>(storage: &S, records: u64) {
    let TestLog {
        writer,
        mut batch,
        mut housekeeper,
        ..
    } = TestLog::create(storage);
    let (sender, events) = mpsc::channel();
    let wal = WalThread::spawn(
        writer,
        move |event| sender.send(event).unwrap(),
        |reason| panic!("fatal: {reason}"),
    )
    .unwrap();
    let mut left = records;
    let mut free = true;
    let mut buffer = vec![1; 9];
    let mut acknowledged = 0;
    let mut last = Lsn::ZERO;
    while acknowledged < records {
        while left > 0 && batch.open_bytes() < 1500 {
            let value = left.to_le_bytes();
            let record = Record::StringPut {
                key: b"key",
                deadline: Deadline::NONE,
                value: &value,
            };
            match batch.reserve(record.encoded_len()) {
                Ok(()) => batch.append(UnixMs::new(records - left), 0, &record),
                Err(crate::batch::NotReserved::GroupFull) => break,
                Err(crate::batch::NotReserved::NeedsSpare { bytes }) => {
                    let spare = RefCell::new(None);
                    let made = |event| drop(spare.replace(Some(event)));
                    housekeeper
                        .handle(crate::housekeeping::Task::MakeSpare { bytes }, &made)
                        .unwrap();
                    match spare.into_inner() {
                        Some(crate::housekeeping::TaskEvent::SpareReady(spare)) => batch.spare_ready(spare),
                        other => panic!("{other:?}"),
                    }
                    continue;
                }
            };
            left -= 1;
        }
        if free && let Some(group) = batch.take(std::mem::take(&mut buffer)) {
            if group.placement != Placement::Here {
                assert!(group.first > Lsn::ZERO);
            }
            wal.send(Job::Group(group));
            free = false;
        }
        match events.recv().unwrap() {
            WalEvent::Progress {
                written,
                synced,
                buffer: back,
                records,
                ..
            } => {
                assert!(synced <= written && last <= written, "positions never go back");
                assert_eq!(synced, written);
                last = written;
                acknowledged += u64::from(records);
                if let Some(back) = back {
                    buffer = back;
                    free = true;
                }
            }
            other => panic!("{other:?}"),
        }
    }
    wal.send(Job::ShutDown);
    let closed = events.iter().find(|event| matches!(event, WalEvent::Closed(_)));
    assert!(matches!(closed, Some(WalEvent::Closed(Ok(())))), "{closed:?}");
    wal.join();
    assert_eq!(last, batch.appended());
}

#[test]
fn double_buffering_loses_no_record() {
    let disk = SimDisk::new();
    run_under_load(&disk.storage(), 4000);
    let log = parse_log(&disk);
    assert!(log.len() > 10);
    let ends: Vec<Lsn> = log
        .iter()
        .map(|(_, segment)| segment.as_ref().unwrap().end)
        .collect();
    let firsts: Vec<Lsn> = log.iter().map(|(first, _)| *first).collect();
    assert_eq!(
        ends[..ends.len() - 1],
        firsts[1..],
        "no record is missing between two segments"
    );
    assert_eq!(ends.last(), Some(&Lsn::new(4000 * (24 + 7 + 8 + 12))));
}

#[test]
fn the_real_disk_under_load() {
    let directory = tempfile::tempdir().unwrap();
    run_under_load(&DiskStorage::open(directory.path()).unwrap(), 500);
    let names = DiskStorage::open(directory.path())
        .unwrap()
        .list(Dir::Wal)
        .unwrap();
    assert!(names.len() > 3, "{names:?}");
}

#[test]
fn a_failed_sync_is_reported_once_and_stops_the_thread() {
    let disk = SimDisk::new();
    let TestLog {
        writer, mut batch, ..
    } = TestLog::create(&disk.storage());
    let (sender, receiver) = mpsc::channel();
    let events = sender.clone();
    let wal = WalThread::spawn(
        writer,
        move |event| events.send(format!("{event:?}")).unwrap(),
        move |reason| sender.send(format!("fatal: {reason}")).unwrap(),
    )
    .unwrap();
    batch.reserve(24).unwrap();
    batch.append(UnixMs::new(1), 0, &Record::Clock);
    disk.fail_sync_at(1, 0);
    wal.send(Job::Group(batch.take(Vec::new()).unwrap()));
    let messages: Vec<String> = receiver.iter().collect();
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(messages[0].starts_with("fatal: sync of wal/"), "{messages:?}");
    wal.send(Job::WriteProof);
    wal.join();
}
