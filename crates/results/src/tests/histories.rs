//! Intact files give exact answers, whatever fails or stops in between.

use super::*;
use idem_protocol::shard::SlotSet;
use idem_wal::WriteError;
use idem_wal::storage::{Storage, StorageFile};
use std::io::ErrorKind;

/// Runs a history in which `arm` has set one fault. Returns whether the fault has occurred.
fn history(seed: u64, rounds: usize, arm: impl Fn(&SimDisk, usize, &mut SplitMix)) -> bool {
    let mut rng = SplitMix(seed);
    let mut params = params(if seed.is_multiple_of(2) { 64 } else { 3 }, 4 + rng.below(30));
    let (disk, mut model, mut results) = start(params);
    let mut has_failed = false;
    let mut checkpoint = model.clone();
    for round in 0..rounds {
        arm(&disk, round, &mut rng);
        let before = model.clone();
        let old_reader = results.reader();
        let count = 1 + rng.below(20);
        let mut ops =
            model.seal((0..count).map(|_| (rng.below(100), [10, 20, 30][rng.below(3)], rng.below(50))));
        for _ in 0..rng.below(5).min(model.files.len()) {
            let file = model.live()[rng.below(model.files.len())];
            model.files.remove(&file);
            ops.push(FileOp::Forget(file.first));
        }
        let applied = results.apply(ops.clone());
        let is_applied = applied.is_ok();
        let outcome = applied.and_then(|()| (0..rng.below(5)).try_for_each(|_| results.maintain().map(drop)));
        has_failed |= outcome.is_err() || disk.is_crashed();
        if disk.is_crashed() {
            match rng.below(3) {
                0 => disk.kill(),
                _ => disk.power_loss_seeded(rng.next_u64() ^ disk.operations()),
            }
            params.hash_key[0] += 1;
            match rng.below(3) {
                0 if is_applied => results = model.open(&disk, params),
                1 => {
                    // A truncation revives forgotten files, and the new history reuses positions.
                    model = Model {
                        nonce: rng.next_u64(),
                        ..checkpoint.clone()
                    };
                    results = model.open(&disk, params);
                }
                _ => {
                    results = before.open(&disk, params);
                    results.apply(ops).unwrap();
                }
            }
            model.check(&results.reader(), 0..100);
        } else {
            if let Err(error) = outcome {
                assert!(matches!(error, WriteError::Retry(_)), "{error}");
                assert!(is_applied || results.reader().indexed() == old_reader.indexed());
                disk.heal_writes();
                disk.set_space(None);
                results.apply(Vec::new()).unwrap();
            }
            assert_eq!(results.reader().indexed().get(), model.position);
            before.check(&old_reader, [rng.below(100)]);
        }
        model.check(&results.reader(), (0..8).map(|_| rng.below(100)));
        assert_eq!((results.take_faults(), results.queued_bytes()), (vec![], 0));
        if round % 5 == 0 {
            checkpoint = model.clone();
        }
    }
    disarm(&disk);
    results.scrub();
    settle(&mut results);
    model.check(&results.reader(), 0..100);
    assert_eq!((results.take_faults(), results.merge_bytes()), (vec![], 0));
    assert_eq!(disk.names(Dir::Index).len(), results.reader().index_files());
    assert!(disk.names(Dir::Results).iter().all(|name| name.ends_with(".res")));
    has_failed
}

fn disarm(disk: &SimDisk) {
    disk.crash_after(u64::MAX);
    disk.heal_writes();
    disk.set_space(None);
}

/// `cargo xtask ci search` sets `IDEM_SEED`.
fn first_seed() -> u64 {
    std::env::var("IDEM_SEED").map_or(0, |seed| seed.parse().expect("IDEM_SEED is a number"))
}

#[test]
fn seeded_histories_match_a_naive_map() {
    let count = if std::env::var_os("IDEM_LONG").is_some() {
        400
    } else {
        30
    };
    for seed in (first_seed()..).take(count) {
        println!("seed {seed}");
        history(seed, 60, |disk, _, rng| {
            disarm(disk);
            match rng.below(10) {
                0 | 1 => disk.crash_after(rng.next_u64() % 30),
                2 => disk.set_space(Some(rng.next_u64() % 4000)),
                3 => disk.fail_renames(ErrorKind::StorageFull),
                _ => {}
            }
        });
    }
}

#[test]
fn a_crash_or_a_full_disk_at_every_operation_is_harmless() {
    let faults: [fn(&SimDisk, u64); 2] = [SimDisk::crash_after, |disk, at| {
        disk.fail_writes(at, ErrorKind::StorageFull)
    }];
    for seed in 0..2 {
        for fault in faults {
            let fails = |at: &u64| {
                history(seed, 8, |disk, round, _| {
                    if round == 0 {
                        fault(disk, *at)
                    }
                })
            };
            assert!((0..).take_while(fails).count() > 10);
        }
    }
}

#[test]
fn forgetting_frees_a_stuck_queue() {
    let (disk, mut model, mut results) = start(params(64, 100));
    results.apply(model.seal([(0, 10, 5)])).unwrap();
    disk.set_space(Some(10));
    assert!(results.apply(model.seal([(1, 10, 5000)])).is_err());
    assert!(results.queued_bytes() > 5000);
    results.apply([1, 3, 99].map(FileOp::Forget).into()).unwrap();
    assert_eq!(results.reader().indexed().get(), model.position);
    assert_eq!(disk.names(Dir::Results), [model.live()[0].id.name()]);
    assert!(disk.names(Dir::Index).is_empty());
}

#[test]
fn seals_and_a_start_keep_at_most_40_indexes() {
    let (disk, mut model, mut results) = start(params(64, 2));
    for number in 0..300 {
        results.apply(model.seal([(number, 10, 1)])).unwrap();
        model.check(&results.reader(), [number / 2]);
    }
    disk.names(Dir::Index)
        .iter()
        .for_each(|name| assert!(disk.remove(Dir::Index, name)));
    model.check(&model.open(&disk, params(64, 2)).reader(), 0..301);
}

#[test]
fn small_merges_overtake_a_long_one_and_a_start_reuses_it() {
    let (disk, mut model, mut results) = start(params(64, 100));
    for count in [500, 500, 500, 500, 1, 1, 1, 1] {
        results
            .apply(model.seal((0..count).map(|number| (number, 10, 1))))
            .unwrap();
        results.maintain().unwrap();
    }
    assert_eq!(results.reader().index_files(), 5);
    assert!(results.merge_bytes() > 20_000);
    settle(&mut results);
    model.files.retain(|file, _| file.first < 1000);
    let before = disk.operations();
    model.check(&model.open(&disk, Params::new([9; 16])).reader(), 0..100);
    assert_eq!(
        disk.operations() - before,
        1,
        "the start only removes the small index"
    );
}

#[test]
fn equal_hashes_span_pages() {
    for bits in [64, 3] {
        let (_, mut model, mut results) = start(params(bits, 4000));
        for span in 0..4 {
            let puts = (0..3300).map(|at| (if at < 150 { 150 * span + at } else { 0 }, [10, 20][at % 2], 1));
            results.apply(model.seal(puts)).unwrap();
        }
        settle(&mut results);
        assert_eq!(results.reader().index_files(), 1);
        model.check(&results.reader(), (0..610).step_by(if bits == 3 { 9 } else { 1 }));
    }
}

#[test]
fn reads_select_and_respect_the_budget() {
    let (_, mut model, mut results) = start(params(64, 100));
    results
        .apply(model.seal((0..300).map(|number| (number, 10, 10))))
        .unwrap();
    let file = model.live()[0];
    let reader = results.reader();
    let read = |read: &Read, value_bytes, key_bytes| {
        reader.read(
            read,
            &mut Budget {
                value_bytes,
                key_bytes,
            },
            &mut Vec::new(),
        )
    };
    let keys = blocks(&file, Select::Keys(1, Some(b"*7"[..].into())));
    for (budget, expected) in [(15 * 21, (15, false)), (15 * 21 - 1, (14, true))] {
        let answer = read(&keys, 0, budget);
        assert_eq!((answer.items.len(), answer.is_truncated), expected);
    }
    let items = read(&blocks(&file, Select::Slots(SlotSet::all())), 25, 0).items;
    assert_eq!(
        (items.len(), &items[1], &items[2].value),
        (150, &model.files[&file][2], &Value::Skipped(10))
    );
    let (db, key) = key(5);
    assert_eq!(
        read(&Read::Key { db, key }, 9, 0).items[0].value,
        Value::Skipped(10)
    );
}

#[test]
fn a_seal_and_a_scrub_survive_the_removal_of_real_directories() {
    let root = tempfile::tempdir().unwrap();
    let mut model = Model::default();
    let storage = idem_wal::storage::DiskStorage::open(root.path()).unwrap();
    let mut results = Results::open(inspect(&storage, &[], params(64, 300))).unwrap();
    let mut ops = model.seal((0..1000).map(|number| (number, 10, 300)));
    let seal = ops.split_off(ops.len() - 1);
    results.apply(ops).unwrap();
    std::fs::remove_dir_all(root.path().join("results")).unwrap();
    results.apply(seal).unwrap();
    let file = model.live()[0];
    assert_eq!(
        storage
            .open(Dir::Results, &file.id.name())
            .unwrap()
            .len()
            .unwrap(),
        file.bytes
    );
    std::fs::remove_dir_all(root.path().join("index")).unwrap();
    for faults in [1, 0] {
        results.scrub();
        while results.maintain().unwrap() {}
        assert_eq!(results.take_faults().len(), faults);
    }
    assert!(inspect(&storage, &[file], params(64, 300)).unindexed.is_empty());
}
