//! The queue of the items stays exact under releases, removals and defragmentation.

use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};

use crate::keyspace::Keyspace;
use crate::random::Random;

const KEYS: u32 = 20_000;

fn filled(result_bytes: usize) -> Keyspace {
    let mut keyspace = Keyspace::new(1, [1; 4]);
    let result = vec![7; result_bytes];
    let record = IdemRecord {
        state: IdemState::Completed,
        fingerprint: b"f",
        owner: b"o",
        result: &result,
        label: Label::NONE,
    };
    for number in 0..KEYS {
        let key = &number.to_be_bytes()[..];
        let deadline = Deadline::at(9000);
        keyspace.apply(
            Lsn::new(number.into()),
            UnixMs::new(1),
            0,
            &Record::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged: false,
            },
        );
    }
    keyspace
}

#[test]
fn the_queue_keeps_its_order_through_removals_and_defragmentation() {
    let mut keyspace = filled(300);
    let mut random = Random::seeded([5; 4]);
    let mut resident = Vec::new();
    for number in 0..KEYS {
        let key = &number.to_be_bytes()[..];
        let reason = DeleteReason::Command;
        match random.next() % 10 {
            0 => resident.push(number),
            _ => keyspace.apply(
                Lsn::new(KEYS.into()),
                UnixMs::new(1),
                0,
                &Record::Delete { reason, key },
            ),
        }
    }
    let held = keyspace.held_bytes();
    while keyspace.maintain(UnixMs::new(1), 1000) {}
    assert!(keyspace.held_bytes() < held / 2, "entries have moved");
    keyspace.check();
    for number in resident {
        assert!(keyspace.get(0, &number.to_be_bytes()).is_some());
        keyspace.release(Lsn::new(u64::from(number) + 1), 0, usize::MAX);
        assert!(keyspace.get(0, &number.to_be_bytes()).is_none());
    }
    keyspace.check();
    assert_eq!(keyspace.resident_bytes(), 0);
}
