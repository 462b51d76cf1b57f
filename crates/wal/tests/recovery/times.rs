//! `log_time` in a report is the time at `end_lsn`, also for damaged and live logs.

use crate::node::{Model, Node, Syncs, begin, begin_key};
use idem_protocol::{Lsn, UnixMs};
use idem_wal::reader::{LogReader, LogStep, frame_records};
use idem_wal::recovery::{LogReport, NullSink, VerifyOptions, verify_log};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use crate::logs::*;

/// End and time of each record.
fn ends(disk: &SimDisk) -> Vec<(Lsn, UnixMs)> {
    let mut reader = LogReader::open(&disk.storage(), Lsn::ZERO).unwrap();
    let mut found = Vec::new();
    while let LogStep::Frame { file, frame } = reader.next_step().unwrap() {
        found.extend(frame_records(file, frame).map(|record| (record.raw.end(), record.raw.time)));
    }
    found
}

fn check(what: &str, report: &LogReport, first: Lsn, ends: &[(Lsn, UnixMs)]) {
    let read = ends
        .iter()
        .rfind(|(end, _)| *end <= report.end_lsn && *end > first);
    let expected = read.map_or(UnixMs::ZERO, |(_, time)| *time);
    assert_eq!(
        report.log_time, expected,
        "{what}: {:?} at {}",
        report.row, report.end_lsn
    );
}

#[test]
fn log_time_is_the_time_of_the_last_record_before_the_damage() {
    let (whole, _) = log_with_snapshots();
    let ends = ends(&whole);
    let intact = verify_log(&whole.storage(), &VerifyOptions::default(), &mut NullSink);
    let first = intact.segments[0].first;
    let snapshot = intact.snapshot.clone().unwrap();
    check("undamaged", &intact, first, &ends);
    let mut below = 0;
    for name in intact.segments.iter().map(|segment| &segment.name) {
        for (at, frame) in frames(&whole, name) {
            let disk = SimDisk::from_image(&whole.image());
            disk.flip(Dir::Wal, name, at + 4, 1);
            let report = verify_log(&disk.storage(), &VerifyOptions::default(), &mut NullSink);
            check(&format!("{name} at {at}"), &report, first, &ends);
            below += u32::from(frame.lsn < snapshot.trailer.end_lsn);
        }
    }
    assert!(below > 0, "some damage must be below the end of the snapshot");
}

#[test]
fn log_time_of_a_live_directory_excludes_unsynced_records() {
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut node = Node::start(&disk, Syncs::AtRotation, 7).unwrap();
    node.note_start(&mut model, &disk);
    let options = VerifyOptions {
        live: true,
        ..VerifyOptions::default()
    };
    let mut behind = 0;
    for number in 0..30 {
        node.time += 1;
        node.group(&mut model, &[begin(&begin_key(number, 10))]).unwrap();
        if number % 7 == 0 {
            node.sync(&mut model).unwrap();
        }
        let report = verify_log(&disk.storage(), &options, &mut NullSink);
        let ends = ends(&disk);
        check(&number.to_string(), &report, Lsn::ZERO, &ends);
        behind += u32::from(report.end_lsn < ends.last().unwrap().0);
    }
    assert!(behind > 10, "{behind}");
}
