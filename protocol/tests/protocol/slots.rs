//! Goal: sets and tables of ranges behave like one value per slot, and layouts merge in any order.

use std::collections::BTreeSet;

use idem_protocol::ClusterId;
use idem_protocol::shard::{Assignment, Layout, ShardEntry, SlotSet, SlotTable, Standing};
use idem_protocol::slot::{SLOT_COUNT, slot};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// Few edges make ranges touch and overlap often.
const EDGES: [u16; 8] = [0, 1, 2, 3, 8191, 8192, 16382, 16383];

fn sets() -> impl Strategy<Value = SlotSet> {
    let ranges = prop::collection::vec((0..EDGES.len(), 0..EDGES.len()), 0..4);
    ranges.prop_map(|ranges| {
        ranges
            .into_iter()
            .map(|(first, last)| EDGES[first]..=EDGES[last])
            .collect()
    })
}

/// Two ranks share each version.
fn assignment(rank: u8) -> Assignment {
    Assignment {
        owner: ClusterId([rank % 2; 16]),
        version: (rank / 2).into(),
    }
}

fn layouts() -> impl Strategy<Value = Layout> {
    let changes = prop::collection::vec((sets(), 4..10_u8), 0..3);
    (changes, 0..4_usize, prop::option::of(0..2_u8)).prop_map(|(changes, flips, successor)| {
        let mut layout = Layout::new([0, 1].map(|byte| (ClusterId([byte; 16]), Vec::new())).to_vec());
        for (slots, version) in changes {
            layout.slots.assign(&slots, assignment(version));
        }
        let mut entry = ShardEntry::new(Vec::new());
        let standings = [Standing::Removed, Standing::Active]
            .into_iter()
            .cycle()
            .take(flips);
        standings
            .chain(successor.map(|byte| Standing::Replaced(ClusterId([byte; 16]))))
            .for_each(|next| entry.set_standing(next));
        layout
            .shards
            .extend((flips > 0).then_some((ClusterId([9; 16]), entry)));
        layout
    })
}

fn merged(mut a: Layout, b: &Layout) -> Layout {
    a.merge(b);
    a
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(29), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn sets_match_plain_sets(a in sets(), b in sets()) {
        let (plain_a, plain_b): (BTreeSet<u16>, BTreeSet<u16>) = (a.iter().collect(), b.iter().collect());
        prop_assert_eq!(a.with(&b), plain_a.union(&plain_b).copied().collect());
        prop_assert_eq!(a.without(&b), plain_a.difference(&plain_b).copied().collect());
        prop_assert_eq!(a.within(&b), plain_a.intersection(&plain_b).copied().collect());
        prop_assert_eq!(a.len(), plain_a.len());
        prop_assert!((0..SLOT_COUNT).all(|slot| a.contains(slot) == plain_a.contains(&slot)));
        prop_assert_eq!(a.to_string().parse().ok(), Some(a.clone()).filter(|a| !a.is_empty()));
    }

    #[test]
    fn tables_match_one_assignment_per_slot(a in layouts(), b in layouts(), slots in sets()) {
        let (a, b) = (a.slots, b.slots);
        let (mut assigned, mut both) = (a.clone(), a.clone());
        assigned.assign(&slots, assignment(9));
        both.merge(&b);
        let newer = b.newer_than(&a);
        for slot in 0..SLOT_COUNT {
            prop_assert_eq!(assigned.get(slot), if slots.contains(slot) { assignment(9) } else { a.get(slot) });
            prop_assert_eq!(both.get(slot).version, a.get(slot).version.max(b.get(slot).version));
            prop_assert_eq!(newer.contains(slot), both.get(slot) != a.get(slot));
        }
        prop_assert_eq!(a.version_of(&slots), slots.iter().map(|slot| a.get(slot).version).max().unwrap_or(0));
    }

    #[test]
    fn layouts_merge_in_any_order(a in layouts(), b in layouts(), c in layouts()) {
        let all = merged(merged(a.clone(), &b), &c);
        prop_assert_eq!(&all, &merged(c.clone(), &merged(b.clone(), &a)));
        prop_assert_eq!(&all, &merged(all.clone(), &b));
        let is_replaced = |layout: &Layout| layout.successor(ClusterId([9; 16])).is_some();
        prop_assert_eq!(is_replaced(&all), [&a, &b, &c].into_iter().any(is_replaced));
        let foreign = Layout { deployment: ClusterId([7; 16]), ..b };
        prop_assert_eq!(&a, &merged(a.clone(), &foreign));
    }

    #[test]
    fn a_slot_is_the_bitwise_crc(key in prop::collection::vec(0..b'{', 0..40)) {
        let bit = |crc: u16, _| (crc << 1) ^ ((crc >> 15) * 0x1021);
        let crc = key.iter().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(*byte) << 8), bit));
        prop_assert_eq!(slot(&key), crc % SLOT_COUNT);
    }
}

#[test]
fn invalid_slot_lists_are_rejected() {
    for text in [
        "", ",", "1,", "16384", "0-16384", "2-1", "-1", "1-", "+1", "1 ", "a", "1-2-3",
    ] {
        assert!(text.parse::<SlotSet>().is_err(), "{text}");
    }
}

#[test]
fn new_shards_get_even_ranges() {
    for count in 1..=64 {
        let ids = Vec::from_iter((0..count).map(|byte| ClusterId([byte; 16])));
        let table = SlotTable::even(&ids);
        let share = usize::from(SLOT_COUNT) / ids.len();
        assert!(
            ids.iter()
                .all(|id| (share..=share + 1).contains(&table.slots_of(*id).len()))
        );
    }
}
