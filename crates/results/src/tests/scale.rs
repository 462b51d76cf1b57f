//! The sizes of a month, without their data.

use super::*;
use crate::part::Entry;
use crate::policy::{Size, choose};

const SEALS_PER_DAY: u64 = 467;
const SEAL_KEYS: u64 = 86_400_000 / SEALS_PER_DAY;

/// Runs two months at 1,000 operations per second. Each class has a lifetime in days, and a percentage of the keys.
fn two_months(classes: &[(u64, u64)]) {
    // Each index has its files' deaths and keys, in descending order.
    let mut indexes: Vec<(Size, Vec<(u64, u64)>)> = Vec::new();
    let mut written = 0;
    let mut count_max = 0;
    let mut count_sum = 0;
    let mut held_max = 0;
    let mut peak = 0;
    let mut live_max = 0;
    let index = |mut files: Vec<(u64, u64)>| {
        files.sort_by(|a, b| b.cmp(a));
        let live = files.iter().map(|file| file.1).sum();
        (
            Size {
                live,
                dead: 0,
                number: 0,
            },
            files,
        )
    };
    let seals = 60 * SEALS_PER_DAY;
    let mut rng = SplitMix(1);
    for now in 0..seals {
        let keys = SEAL_KEYS - 5000 + rng.next_u64() % 10_000;
        let files = classes
            .iter()
            .map(|(days, percent)| (now + days * SEALS_PER_DAY, keys * percent / 100));
        indexes.push(index(files.collect()));
        written += keys;
        indexes.retain_mut(|(size, files)| {
            while let Some((_, keys)) = files.pop_if(|file| file.0 <= now) {
                size.live -= keys;
                size.dead += keys;
            }
            size.live > 0
        });
        count_max = count_max.max(indexes.len());
        loop {
            indexes.sort_by_key(|index| index.0);
            let sizes: Vec<Size> = indexes.iter().map(|index| index.0).collect();
            let live: u64 = sizes.iter().map(|size| size.live).sum();
            let held: u64 = sizes.iter().map(|size| size.live + size.dead).sum();
            live_max = live_max.max(live);
            held_max = held_max.max(held);
            let Some(inputs) = choose(&sizes, live, 1 << 19, u64::MAX) else {
                break;
            };
            let merged = index(indexes.drain(inputs).flat_map(|index| index.1).collect());
            written += merged.0.live;
            peak = peak.max(held + merged.0.live);
            indexes.push(merged);
        }
        count_sum += indexes.len() as u64;
    }
    let count = count_sum / seals;
    let writes = written as f64 / (seals * SEAL_KEYS) as f64;
    let held = 100 * held_max / live_max;
    let peak = 100 * peak / live_max;
    println!(
        "{classes:?}: {live_max} keys, {count} indexes (at most {count_max}), {writes:.1} writes per key, memory {held} % (peak {peak} %)"
    );
    assert!(count <= 20 && count_max <= 32 && writes < 10.0 && held <= 110 && peak <= 126);
}

#[test]
fn merges_bound_indexes_writes_and_memory_for_two_months() {
    two_months(&[(30, 100)]);
    two_months(&[(1, 100)]);
    two_months(&[(1, 40), (7, 30), (30, 30)]);
}

#[test]
fn a_full_part_needs_little_memory_and_disk() {
    let disk = SimDisk::new();
    let mut rng = SplitMix(1);
    let keys = Params::new([0; 16]).part_keys as u64;
    let entries = Vec::from_iter((0..keys).map(|at| Entry::new(at << 40 | rng.next_u64() >> 24, 0, 50)));
    let mut out = crate::pages::PageWriter::create(&disk.storage(), 1, 0).unwrap();
    let part = crate::part::Part::write(&mut out, &entries).unwrap();
    println!("{} bytes for {keys} keys", part.memory_bytes());
    assert!(part.memory_bytes() * 100 < keys * 236 && out.end < keys * 19);
    assert!((0..100_000).filter(|_| part.may_contain(rng.next_u64())).count() < 10);
}

#[test]
fn an_entry_holds_large_offsets_and_lengths() {
    for bytes in (40..5000).chain([(1 << 29) - 1, 1 << 29]) {
        let entry = Entry::new(u64::MAX, 5 << 32, bytes).with_address(1 << 55 | 1);
        assert_eq!((entry.hash(), entry.address()), (u64::MAX, 1 << 55 | 1));
        assert!((bytes..=bytes + bytes / 8).contains(&entry.item_bytes_max()));
    }
}

/// Another hash would turn every stored index into misses. A change needs a new magic number.
#[test]
fn the_hash_is_stable() {
    // The reference vector of SipHash-1-3 for the key 0, 1, … 15 and the message 0, 1.
    let params = Params::new(std::array::from_fn(|at| u8::try_from(at).unwrap()));
    assert_eq!(params.hash(0, &[1]), 0x82cb_9b02_4dc7_d44d);
}
