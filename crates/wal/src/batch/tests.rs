//! Placement tests. Frames never overlap, stay inside their file, and leave room for a proof frame.

use std::collections::BTreeMap;

use idem_protocol::Deadline;
use proptest::prelude::*;

use super::*;

const START: Position = Position::empty(Lsn::ZERO, 16384);

/// A record of [`PUT_OVERHEAD`] bytes plus the value.
fn put(value: &[u8]) -> Record<'_> {
    Record::StringPut {
        key: b"k",
        deadline: Deadline::NONE,
        value,
    }
}

const PUT_OVERHEAD: u64 = 24 + 5 + 8 + 4;

fn append(batch: &mut Batch, value_bytes: usize) -> Result<Lsn, NotReserved> {
    let value = vec![7; value_bytes];
    batch.reserve(put(&value).encoded_len())?;
    Ok(batch.append(UnixMs::new(5), 0, &put(&value)))
}

/// A batch whose segment holds one record.
fn started(group_bytes_max: u64) -> Batch {
    let mut batch = Batch::new(START, group_bytes_max);
    batch.set_segment_bytes(16384);
    append(&mut batch, 0).unwrap();
    batch.take(Vec::new()).unwrap();
    batch
}

/// The value length whose frame and proof frame exactly fill `free` bytes.
fn filling(free: u64) -> usize {
    usize::try_from(free - 64 - PUT_OVERHEAD).unwrap()
}

#[test]
fn a_group_that_just_fits_stays_and_one_byte_more_moves_to_the_smallest_spare() {
    let free = 16384 - 4096 - frame_bytes(PUT_OVERHEAD);
    for (extra, expected) in [(0, None), (1, Some(3))] {
        let mut batch = started(1 << 20);
        for (number, bytes) in [(1, 1 << 20), (2, 8192), (3, 20000), (4, 30000)] {
            batch.spare_ready(Spare { number, bytes });
        }
        append(&mut batch, filling(free) + extra).unwrap();
        let group = batch.take(Vec::new()).unwrap();
        let moved = match group.placement {
            Placement::Here => None,
            Placement::Spare(spare) => Some(spare.number),
        };
        assert_eq!(moved, expected, "{extra} bytes more");
        assert_eq!(batch.spares(), if extra == 0 { 4 } else { 3 });
    }
}

#[test]
fn an_oversized_record_requests_a_larger_spare() {
    let segment = 16384_u64;
    for record_bytes in [segment - 1, segment, segment + 1, 3 * segment] {
        let mut batch = started(1 << 20);
        let value_bytes = usize::try_from(record_bytes - PUT_OVERHEAD).unwrap();
        let Err(NotReserved::NeedsSpare { bytes }) = append(&mut batch, value_bytes) else {
            panic!("no spare is ready")
        };
        assert_eq!(bytes % 4096, 0);
        assert!(bytes >= 4096 + 32 + record_bytes + 32);
        batch.spare_ready(Spare {
            number: 0,
            bytes: segment,
        });
        assert_eq!(
            append(&mut batch, value_bytes),
            Err(NotReserved::NeedsSpare { bytes })
        );
        assert_eq!(batch.wants_spare(), Some(segment));
        batch.spare_ready(Spare { number: 1, bytes });
        assert_eq!(batch.wants_spare(), None);
        append(&mut batch, value_bytes).unwrap();
        let group = batch.take(Vec::new()).unwrap();
        assert_eq!(group.placement, Placement::Spare(Spare { number: 1, bytes }));
    }
}

#[test]
fn a_group_is_closed_at_its_limit_or_by_one_larger_record() {
    let mut batch = started(1000);
    batch.spare_ready(Spare {
        number: 0,
        bytes: 16384,
    });
    append(&mut batch, filling(1000 + 64)).unwrap();
    assert_eq!(batch.open_bytes(), 1000);
    assert_eq!(append(&mut batch, 0), Err(NotReserved::GroupFull));
    batch.take(Vec::new()).unwrap();
    append(&mut batch, 5000).unwrap();
    assert_eq!(append(&mut batch, 0), Err(NotReserved::GroupFull));
    let group = batch.take(Vec::new()).unwrap();
    assert_eq!(group.count, 1);
    assert_eq!(batch.take(Vec::new()).map(|group| group.count), None);
}

#[test]
fn the_open_group_is_closed_before_a_larger_spare_is_requested() {
    let mut batch = started(1 << 20);
    batch.spare_ready(Spare {
        number: 0,
        bytes: 16384,
    });
    append(&mut batch, 10000).unwrap();
    assert_eq!(append(&mut batch, 10000), Err(NotReserved::GroupFull));
    assert!(matches!(
        append(&mut batch, 20000),
        Err(NotReserved::NeedsSpare { .. })
    ));
    assert!(matches!(
        batch.take(Vec::new()).unwrap().placement,
        Placement::Here
    ));
    append(&mut batch, 10000).unwrap();
    assert!(matches!(
        batch.take(Vec::new()).unwrap().placement,
        Placement::Spare(_)
    ));
}

#[test]
fn an_empty_segment_is_extended_instead_of_rotated() {
    let mut batch = Batch::new(START, 1 << 20);
    batch.spare_ready(Spare {
        number: 0,
        bytes: 1 << 20,
    });
    append(&mut batch, 100_000).unwrap();
    assert_eq!(batch.take(Vec::new()).unwrap().placement, Placement::Here);
    append(&mut batch, 0).unwrap();
    assert!(matches!(
        batch.take(Vec::new()).unwrap().placement,
        Placement::Spare(_)
    ));
}

#[test]
fn an_unused_reservation_is_released() {
    let mut batch = started(1 << 20);
    batch.reserve(10000).unwrap();
    assert!(batch.take(Vec::new()).is_none());
    batch.reserve(10000).unwrap();
    batch.reserve(10000).unwrap();
    append(&mut batch, 100).unwrap();
    assert_eq!(batch.take(Vec::new()).unwrap().placement, Placement::Here);
}

#[test]
#[should_panic(expected = "reserved")]
fn appending_without_a_reservation_is_a_bug() {
    let mut batch = started(1 << 20);
    batch.append(UnixMs::new(9), 0, &Record::Clock);
}

#[test]
#[should_panic(expected = "time went back")]
fn time_going_back_is_a_bug() {
    let mut batch = started(1 << 20);
    batch.reserve(24).unwrap();
    batch.append(UnixMs::new(4), 0, &Record::Clock);
}

#[test]
fn no_proof_follows_a_proof_or_clock_records() {
    let mut batch = started(1 << 20);
    append(&mut batch, 1).unwrap();
    assert!(!batch.take_proof(), "records are waiting");
    batch.take(Vec::new()).unwrap();
    assert!(batch.take_proof());
    assert!(!batch.take_proof(), "the last frame is a proof frame");
    batch.reserve(24).unwrap();
    batch.append(UnixMs::new(9), 0, &Record::Clock);
    let group = batch.take(Vec::new()).unwrap();
    assert!(group.clock_only);
    assert!(!batch.take_proof(), "only a Clock record followed the proof");
}

#[test]
fn append_raw_and_append_produce_the_same_frame() {
    let mut batch = started(1 << 20);
    let mut copy = started(1 << 20);
    append(&mut batch, 33).unwrap();
    let group = batch.take(Vec::new()).unwrap();
    let raw = RawRecord::parse(&group.bytes[32..]).unwrap();
    copy.reserve(widen(raw.bytes.len())).unwrap();
    assert_eq!(copy.append_raw(&raw), group.end);
    assert_eq!(copy.last_record_crc(), batch.last_record_crc());
    let copied = copy.take(Vec::new()).unwrap();
    assert_eq!((copied.bytes, copied.crc), (group.bytes.clone(), group.crc));
    assert_eq!(group.crc, crc32fast::hash(raw.bytes));
}

#[derive(Clone, Debug)]
enum BatchAction {
    Append(usize),
    ReserveOnly(u64),
    Clock,
    Take,
    Proof,
    Spare(u64),
}

fn step() -> impl Strategy<Value = BatchAction> {
    prop_oneof![
        6 => (0_usize..600).prop_map(BatchAction::Append),
        1 => (600_usize..9000).prop_map(BatchAction::Append),
        1 => (0_u64..9000).prop_map(BatchAction::ReserveOnly),
        1 => Just(BatchAction::Clock),
        4 => Just(BatchAction::Take),
        2 => Just(BatchAction::Proof),
        2 => prop_oneof![Just(6000_u64), 5000_u64..20000].prop_map(|bytes| BatchAction::Spare(bytes / 8 * 8)),
    ]
}

/// An independent model of the used bytes in each segment.
#[derive(Default)]
struct Files {
    lengths: BTreeMap<Lsn, u64>,
    used: BTreeMap<Lsn, u64>,
    current: Lsn,
}

impl Files {
    fn frame(&mut self, first: Lsn, bytes: u64, placement: Placement, holds_record: bool) {
        if let Placement::Spare(spare) = placement {
            assert!(holds_record, "successor of an empty segment");
            assert!(
                self.lengths.insert(first, spare.bytes).is_none(),
                "two segments of one name"
            );
            self.used.insert(first, 4096);
            self.current = first;
        }
        let used = self.used.get_mut(&self.current).unwrap();
        *used += bytes;
        let length = self.lengths.get_mut(&self.current).unwrap();
        if !holds_record {
            *length = (*length).max(*used + 32);
        }
        assert!(*used + 32 <= *length, "frame and proof at {used} of {length}");
    }

    fn write_proof(&mut self) {
        let used = self.used.get_mut(&self.current).unwrap();
        *used += 32;
        assert!(*used <= self.lengths[&self.current], "proof beyond the file");
    }
}

proptest! {
    #[test]
    fn frames_do_not_overlap_or_exceed_their_files(steps in prop::collection::vec(step(), 1..200)) {
        let start = Position { segment_bytes: 6000, ..START };
        let mut batch = Batch::new(start, 2000);
        batch.set_segment_bytes(6000);
        let mut files = Files::default();
        files.lengths.insert(Lsn::ZERO, 6000);
        files.used.insert(Lsn::ZERO, 4096);
        let mut holds_record = false;
        let mut end = Lsn::ZERO;
        let mut number = 0;
        let mut proven = true;
        for step in steps {
            match step {
                BatchAction::Append(bytes) => {
                    if let Err(NotReserved::NeedsSpare { bytes: wanted }) = append(&mut batch, bytes) {
                        prop_assert!(wanted >= 4096 + needed_bytes(PUT_OVERHEAD + widen(bytes)));
                    }
                }
                BatchAction::ReserveOnly(bytes) => drop(batch.reserve(bytes)),
                BatchAction::Clock => {
                    if batch.reserve(24).is_ok() {
                        batch.append(UnixMs::new(5), 0, &Record::Clock);
                    }
                }
                BatchAction::Take => {
                    if let Some(group) = batch.take(vec![9; 10]) {
                        prop_assert_eq!(group.first, end);
                        prop_assert_eq!(widen(group.bytes.len()) % 8, 0);
                        let payload = group.end.bytes_since(group.first);
                        prop_assert_eq!(widen(group.bytes.len()), frame_bytes(payload));
                        prop_assert!(payload <= 2000 || group.count == 1);
                        let records = &group.bytes[32..32 + usize::try_from(payload).unwrap()];
                        prop_assert_eq!(crc32fast::hash(records), group.crc);
                        prop_assert!(group.bytes[32 + records.len()..].iter().all(|byte| *byte == 0));
                        files.frame(group.first, widen(group.bytes.len()), group.placement, holds_record);
                        holds_record = true;
                        end = group.end;
                        proven = false;
                    }
                }
                BatchAction::Proof => {
                    if batch.take_proof() {
                        prop_assert!(!proven, "two proof frames in a row");
                        files.write_proof();
                        proven = true;
                    }
                }
                BatchAction::Spare(bytes) => {
                    if batch.spares() < 4 {
                        batch.spare_ready(Spare { number, bytes });
                        number += 1;
                    }
                }
            }
            prop_assert_eq!(batch.segment_first(), files.current);
        }
    }
}
