//! Counts the keyspace's allocations with a counting allocator.

use std::hint::black_box;

use idem_engine::Keyspace;
use idem_engine::keyspace::ValueRef;
use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::wal::{PackedHash, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::ALLOCATIONS;

fn allocations(run: impl FnOnce()) -> u64 {
    let before = ALLOCATIONS.get();
    run();
    ALLOCATIONS.get() - before
}

fn put_record(keyspace: &mut Keyspace, now: UnixMs, key: &[u8], record: IdemRecord<'_>) {
    let put = Record::IdempotencyPut {
        key,
        deadline: Deadline::at(now.get() + 1000),
        record,
        is_merged: false,
    };
    keyspace.apply(Lsn::ZERO, now, 0, &put);
}

#[test]
fn lookups_allocate_nothing() {
    let now = UnixMs::new(1_700_000_000_000);
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    let result = vec![b'r'; 1 << 20];
    for key in 0..5000_u32 {
        let record = IdemRecord {
            state: IdemState::Completed,
            fingerprint: b"f",
            owner: b"o",
            result: &result[..100],
            label: Label::NONE,
        };
        put_record(&mut keyspace, now, &key.to_be_bytes(), record);
    }
    let record = IdemRecord {
        state: IdemState::Completed,
        fingerprint: b"f",
        owner: b"o",
        result: &result,
        label: Label::NONE,
    };
    put_record(&mut keyspace, now, b"large", record);
    let packed = PackedHash::pack([(&b"first"[..], &b"value"[..]), (b"second", b"value")]).unwrap();
    let record = Record::HashPut {
        key: b"hash",
        deadline: Deadline::at(now.get() + 1000),
        fields: PackedHash::decode(&packed).unwrap(),
    };
    keyspace.apply(Lsn::ZERO, now, 0, &record);
    // Check that the counter works.
    assert_eq!(allocations(|| _ = black_box(vec![1_u8])), 1);

    let probed = allocations(|| {
        for key in 0..10_000_u32 {
            let found = black_box(keyspace.get(0, &key.to_be_bytes()));
            assert_eq!(found.is_some(), key < 5000);
        }
        let large = keyspace.get(0, b"large").expect("it was stored");
        let ValueRef::String(value) = large.value() else {
            panic!("expected a string")
        };
        assert!(
            large.is_idem() && IdemRecord::decode_stored(value).is_ok_and(|record| record.result == result)
        );
        let ValueRef::Hash(hash) = keyspace.get(0, b"hash").expect("it was stored").value() else {
            panic!("expected a hash")
        };
        assert!(hash.get(b"second") == Some(b"value") && hash.iter().count() == 2);
        assert!(!keyspace.due(now));
    });
    assert_eq!(probed, 0);
}

/// Records share arena pages, so most BEGINs and COMPLETEs do not allocate.
#[test]
fn records_share_their_allocations() {
    let now = UnixMs::new(1_700_000_000_000);
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    let put = |keyspace: &mut Keyspace, key: u32, state, result: &[u8]| {
        let record = IdemRecord {
            state,
            fingerprint: &[1; 64],
            owner: &[2; 32],
            result,
            label: Label::NONE,
        };
        put_record(keyspace, now, &key.to_be_bytes(), record);
    };
    let began = allocations(|| (0..20_000).for_each(|key| put(&mut keyspace, key, IdemState::Pending, b"")));
    assert!(began < 2_000, "{began} allocations for 20 000 records");
    let completed = allocations(|| {
        (0..20_000).for_each(|key| put(&mut keyspace, key, IdemState::Completed, &[b'r'; 256]))
    });

    assert!(
        completed < 1_000,
        "{completed} allocations for 20 000 completions"
    );
    // A completion uses a cell of an existing page.
    put(&mut keyspace, 20_001, IdemState::Completed, b"");
    put(&mut keyspace, 20_000, IdemState::Pending, b"");
    assert_eq!(
        allocations(|| put(&mut keyspace, 20_000, IdemState::Completed, b"")),
        0
    );
}
