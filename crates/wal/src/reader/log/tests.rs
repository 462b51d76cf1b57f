//! Interleaves a reader with a writer that appends, rotates and removes segments.

use idem_protocol::wal::{SEGMENT_HEADER_BYTES, segment_name};

use super::*;
use crate::retention::{self, Removals};
use crate::storage::sim::{SimDisk, SimStorage};
use crate::testing::{TestLog, parse_log};

/// An action of the writer between two steps of the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Idle,
    /// A group that shares a segment.
    Append,
    /// A group that needs a segment of its own.
    Rotate,
    /// Rotate, then remove the oldest segment.
    RotateAndRemove,
    /// Remove all segments but the newest.
    RemoveAll,
}

const ACTIONS: [Action; 5] = [
    Action::Idle,
    Action::Append,
    Action::Rotate,
    Action::RotateAndRemove,
    Action::RemoveAll,
];

/// A value of this length forces a rotation after another such value, or after [`FIRST_BYTES`].
const BIG_BYTES: usize = 3700;
const FIRST_BYTES: usize = 300;
const SMALL_BYTES: usize = 10;

/// A log, and a copy of all record bytes ever written to it.
struct Fixture {
    disk: SimDisk,
    log: TestLog<SimStorage>,
    records: Vec<u8>,
}

impl Fixture {
    fn new(segments: usize) -> Fixture {
        let disk = SimDisk::new();
        let log = TestLog::create(&disk.storage());
        let mut fixture = Fixture {
            disk,
            log,
            records: Vec::new(),
        };
        fixture.write(FIRST_BYTES);
        (1..segments).for_each(|_| fixture.write(BIG_BYTES));
        fixture
    }

    fn write(&mut self, value_bytes: usize) {
        let mut group = self.log.group(value_bytes);
        self.log.writer.write(&mut group).unwrap();
        self.log.writer.sync().unwrap();
        let payload = usize::try_from(group.end.get() - group.first.get()).unwrap();
        let records = &group.bytes[FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + payload];
        self.records.extend_from_slice(records);
    }

    fn firsts(&self) -> Vec<Lsn> {
        parse_log(&self.disk).iter().map(|(first, _)| *first).collect()
    }

    fn remove(&self, segments: &[Lsn]) {
        let removals = Removals {
            segments: segments.to_vec(),
            ..Removals::default()
        };
        retention::execute(&self.disk.storage(), &removals, &[].into()).unwrap();
    }

    fn act(&mut self, act: Action) {
        match act {
            Action::Idle => {}
            Action::Append => self.write(SMALL_BYTES),
            Action::Rotate => self.write(BIG_BYTES),
            Action::RotateAndRemove => {
                self.write(BIG_BYTES);
                self.remove(&self.firsts()[..1]);
            }
            Action::RemoveAll => {
                let firsts = self.firsts();
                self.remove(&firsts[..firsts.len() - 1]);
            }
        }
    }

    fn end(&self) -> Lsn {
        Lsn::new(self.records.len() as u64)
    }

    fn reader(&self) -> LogReader<SimStorage> {
        LogReader::open(&self.disk.storage(), Lsn::ZERO).unwrap()
    }
}

/// An owned summary of a [`LogStep`].
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Frame(Lsn, Lsn),
    Removed(Lsn, Lsn),
    End(Lsn, usize),
}

fn step(reader: &mut LogReader<SimStorage>, records: &[u8]) -> Seen {
    match reader.next_step().unwrap() {
        LogStep::Frame { frame, .. } => {
            let first = usize::try_from(frame.header.lsn.get()).unwrap();
            assert_eq!(frame.payload, &records[first..first + frame.payload.len()]);
            Seen::Frame(frame.header.lsn, frame.header.end().unwrap())
        }
        LogStep::Removed { from, to } => Seen::Removed(from, to),
        LogStep::End {
            lsn, segments_left, ..
        } => Seen::End(lsn, segments_left),
    }
}

/// Reads to the end, running one of `actions` before each step. Checks that no frame is skipped or repeated. Returns the
/// ranges reported as removed.
fn check_walk(fixture: &mut Fixture, actions: &[Action]) -> Vec<(Lsn, Lsn)> {
    let mut reader = fixture.reader();
    let listed = fixture.end();
    let mut at = None;
    let mut removed = Vec::new();
    let mut actions_left = actions.iter();
    loop {
        let idle = actions_left.as_slice().is_empty();
        if let Some(act) = actions_left.next() {
            fixture.act(*act);
        }
        match step(&mut reader, &fixture.records) {
            Seen::Frame(first, end) => {
                assert!(
                    at.is_none_or(|at| at == first),
                    "{actions:?}: {at:?}, then {first}"
                );
                at = Some(end);
            }
            Seen::Removed(from, to) => {
                assert!(
                    at == Some(from) && to > from,
                    "{actions:?}: at {at:?}, {from} to {to}"
                );
                let first_left = parse_log(&fixture.disk)[0].0;
                assert!(
                    first_left >= to,
                    "{actions:?}: skipped an existing segment before {to}"
                );
                removed.push((from, to));
                at = Some(to);
            }
            Seen::End(lsn, segments_left) => {
                assert!(
                    at == Some(lsn) && segments_left == 0,
                    "{actions:?}: at {at:?}, end {lsn}"
                );
                assert!(lsn >= listed, "{actions:?}: stopped before the initial end");
                if idle {
                    // The reader must have reached the newest segment.
                    assert!(parse_log(&fixture.disk).last().unwrap().0 < lsn, "{actions:?}");
                    assert_eq!(step(&mut reader, &fixture.records), Seen::End(lsn, 0));
                    return removed;
                }
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_order_of_reading_writing_and_removing() {
    let mut gaps = 0;
    for length in 0..=5u32 {
        for number in 0..5usize.pow(length) {
            let actions: Vec<Action> = (0..length)
                .map(|digit| ACTIONS[number / 5usize.pow(digit) % 5])
                .collect();
            let removed = check_walk(&mut Fixture::new(3), &actions);
            let can_remove = actions
                .iter()
                .any(|act| matches!(act, Action::RotateAndRemove | Action::RemoveAll));
            assert!(removed.is_empty() || can_remove, "{actions:?}: {removed:?}");
            gaps += removed.len();
        }
    }
    assert!(gaps > 100, "only {gaps} gaps were exercised");
}

#[test]
fn the_next_segment_stays_readable_after_it_is_unlinked() {
    let mut fixture = Fixture::new(4);
    let mut reader = fixture.reader();
    let first = step(&mut reader, &fixture.records);
    assert!(matches!(first, Seen::Frame(Lsn::ZERO, _)));
    let firsts = fixture.firsts();
    fixture.act(Action::RemoveAll);
    let second = step(&mut reader, &fixture.records);
    assert_eq!(second, Seen::Frame(firsts[1], firsts[2]));
    let gap = step(&mut reader, &fixture.records);
    assert_eq!(gap, Seen::Removed(firsts[2], firsts[3]));
    let last = step(&mut reader, &fixture.records);
    assert_eq!(last, Seen::Frame(firsts[3], fixture.end()));
    assert_eq!(step(&mut reader, &fixture.records), Seen::End(fixture.end(), 0));
}

#[test]
fn reading_starts_at_the_oldest_remaining_segment() {
    let mut fixture = Fixture::new(4);
    let mut reader = fixture.reader();
    let newest = *fixture.firsts().last().unwrap();
    fixture.act(Action::RemoveAll);
    let first = step(&mut reader, &fixture.records);
    assert_eq!(first, Seen::Frame(newest, fixture.end()));
    assert_eq!(step(&mut reader, &fixture.records), Seen::End(fixture.end(), 0));
}

#[test]
fn appended_frames_are_read_before_the_next_segment() {
    let mut fixture = Fixture::new(1);
    let mut reader = fixture.reader();
    let first = fixture.end();
    assert_eq!(step(&mut reader, &fixture.records), Seen::Frame(Lsn::ZERO, first));
    // The reader has buffered the zeros after the first group.
    fixture.act(Action::Append);
    let second = fixture.end();
    fixture.act(Action::Rotate);
    fixture.act(Action::Rotate);
    fixture.act(Action::RemoveAll);
    assert_eq!(step(&mut reader, &fixture.records), Seen::Frame(first, second));
    let newest = fixture.firsts()[0];
    assert_eq!(step(&mut reader, &fixture.records), Seen::Removed(second, newest));
    assert_eq!(
        step(&mut reader, &fixture.records),
        Seen::Frame(newest, fixture.end())
    );
    // The log can grow after an end step.
    let end = fixture.end();
    assert_eq!(step(&mut reader, &fixture.records), Seen::End(end, 0));
    fixture.act(Action::Rotate);
    assert_eq!(
        step(&mut reader, &fixture.records),
        Seen::Frame(end, fixture.end())
    );
}

#[test]
fn a_segment_missing_from_the_start_is_a_hole() {
    let fixture = Fixture::new(4);
    let firsts = fixture.firsts();
    fixture.remove(&firsts[1..2]);
    let mut reader = fixture.reader();
    let first = step(&mut reader, &fixture.records);
    assert_eq!(first, Seen::Frame(Lsn::ZERO, firsts[1]));
    for _ in 0..2 {
        assert_eq!(step(&mut reader, &fixture.records), Seen::End(firsts[1], 2));
    }
}

#[test]
fn damage_is_not_reported_as_a_removal() {
    let mut fixture = Fixture::new(4);
    let mut reader = fixture.reader();
    let firsts = fixture.firsts();
    let name = segment_name(firsts[1]);
    step(&mut reader, &fixture.records);
    let in_first_record = SEGMENT_HEADER_BYTES + FRAME_HEADER_BYTES + 30;
    assert!(fixture.disk.flip(Dir::Wal, &name, in_first_record, 1));
    fixture.act(Action::RemoveAll);
    assert_eq!(step(&mut reader, &fixture.records), Seen::End(firsts[1], 1));
}

#[test]
fn a_read_error_is_deferred_until_its_segment_is_reached() {
    let fixture = Fixture::new(3);
    let firsts = fixture.firsts();
    let mut reader = fixture.reader();
    fixture.disk.fail_reads(Dir::Wal, &segment_name(firsts[1]));
    let first = step(&mut reader, &fixture.records);
    assert_eq!(first, Seen::Frame(Lsn::ZERO, firsts[1]));
    assert!(reader.next_step().is_err());
}
