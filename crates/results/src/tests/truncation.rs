//! A start after a truncation shares the filters that the process already has.

use super::*;
use crate::inspect_again;
use idem_wal::storage::DiskStorage;

/// Other tests run in the same process, so only this thread counts.
fn bytes_read_by<T>(work: impl FnOnce() -> T) -> usize {
    let total = || -> usize {
        let text = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        text.lines()
            .find_map(|line| line.strip_prefix("rchar: "))
            .unwrap()
            .parse()
            .unwrap()
    };
    let before = total();
    work();
    total() - before
}

#[test]
fn the_reads_do_not_grow_with_the_keys() {
    for keys in [20_000, 80_000] {
        let root = tempfile::tempdir().unwrap();
        let mut model = Model::default();
        let storage = DiskStorage::open(root.path()).unwrap();
        let params = Params::new([7; 16]);
        let mut results = Results::open(inspect(&storage, &[], params)).unwrap();
        results
            .apply(model.seal((0..keys).map(|number| (number, 10, 1))))
            .unwrap();
        let fresh = bytes_read_by(|| inspect(&storage, &model.live(), params));
        let reused =
            bytes_read_by(|| inspect_again(&storage, &model.live(), params, Some(&results.reader())));
        println!("{keys} keys: {fresh} bytes, and {reused} with reused filters");
        assert!(fresh > 2 * keys && reused < 10_000);
    }
}

#[test]
fn a_reused_index_serves_the_files_that_are_live_after_the_truncation() {
    let (disk, mut model, mut results) = start(params(64, 100));
    for span in 0..4 {
        results
            .apply(model.seal((0..10).map(|at| (10 * span + at, 10, 1))))
            .unwrap();
    }
    settle(&mut results);
    assert_eq!(results.reader().index_files(), 1);
    // The lost tail has dropped the first file, and has sealed the last one.
    results
        .apply(vec![FileOp::Forget(model.live()[0].first)])
        .unwrap();
    model.files.pop_last();
    let again = inspect_again(
        &disk.storage(),
        &model.live(),
        params(64, 100),
        Some(&results.reader()),
    );
    model.check(&again.reader, 0..40);
}

#[test]
fn another_index_with_the_same_number_is_loaded() {
    let [(_, _, earlier), (disk, model, _)] = [0..10, 10..20].map(|keys| {
        let (disk, mut model, mut results) = start(params(64, 100));
        results
            .apply(model.seal(keys.map(|number| (number, 10, 1))))
            .unwrap();
        (disk, model, results)
    });
    let again = inspect_again(
        &disk.storage(),
        &model.live(),
        params(64, 100),
        Some(&earlier.reader()),
    );
    model.check(&again.reader, 0..20);
}
