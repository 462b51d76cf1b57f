//! Each case names the free space, the ready spares and one record.

use std::time::Duration;

use idem_engine::Reservation::{Granted, NoSpace, Wait};
use idem_engine::Write::{Completion, Extension, NewData};
use idem_wal::batch::{GROUP_BYTES_MAX, Position, Spare};

use super::*;

const MIB: u64 = 1 << 20;

/// All sizes are in MiB.
fn log(segment: u64, free: u64, spares: &[u64]) -> StoreLog {
    let position = Position {
        segment_first: Lsn::ZERO,
        segment_bytes: 8192 + free * MIB,
        offset: 8192,
        lsn: Lsn::new(100),
        ends_with_proof: false,
        last_record_crc: 0,
        log_time: UnixMs::ZERO,
    };
    let mut log = StoreLog {
        batch: Batch::new(position, GROUP_BYTES_MAX),
        spares: Spares::default(),
        closed: Vec::new(),
        members_lack_space_since: None,
    };
    log.batch.set_segment_bytes(segment * MIB);
    spares.iter().for_each(|size| add_spare(&mut log, size * MIB));
    log
}

fn add_spare(log: &mut StoreLog, bytes: u64) {
    let number = log.batch.next_spare_number();
    log.spares.ready(bytes);
    log.batch.spare_ready(Spare { number, bytes });
    while log.batch.take_superseded_spare().is_some() {}
}

/// Each pair holds the result for another write and for a completion.
#[track_caller]
fn check(mut log: StoreLog, bytes: u64, healthy: [Reservation; 2], full: [Reservation; 2]) {
    assert_eq!(
        [log.reserve(NewData, bytes), log.reserve(Completion, bytes)],
        healthy
    );
    log.spares.failed(MIB, Duration::ZERO);
    assert_eq!(
        [log.reserve(NewData, bytes), log.reserve(Completion, bytes)],
        full
    );
}

#[test]
fn only_a_completion_on_a_full_disk_takes_the_last_space() {
    check(log(1, 0, &[1, 5]), 100, [Granted; 2], [Granted; 2]);
    check(log(1, 0, &[5]), 100, [Wait; 2], [NoSpace, Granted]);
    check(log(1, 1, &[1, 1, 5]), 4 * MIB, [Wait; 2], [NoSpace, Granted]);
    check(log(1, 4, &[1]), 100, [Wait, Granted], [NoSpace, Granted]);
    check(log(1, 0, &[]), 100, [Wait; 2], [NoSpace; 2]);
    check(log(64, 0, &[64, 64]), 100, [Granted; 2], [Granted; 2]);
    check(log(64, 0, &[64]), 100, [Granted; 2], [NoSpace, Granted]);
    check(log(64, 6, &[]), 100, [Granted; 2], [NoSpace, Granted]);
    let mut restarted = log(64, 60, &[]);
    restarted.spares.expect_failure();
    check(restarted, 100, [Wait, Granted], [NoSpace, Granted]);
    check(log(64, 5, &[]), 100, [Wait, Granted], [NoSpace, Granted]);
}

#[test]
fn a_write_of_any_size_needs_one_allocation() {
    for spares in [&[5][..], &[1, 1, 5], &[1, 1, 7], &[1, 1, 2, 5]] {
        for bytes in (2..10).map(|size| size * MIB) {
            let mut log = log(1, 0, spares);
            assert_eq!(log.reserve(NewData, bytes), Wait);
            let wanted = log.spares.next_spare(None, Duration::ZERO).unwrap();
            add_spare(&mut log, wanted);
            assert_eq!(log.reserve(NewData, bytes), Granted, "{spares:?} {bytes}");
        }
    }
}

#[test]
fn a_completion_falls_back_to_a_small_spare() {
    let mut log = log(64, 0, &[]);
    let now = Duration::ZERO;
    log.spares.failed(64 * MIB, now);
    assert_eq!(log.reserve(Completion, 100), Wait);
    assert_eq!(
        log.spares.next_spare(log.wants_spare(), now),
        Some(COMPLETION_BYTES)
    );
    add_spare(&mut log, COMPLETION_BYTES);
    assert_eq!(
        [log.reserve(NewData, 100), log.reserve(Completion, 100)],
        [NoSpace, Granted]
    );
}

#[test]
fn an_extension_leaves_half_of_the_completion_spare() {
    for (mut log, expected) in [
        (log(1, 0, &[5]), Granted),
        (log(1, 3, &[]), Granted),
        (log(1, 2, &[]), NoSpace),
        (log(64, 0, &[64]), Granted),
        (log(64, 33, &[]), Granted),
        (log(64, 32, &[]), NoSpace),
    ] {
        log.spares.failed(MIB, Duration::ZERO);
        let found = [
            log.reserve(NewData, 100),
            log.reserve(Extension, 100),
            log.reserve(Completion, 100),
        ];
        assert_eq!(found, [NoSpace, expected, Granted]);
    }
}

#[test]
fn an_extension_leaves_half_of_the_spare_of_a_full_member() {
    let (mut log, value) = (log(1, 4, &[1, 5]), vec![0; 1 << 20]);
    let record = Record::StringPut {
        key: b"k",
        deadline: idem_protocol::Deadline::NONE,
        value: &value,
    };
    for expected in [Granted, Granted, NoSpace] {
        log.limit_to_completions(true);
        assert_eq!(
            [log.reserve(NewData, 100), log.reserve(Extension, 100)],
            [NoSpace, expected]
        );
        assert_eq!(log.reserve(Completion, record.encoded_len()), Granted);
        log.append(UnixMs::ZERO, 0, &record);
    }
    log.limit_to_completions(false);
    assert_eq!(log.reserve(Extension, 100), Granted);
}
