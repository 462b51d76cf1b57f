//! Damage gives a doubt, a lost value or a refused start. It never gives a miss or an older item.

use super::*;
use std::sync::Arc;

const KEYS: usize = 9;

/// Four files of equal length, so that swapped files have valid items at the same offsets.
fn small(params: Params) -> (SimDisk, Model, Results<SimStorage>) {
    let (disk, mut model, mut results) = start(params);
    for keys in [[0, 1, 2, 3, 4, 4], [3, 5, 6, 7, 8, 6]] {
        results
            .apply(model.seal((0..6).map(|at| (keys[at], [10, 20][at % 2], 2))))
            .unwrap();
        model.is_hiding = true;
    }
    (disk, model, results)
}

fn lost(item: &Stored) -> Stored {
    Stored {
        value: Value::Lost,
        ..item.clone()
    }
}

/// Returns the number of doubts.
fn assert_no_miss(model: &Model, reader: &Reader<SimStorage>) -> usize {
    let mut doubts = 0;
    let mut judge = |file: FileId, item: &Stored, answer: &Answer, faults: &[Fault]| {
        let is_error = answer.doubts.contains(&file) || answer.items.contains(&lost(item));
        assert!(
            answer.items.contains(item) || (is_error && !faults.is_empty()),
            "{item:?}: {answer:?}"
        );
        doubts += answer.doubts.len();
    };
    for number in 0..KEYS {
        let ((file, item), (answer, faults)) = (model.latest(number).unwrap(), lookup(reader, number));
        assert!(reader.may_contain(item.db, &item.key, Lsn::new(0)));
        judge(file, item, &answer, &faults);
    }
    for (file, items) in &model.files {
        let mut faults = Vec::new();
        let answer = reader.read(&blocks(file, Select::All), &mut { UNLIMITED }, &mut faults);
        items
            .iter()
            .for_each(|item| judge(file.id, item, &answer, &faults));
    }
    doubts
}

/// Starts a copy of the disk, and returns its doubts. Returns `None` if the start is refused.
fn restart(disk: &SimDisk, model: &Model, params: Params, keeps_index: bool) -> Option<usize> {
    let disk = SimDisk::from_image(&disk.image());
    for name in disk.names(Dir::Index).iter().filter(|_| !keeps_index) {
        disk.remove(Dir::Index, name);
    }
    let inspection = inspect(&disk.storage(), &model.live(), params);
    let is_known = inspection.unknown.is_empty();
    let opened = Results::open(inspection);
    assert_eq!(opened.is_ok(), is_known);
    Some(assert_no_miss(model, &opened.ok()?.reader()))
}

#[test]
#[ignore = "slow"]
fn every_flipped_byte_and_every_truncation_is_safe() {
    for params in [params(64, 4), params(3, 4)] {
        let (disk, model, results) = small(params);
        for ((dir, name), bytes) in disk.contents() {
            for at in 0..bytes.len() {
                disk.flip(dir, &name, at, 1 << (at % 8));
                let doubts = assert_no_miss(&model, &results.reader());
                assert_eq!(doubts > 0, dir == Dir::Index, "{name} {at}");
                assert_eq!(
                    restart(&disk, &model, params, dir == Dir::Index),
                    Some(0),
                    "{name} {at}"
                );
                disk.truncate(dir, &name, at);
                assert_no_miss(&model, &results.reader());
                restart(&disk, &model, params, dir == Dir::Index);
                disk.append(dir, &name, &bytes[at..]);
            }
        }
    }
}

#[test]
fn every_deleted_or_swapped_file_is_safe() {
    for params in [64, 3, 0].map(|bits| params(bits, 4)) {
        let files = small(params).0.contents();
        // A diverged history has other keys at the same positions.
        let mut diverged = Model {
            nonce: 1,
            ..Model::default()
        };
        let ops = diverged.seal((0..6).map(|at| (50 + at, [10, 20][at % 2], 2)));
        let FileOp::Write { bytes: foreign, .. } = &ops[0] else {
            panic!()
        };
        for ((dir, name), own) in &files {
            for other in files
                .values()
                .filter(|other| *other != own)
                .map(Some)
                .chain([Some(foreign), None])
            {
                let (disk, model, results) = small(params);
                match other {
                    Some(other) => disk.change(*dir, name, |bytes| bytes.clone_from(other)),
                    None => disk.remove(*dir, name),
                };
                assert_no_miss(&model, &results.reader());
                assert!(restart(&disk, &model, params, true).is_some());
                assert_eq!(
                    restart(&disk, &model, params, false).is_some(),
                    *dir == Dir::Index
                );
            }
        }
    }
}

#[test]
fn items_and_key_blocks_replace_each_other_in_a_long_file() {
    let (disk, mut model, mut results) = start(params(64, 1000));
    results
        .apply(model.seal((0..400).map(|number| (number, 10, if number == 140 { 270_000 } else { 1 }))))
        .unwrap();
    let (file, items) = model.files.first_key_value().unwrap();
    let name = file.id.name();
    let end = usize::try_from(file.bytes).unwrap();
    assert!(crate::read_counts(&disk.storage(), file).is_ok());
    for at in (end - 12_000..end - 1400)
        .step_by(350)
        .chain((end - 56..end - 8).step_by(8))
    {
        disk.flip(Dir::Results, &name, at, 1);
        let mut faults = Vec::new();
        let read = |block| {
            crate::ResultFile::open(&disk.storage(), file)
                .unwrap()
                .read_block(block, &Select::All, &mut faults)
                .unwrap()
        };
        assert!(
            (0..file.blocks).flat_map(read).eq(items.iter().cloned()) && !faults.is_empty(),
            "{at}"
        );
        disk.flip(Dir::Results, &name, at, 1);
    }
    disk.overwrite(Dir::Results, &name, 0, &vec![0; 400 * 46 + 269_999]);
    for (number, item) in items.iter().enumerate() {
        assert_eq!(lookup(&results.reader(), number).0.items, [lost(item)]);
    }
}

fn part_mut<S: idem_wal::storage::Storage>(results: &mut crate::Results<S>) -> &mut crate::part::Part {
    let view = Arc::get_mut(&mut results.upkeep.view).unwrap();
    &mut Arc::get_mut(&mut view.indexes[1].index).unwrap().parts[0]
}

#[test]
fn no_flipped_bit_in_memory_changes_an_answer() {
    let (_, model, mut results) = small(params(64, 100));
    let flip = |part: &mut crate::part::Part, bit: usize| {
        let mut words = Vec::from_iter(
            part.filter
                .shapes
                .as_flattened_mut()
                .iter_mut()
                .chain(&mut part.fences),
        );
        match bit.checked_sub(64 * words.len()) {
            None => *words[bit / 64] ^= 1 << (bit % 64),
            Some(bit) => *part.filter.cells.get_mut(bit / 16)? ^= 1 << (bit % 16),
        }
        Some(())
    };
    for bit in 0.. {
        if flip(part_mut(&mut results), bit).is_none() {
            return assert!(bit > 500);
        }
        model.check(&results.reader(), 0..20);
        flip(part_mut(&mut results), bit);
    }
}

#[test]
fn a_scrub_bypasses_and_heals_a_filter_whose_parity_hides_its_damage() {
    let (disk, model, mut results) = small(params(64, 100));
    part_mut(&mut results)
        .filter
        .cells
        .iter_mut()
        .for_each(|cell| *cell ^= 3);
    let reader = results.reader();
    let names = disk.names(Dir::Index);
    assert_eq!(lookup(&reader, 0).0.items, []);
    results.scrub();
    settle(&mut results);
    assert!(matches!(results.take_faults()[..], [Fault::Index(1, _)]));
    assert_ne!(disk.names(Dir::Index), names);
    model.check(&reader, 0..20);
    model.check(&results.reader(), 0..20);
}

#[test]
fn a_bad_index_serves_a_missing_file_until_its_repair() {
    let (disk, mut model, mut results) = start(params(64, 5000));
    for span in 0..4 {
        results
            .apply(model.seal((0..1000).map(|at| (1000 * span + at, [10, 20][at % 2], 1))))
            .unwrap();
    }
    let file = model.live()[0].id;
    let bytes = disk.bytes(Dir::Results, &file.name()).unwrap();
    disk.remove(Dir::Results, &file.name());
    disk.flip(Dir::Index, &disk.names(Dir::Index)[0], 5000, 1);
    settle(&mut results);
    assert!(matches!(
        results.take_faults()[..],
        [Fault::Index(1, _), Fault::File(..)]
    ));
    results = Results::open(inspect(&disk.storage(), &model.live(), params(64, 5000))).unwrap();
    for number in (0..1000).step_by(2) {
        assert_eq!(lookup(&results.reader(), number).0.doubts, [file]);
        assert_eq!(lookup(&results.reader(), number + 1).0.items.len(), 1);
    }
    results.note_fault(1);
    settle(&mut results);
    disk.put(Dir::Results, &file.name(), &bytes);
    results.scrub();
    settle(&mut results);
    model.check(&results.reader(), (0..3000).step_by(7));
}
