//! The queue and the reference counts stay exact under spills, removals and defragmentation.

use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::results::{FileId, Reference};
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, UnixMs};

use crate::keyspace::Keyspace;
use crate::random::Random;

const KEYS: u32 = 20_000;

fn filled(result_bytes: usize) -> Keyspace {
    let (mut keyspace, result) = (Keyspace::new(1, [1; 4]), vec![7; result_bytes]);
    let record = IdemRecord {
        state: IdemState::Completed,
        fingerprint: b"f",
        owner: b"o",
        result: &result,
    };
    for key in (0..KEYS).map(u32::to_be_bytes) {
        let (key, deadline) = (&key[..], Deadline::at(9000));
        keyspace.apply(
            UnixMs::new(1),
            0,
            &Record::IdempotencyPut {
                key,
                deadline,
                record,
            },
        );
    }
    keyspace
}

fn spill(keyspace: &mut Keyspace, key: &[u8], file: u64, offset: u32) {
    let value = keyspace.get(0, key).unwrap().resident().unwrap().to_vec();
    let reference = Reference {
        file: FileId(file),
        offset,
        value_bytes: value.len().try_into().unwrap(),
    };
    assert!(keyspace.spill(0, key, &value, reference));
    let entry = keyspace.get(0, key).unwrap();
    assert_eq!(
        (entry.reference(), entry.deadline().get()),
        (Some(reference), 9000)
    );
}

#[test]
fn the_queue_keeps_its_order_through_removals_and_defragmentation() {
    let (mut keyspace, mut random, mut resident) = (filled(300), Random::seeded([5; 4]), Vec::new());
    for number in 0..KEYS {
        let (key, reason) = (&number.to_be_bytes()[..], DeleteReason::Command);
        match random.next() % 10 {
            0 => resident.push(key.to_vec()),
            1 => spill(&mut keyspace, key, random.next() % 50, number),
            _ => keyspace.apply(UnixMs::new(1), 0, &Record::Delete { reason, key }),
        }
    }
    let held = keyspace.held_bytes();
    while keyspace.maintain(UnixMs::new(1), 1000) {}
    assert!(keyspace.held_bytes() < held / 2, "entries have moved");
    keyspace.check();
    assert!(
        keyspace
            .oldest_residents()
            .map(|(_, entry)| entry.key())
            .eq(resident.iter().map(Vec::as_slice))
    );
    let references: Vec<_> = keyspace
        .spilled_in_file_order()
        .map(|(_, entry)| entry.reference())
        .collect();
    assert!(references.is_sorted() && references.len() as u64 == keyspace.spilled());

    while keyspace.remove_expired(UnixMs::new(10_000), 1000).more {}
    keyspace.check();
    assert_eq!(
        (keyspace.resident_bytes(), keyspace.referenced_files().len()),
        (0, 0)
    );
}

#[test]
fn a_spilled_record_takes_its_key_and_at_most_70_bytes() {
    let mut keyspace = filled(1024);
    (0..KEYS).for_each(|number| spill(&mut keyspace, &number.to_be_bytes(), 1, number));
    let bytes = keyspace.memory_bytes() / u64::from(KEYS);
    assert!(bytes <= 4 + 70, "{bytes}");
}
