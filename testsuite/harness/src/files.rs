//! Lists and damages the files of a data directory.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The contents of every file under `dir`. Tests compare two results to prove that a directory is unchanged.
pub fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut open = vec![dir.to_owned()];
    while let Some(directory) = open.pop() {
        for entry in read_dir(&directory) {
            if entry.is_dir() {
                open.push(entry);
            } else {
                let bytes = fs::read(&entry).expect("a file of the test is readable");
                files.insert(entry, bytes);
            }
        }
    }
    files
}

/// The path and the metadata of every file and folder under `dir`. A running server may remove some meanwhile, and those are omitted.
pub fn walk(dir: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else {
            continue;
        };
        if metadata.is_dir() {
            found.extend(walk(&entry.path()));
        }
        found.push((entry.path(), metadata));
    }
    found
}

/// Copies every file under `dir` to the same place under `into`.
pub fn copy(dir: &Path, into: &Path) {
    for (path, bytes) in tree(dir) {
        let copy = into.join(path.strip_prefix(dir).expect("the file is in the directory"));
        fs::create_dir_all(copy.parent().expect("a file is in a directory"))
            .and_then(|()| fs::write(copy, bytes))
            .expect("a directory of the test is writable");
    }
}

/// Puts `dir` back into the state that [`tree`] returned for it, without empty directories.
pub fn restore(dir: &Path, files: &BTreeMap<PathBuf, Vec<u8>>) {
    fs::remove_dir_all(dir).expect("a directory of the test is writable");
    for (path, bytes) in files {
        fs::create_dir_all(path.parent().expect("a file is in a directory"))
            .and_then(|()| fs::write(path, bytes))
            .expect("a directory of the test is writable");
    }
}

/// The log's segments, oldest first.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    with_extension(&dir.join("wal"), "wal")
}

/// The snapshots, oldest first.
pub fn snapshots(dir: &Path) -> Vec<PathBuf> {
    with_extension(&dir.join("snap"), "snap")
}

/// The result files, smallest first.
pub fn result_files(dir: &Path) -> Vec<PathBuf> {
    if !dir.join("results").exists() {
        return Vec::new();
    }
    let mut paths = with_extension(&dir.join("results"), "res");
    paths.sort_by_cached_key(|path| path.metadata().map_or(0, |file| file.len()));
    paths
}

/// Overwrites the bytes at `offset`.
pub fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    let file = fs::OpenOptions::new()
        .write(true)
        .open(path)
        .expect("the file exists");
    file.write_all_at(bytes, offset)
        .expect("a file of the test is writable");
}

/// Shortens a file to `length`.
pub fn truncate(path: &Path, length: u64) {
    let file = fs::OpenOptions::new().write(true).open(path);
    file.and_then(|file| file.set_len(length))
        .expect("a file of the test is writable");
}

/// Flips the lowest bit of the byte at `offset`.
pub fn flip(path: &Path, offset: u64) {
    let mut byte = [0];
    fs::File::open(path)
        .and_then(|file| file.read_exact_at(&mut byte, offset))
        .expect("the offset is inside the file");
    overwrite(path, offset, &[byte[0] ^ 1]);
}

fn with_extension(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut paths = read_dir(directory);
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    paths
}

fn read_dir(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory of the test is readable");
    entries
        .map(|entry| entry.expect("a directory of the test is readable").path())
        .collect()
}
