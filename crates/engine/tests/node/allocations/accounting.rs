//! Checks that `memory_bytes` and `held_bytes` are within 5 percent of the real allocations.

use idem_engine::Keyspace;
use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::wal::{DeleteReason, PackedHash, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::HELD;

const NOW: UnixMs = UnixMs::new(1_700_000_000_000);

fn idem(keyspace: &mut Keyspace, key: u32, state: IdemState, result: &[u8]) {
    let record = IdemRecord {
        state,
        fingerprint: &[1; 64],
        owner: &[2; 32],
        result,
        label: Label::NONE,
    };
    keyspace.apply(
        Lsn::ZERO,
        NOW,
        0,
        &Record::IdempotencyPut {
            key: format!("payment:{key:012}").as_bytes(),
            deadline: Deadline::at(NOW.get() + 1000 + u64::from(key) * 7),
            record,
            is_merged: false,
        },
    );
}

fn string(keyspace: &mut Keyspace, key: u32, bytes: usize) {
    keyspace.apply(
        Lsn::ZERO,
        NOW,
        0,
        &Record::StringPut {
            key: &key.to_be_bytes(),
            deadline: Deadline::NONE,
            value: &vec![b'v'; bytes],
        },
    );
}

fn hash(keyspace: &mut Keyspace, key: u32, bytes: usize) {
    let value = vec![b'v'; bytes];
    let packed = PackedHash::pack([(&b"field"[..], &value[..])]).expect("the hash is small");
    keyspace.apply(
        Lsn::ZERO,
        NOW,
        0,
        &Record::HashPut {
            key: &key.to_be_bytes(),
            deadline: Deadline::NONE,
            fields: PackedHash::decode(&packed).expect("the hash is valid"),
        },
    );
}

/// A named workload that fills a keyspace.
type Fill = (&'static str, fn(&mut Keyspace));

const FILLS: &[Fill] = &[
    ("pending records", |keyspace| {
        (0..60_000).for_each(|key| idem(keyspace, key, IdemState::Pending, b""));
    }),
    ("completed records", |keyspace| {
        (0..100_000).for_each(|key| {
            idem(keyspace, key, IdemState::Pending, b"");
            idem(
                keyspace,
                key,
                IdemState::Completed,
                &vec![b'r'; key as usize % 700],
            );
        });
        // The store bounds the buffers of the open span, and `maxmemory` does not.
        keyspace.apply(Lsn::new(1), NOW, 0, &Record::Seal { nonce: 0 });
        keyspace.catalog_mut().take_ops();
    }),
    ("small strings without a deadline", |keyspace| {
        (0..150_000).for_each(|key| string(keyspace, key, key as usize % 20));
    }),
    ("strings of all sizes", |keyspace| {
        (0..3_000).for_each(|key| string(keyspace, key, 1 << (key % 18)));
    }),
    ("large values", |keyspace| {
        (0..40).for_each(|key| string(keyspace, key, 300_000 + 10_000 * key as usize));
    }),
    ("hashes", |keyspace| {
        (0..20_000).for_each(|key| hash(keyspace, key, 111 * (key as usize % 9)));
    }),
];

fn share(part: u64, whole: u64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "a share in percent")]
    let share = part as f64 / whole as f64;
    share
}

#[test]
fn all_memory_is_counted() {
    for (name, fill) in FILLS {
        let before = HELD.get();
        let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
        fill(&mut keyspace);
        let allocated = u64::try_from(HELD.get() - before).expect("something was allocated");
        assert!(
            allocated > 4_000_000,
            "{name}: {allocated} bytes are too few for a meaningful comparison"
        );
        let (used, held) = (keyspace.memory_bytes(), keyspace.held_bytes());
        for (what, counted) in [("used", used), ("held", held)] {
            let share = share(counted, allocated);
            assert!(
                (0.95..=1.05).contains(&share),
                "{name}: {what} {counted} of {allocated} allocated: {share:.3}"
            );
        }
        assert!(used <= held, "{name}: {used} used, {held} held");

        // `held_bytes` must stay accurate after half of the keys are deleted.
        let keys: Vec<Vec<u8>> = keyspace_keys(&keyspace);
        for key in keys.iter().step_by(2) {
            let reason = DeleteReason::Command;
            keyspace.apply(Lsn::ZERO, NOW, 0, &Record::Delete { reason, key });
        }
        while keyspace.maintain(NOW, 1000) {}
        drop(keys);
        let allocated = u64::try_from(HELD.get() - before).unwrap_or(0);
        if allocated > 4_000_000 {
            let share = share(keyspace.held_bytes(), allocated);
            assert!(
                (0.95..=1.05).contains(&share),
                "{name}, half: held {} of {allocated}: {share:.3}",
                keyspace.held_bytes()
            );
        }
        drop(keyspace);
        assert_eq!(HELD.get(), before, "{name}: memory leaked");
    }
}

fn keyspace_keys(keyspace: &Keyspace) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let mut cursor = 0;
    loop {
        cursor = keyspace.scan(0, cursor, 1000, &mut |entry| keys.push(entry.key().to_vec()));
        if cursor == 0 {
            return keys;
        }
    }
}
