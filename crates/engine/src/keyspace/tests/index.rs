//! The expiry wheel removes entries in deadline order, never early, and within its budget.

use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Lsn, UnixMs};
use proptest::prelude::*;

use super::keyspaces;
use super::operations::{cases, span};
use crate::keyspace::{Keyspace, Removed};

const START: u64 = 1_700_000_000_000;

fn put(keyspace: &mut Keyspace, time: u64, key: u64, deadline: u64) {
    let record = Record::StringPut {
        key: &key.to_be_bytes(),
        deadline: Deadline::at(deadline),
        value: b"",
    };
    keyspace.apply(Lsn::ZERO, UnixMs::new(time), 0, &record);
}

fn deadlines(keyspace: &Keyspace) -> Vec<u64> {
    let mut all: Vec<_> = keyspace.iter().map(|(_, entry)| entry.deadline().get()).collect();
    all.sort_unstable();
    all
}

fn deadline() -> impl Strategy<Value = u64> {
    prop_oneof![
        6 => span().prop_map(|span| START + span),
        2 => span().prop_map(|span| START - span),
        1 => (0_u32..64).prop_map(|bit| 1 << bit),
        1 => any::<u64>().prop_map(|any| any.max(1)),
        1 => prop_oneof![Just(1), Just((1 << 48) - 1), Just(1 << 48), Just(u64::MAX)],
    ]
}

proptest! {
    #![proptest_config(cases(75))]

    /// Advances time in random steps, with random insertions and maintenance budgets.
    #[test]
    fn removes_due_entries_and_no_others(
        rounds in prop::collection::vec((span(), prop::collection::vec(deadline(), 0..40), 1_usize..50), 1..12),
    ) {
        for mut keyspace in keyspaces() {
            let mut time = START;
            let mut key = 0;
            for (step, arriving, budget) in &rounds {
                for deadline in arriving {
                    put(&mut keyspace, time, key, *deadline);
                    key += 1;
                }
                time += step;
                keyspace.maintain(UnixMs::new(time), *budget);
                keyspace.check();
                let before = deadlines(&keyspace);
                let mut freed = 0;
                loop {
                    let Removed { count, more } = keyspace.remove_expired(UnixMs::new(time), *budget);
                    prop_assert!(count <= *budget);
                    freed += count;
                    if !more {
                        break;
                    }
                }
                keyspace.check();
                let left = deadlines(&keyspace);
                prop_assert_eq!(before.len(), left.len() + freed);
                // No remaining entry expired more than one slot ago.
                prop_assert!(left.iter().all(|deadline| deadline.saturating_add(255) > time));
                let expired = before.iter().filter(|deadline| **deadline <= time).count();
                prop_assert!(freed <= expired, "{} freed, {} had expired", freed, expired);
            }
        }
    }

    /// The order holds across all levels, at the granularity of a 256 ms slot.
    #[test]
    fn removes_entries_in_deadline_order(all in prop::collection::vec(span(), 2..60)) {
        let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
        for (key, span) in (0..).zip(&all) {
            put(&mut keyspace, START, key, START + span);
        }
        let end = UnixMs::new(START + 20_000_000_000);
        let mut left = deadlines(&keyspace);
        while keyspace.due(end) {
            if keyspace.remove_expired(end, 1).count == 0 {
                continue;
            }
            let now = deadlines(&keyspace);
            let gone = left.iter().zip(&now).find(|(a, b)| a != b).map_or(left[now.len()], |(a, _)| *a);
            prop_assert!(gone >> 8 == left[0] >> 8, "{} was removed before {}", gone, left[0]);
            left = now;
        }
        prop_assert!(left.is_empty());
    }
}

/// With regular maintenance, a coarse slot causes no backlog, and `due` is true only when an entry can be freed.
#[test]
#[ignore = "slow"]
fn coarse_slots_cascade_ahead_of_time() {
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    // 40 000 entries spread over four hours: some 180 in each slot of 65 s, and everything in one of 4.7 h.
    (0..40_000).for_each(|n| put(&mut keyspace, START, n, START + 20_000_000 + n * 360));
    // Simulates a node's tick: every 500 ms, with a budget of 100 entries.
    for tick in 0..70_000 {
        let now = UnixMs::new(START + tick * 500);
        keyspace.maintain(now, 100);
        if keyspace.due(now) {
            let removed = keyspace.remove_expired(now, 100);
            assert!(removed.count > 0, "due, and nothing to free at {now}");
            assert!(!removed.more, "a backlog at {now}");
        }
        if tick % 1000 == 0 {
            let expired = deadlines(&keyspace)
                .iter()
                .filter(|deadline| **deadline + 255 <= now.get())
                .count();
            assert_eq!(expired, 0);
            keyspace.check();
        }
    }
    assert_eq!(keyspace.len(0), 0);
}

/// While the log cannot be written, the node runs maintenance but cannot remove expired entries.
#[test]
fn maintenance_removes_no_entry() {
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    (0..100).for_each(|n| put(&mut keyspace, START, n, START + n * 1000));
    for now in (START..START + 200_000).step_by(500) {
        while keyspace.maintain(UnixMs::new(now), 10) {}
    }
    assert_eq!(keyspace.len(0), 100);
    (100..200).for_each(|n| put(&mut keyspace, START, n, START + n * 1000));
    keyspace.check();
    assert_eq!(
        keyspace.remove_expired(UnixMs::new(START + 100_255), 1000),
        Removed {
            count: 101,
            more: false
        }
    );
    assert!(!keyspace.due(UnixMs::new(START + 100_255)));
}

#[test]
fn the_past_list_respects_deadlines_and_the_budget() {
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    put(&mut keyspace, START, 0, START + 1_000_000);
    while keyspace.maintain(UnixMs::new(START + 500_000), 10) {}
    // All of them lie before the wheel's position.
    (1..=200).for_each(|n| put(&mut keyspace, START, n, START + n * 100));
    keyspace.check();
    assert!(!keyspace.due(UnixMs::new(START + 99)));
    assert_eq!(
        keyspace.remove_expired(UnixMs::new(START + 10_000), 1000),
        Removed {
            count: 100,
            more: false
        }
    );
    assert_eq!(
        keyspace.remove_expired(UnixMs::new(START + 20_000), 60),
        Removed {
            count: 60,
            more: true
        }
    );
    assert_eq!(
        keyspace.remove_expired(UnixMs::new(START + 20_000), 60),
        Removed {
            count: 40,
            more: false
        }
    );
    assert_eq!(keyspace.len(0), 1);
    keyspace.check();
}

#[test]
fn changing_a_deadline_leaves_no_stale_handle() {
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    for n in 0..100_000 {
        put(&mut keyspace, START, n % 10, START + 1 + n * 977);
    }
    keyspace.check();
    assert_eq!(keyspace.expires(0), 10);
    (0..10).for_each(|n| put(&mut keyspace, START, n, 0));
    keyspace.check();
    assert_eq!(keyspace.expires(0), 0);
    assert!(!keyspace.due(UnixMs::MAX));
}

/// If the position jumped to that entry's deadline, all earlier deadlines would end up in the past list.
#[test]
fn cascading_the_only_entry_keeps_the_position() {
    let mut keyspace = Keyspace::new(16, [1, 2, 3, 4]);
    put(&mut keyspace, START, 0, START + 90_000);
    for now in (START..START + 60_000).step_by(100) {
        while keyspace.maintain(UnixMs::new(now), 10) {}
    }
    (1..=1000).for_each(|n| put(&mut keyspace, START + 60_000, n, START + 60_000 + n * 20));
    keyspace.check();
    // The past list is scanned linearly, so it must stay empty here.
    let wheel = keyspace.database(0).unwrap().wheel();
    assert!(!wheel.past_due(u64::MAX), "the past list is not empty");
}
