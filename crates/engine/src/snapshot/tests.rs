//! Loading a fuzzy snapshot and replaying the log from its start must give the exact state.

use idem_protocol::idem::IdemState;
use idem_protocol::wal::{DeleteReason, RawRecord};
use proptest::prelude::*;

use super::*;
use crate::digest::digest;
use crate::keyspace::tests::keyspaces;
use crate::keyspace::tests::operations::{Logged, Operation, cases, log};

/// Applies items to an empty keyspace.
fn load(items: &[u8]) -> Keyspace {
    let mut keyspace = Keyspace::new(16, [4, 4, 4, 4]);
    let mut rest = items;
    while !rest.is_empty() {
        let raw = RawRecord::parse(rest).unwrap();
        keyspace.apply(Lsn::ZERO, raw.time, raw.db, &raw.decode().unwrap());
        rest = &rest[raw.bytes.len()..];
    }
    keyspace
}

fn time_of(log: &[Logged]) -> UnixMs {
    UnixMs::new(log.last().map_or(0, |logged| logged.time))
}

fn step(
    cursor: &mut SnapshotCursor,
    keyspace: &Keyspace,
    now: UnixMs,
    max_bytes: usize,
    items: &mut Vec<u8>,
) -> bool {
    let before = items.len();
    let done = cursor.step(keyspace, Lsn::new(7), now, max_bytes, items);
    assert!(
        items.len() - before < max_bytes + 8192,
        "{} bytes in one step",
        items.len() - before
    );
    done
}

/// Counts keys like the streaming snapshot reader.
fn counts_of(items: &[u8]) -> Vec<(u8, u64)> {
    let mut counts: std::collections::BTreeMap<u8, u64> = std::collections::BTreeMap::new();
    let mut rest = items;
    while !rest.is_empty() {
        let raw = RawRecord::parse(rest).unwrap();
        rest = &rest[raw.bytes.len()..];
        *counts.entry(raw.db).or_default() += 1;
    }
    counts.into_iter().collect()
}

proptest! {
    #![proptest_config(cases(100))]

    /// The snapshot starts after `start` records. Its steps interleave with the remaining records and with expiry.
    #[test]
    fn state_equals_replay(
        log in log(80),
        start in 0_usize..80,
        steps in prop::collection::vec((0_u8..4, 1_usize..3000), 80),
    ) {
        for mut keyspace in keyspaces() {
            let start = start.min(log.len());
            log[..start].iter().for_each(|logged| logged.apply(&mut keyspace));
            let mut cursor = SnapshotCursor::default();
            let mut items = Vec::new();
            let mut done = false;
            for (at, (count, max_bytes)) in (start..log.len()).zip(&steps) {
                for _ in 0..*count {
                    done = done || step(&mut cursor, &keyspace, time_of(&log[..at]), *max_bytes, &mut items);
                }
                log[at].apply(&mut keyspace);
                keyspace.remove_expired(UnixMs::new(log[at].time), usize::from(*count) * 10);
            }
            let now = time_of(&log);
            while !done {
                done = step(&mut cursor, &keyspace, now, 1000, &mut items);
            }
            prop_assert_eq!(cursor.counts(), counts_of(&items));
            let mut loaded = load(&items);
            log[start..].iter().for_each(|logged| logged.apply(&mut loaded));
            loaded.check();
            prop_assert_eq!(digest(&loaded, now), digest(&keyspace, now));
        }
    }

    #[test]
    fn an_unchanging_keyspace_needs_no_replay(log in log(60), max_bytes in 1_usize..5000) {
        for mut keyspace in keyspaces() {
            log.iter().for_each(|logged| logged.apply(&mut keyspace));
            let now = time_of(&log);
            let mut cursor = SnapshotCursor::default();
            let mut items = Vec::new();
            while !step(&mut cursor, &keyspace, now, max_bytes, &mut items) {}
            let loaded = load(&items);
            prop_assert_eq!(digest(&loaded, now), digest(&keyspace, now));
            let counts: Vec<_> = (0..3).map(|db| (db, loaded.len(db))).filter(|(_, keys)| *keys > 0).collect();
            prop_assert_eq!(cursor.counts(), counts);
        }
    }
}

/// An IDEM record is written as a StringPut.
#[test]
fn idem_records_keep_their_deadline() {
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    let begin = Operation::Idem(b"k".to_vec(), 5000, IdemState::Pending, Vec::new());
    Logged {
        time: 100,
        parts: vec![(0, begin)],
    }
    .apply(&mut keyspace);
    Logged {
        time: 100,
        parts: vec![(0, Operation::StringPut(b"expired".to_vec(), 99, Vec::new()))],
    }
    .apply(&mut keyspace);
    let mut items = Vec::new();
    let mut cursor = SnapshotCursor::default();
    while !cursor.step(&keyspace, Lsn::new(640), UnixMs::new(100), 4096, &mut items) {}
    let raw = RawRecord::parse(&items).unwrap();
    assert_eq!(
        (raw.lsn, raw.time, raw.bytes.len()),
        (Lsn::new(640), UnixMs::new(100), items.len())
    );
    let Record::StringPut { key, deadline, .. } = raw.decode().unwrap() else {
        panic!("expected a StringPut")
    };
    assert_eq!((key, deadline.get()), (&b"k"[..], 5000));
    assert_eq!(load(&items).idem_records(), 1);

    keyspace.apply(
        Lsn::ZERO,
        UnixMs::new(100),
        0,
        &Record::Delete {
            reason: DeleteReason::Command,
            key: b"k",
        },
    );
    assert!(digest(&keyspace, UnixMs::new(100)) == crate::digest::Digest::default());
}
