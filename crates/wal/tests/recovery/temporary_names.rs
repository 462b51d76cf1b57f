//! Unexpected entries under temporary names, on the real file system.
//!
//! A start removes them and never writes through them. An entry that cannot be removed fails the start.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::Path;

use idem_protocol::UnixMs;
use idem_wal::recovery::{FindingKind, NullSink, OpenParams, Row, VerifyOptions, open, verify_log};
use idem_wal::storage::DiskStorage;

/// The temporary names that a start cleans up.
const NAMES: [&str; 5] = [
    "control.tmp",
    "wal/new.tmp",
    "wal/spare-0",
    "wal/spare-1",
    "snap/00000000000000000009.tmp",
];

/// Creates an entry at the first path. Links point to the unrelated file at the second path.
type Put = fn(&Path, &Path);

const REMOVABLE: [(&str, Put); 5] = [
    ("a symlink", |name, victim| symlink(victim, name).unwrap()),
    ("a hard link", |name, victim| fs::hard_link(victim, name).unwrap()),
    ("a FIFO", |name, _| {
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, name, rustix::fs::FileType::Fifo, mode, 0).unwrap();
    }),
    ("a socket", |name, _| drop(UnixListener::bind(name).unwrap())),
    ("an empty directory", |name, _| fs::create_dir(name).unwrap()),
];

/// Starts once. Returns the warnings and the result of opening the log.
fn start(path: &Path, expected: Row, seed: u8) -> (Vec<String>, Result<(), String>) {
    let storage = DiskStorage::open(path).unwrap();
    let options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    let report = verify_log(&storage, &options, &mut NullSink);
    assert_eq!(report.row, expected);
    let warnings = report
        .findings
        .iter()
        .filter(|finding| matches!(finding.kind, FindingKind::Warning(_)))
        .map(|finding| {
            let location = finding.location.as_ref().unwrap();
            format!("{}: {}", location.dir.join(&location.name), finding.message)
        })
        .collect();
    let mut count = 0;
    let params = OpenParams {
        now: UnixMs::new(1_000),
        segment_bytes: 4096 + 2048,
        entropy: Box::new(move || {
            count += 1;
            [count ^ seed; 16]
        }),
    };
    let opened = open(&storage, report, params);
    (warnings, opened.map(drop).map_err(|error| error.to_string()))
}

/// Creates a log. The path is short because socket paths have a length limit.
fn log() -> tempfile::TempDir {
    let directory = tempfile::Builder::new().prefix("w").tempdir().unwrap();
    fs::create_dir(directory.path().join("data")).unwrap();
    assert_eq!(
        start(&directory.path().join("data"), Row::New, 0x80),
        (vec![], Ok(()))
    );
    directory
}

fn clear(path: &Path) {
    let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
}

#[test]
fn removable_entries_are_removed_without_writing_through_them() {
    let directory = log();
    let (data, victim) = (directory.path().join("data"), directory.path().join("victim"));
    // As long as a segment, so that a link to it looks like a reusable spare.
    let contents = [7; 4096 + 2048];
    fs::write(&victim, contents).unwrap();
    let mut seed = 0;
    for name in NAMES {
        for (kind, put) in REMOVABLE {
            seed += 1;
            clear(&data.join(name));
            put(&data.join(name), &victim);
            let started = start(&data, Row::IntactWithoutShutdown, seed);
            assert_eq!(started, (vec![], Ok(())), "{kind} as {name}");
            let left = fs::symlink_metadata(data.join(name)).ok();
            assert!(left.is_none_or(|left| left.is_file()), "{kind} as {name}");
            assert_eq!(fs::read(&victim).unwrap(), contents, "{kind} as {name}");
        }
    }
}

#[test]
fn a_non_empty_directory_fails_the_start() {
    for name in NAMES {
        let directory = log();
        let data = directory.path().join("data");
        clear(&data.join(name));
        fs::create_dir_all(data.join(name).join("kept")).unwrap();
        let (_, started) = start(&data, Row::IntactWithoutShutdown, 1);
        let error = started.unwrap_err();
        assert!(
            error.contains(name) && error.contains("not empty"),
            "{name}: {error}"
        );
        assert!(data.join(name).join("kept").exists());
    }
}

#[test]
fn the_same_rules_apply_to_a_new_directory() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("wal/new.tmp/kept")).unwrap();
    let (_, started) = start(directory.path(), Row::New, 1);
    assert!(started.unwrap_err().contains("wal/new.tmp"));
    fs::remove_dir(directory.path().join("wal/new.tmp/kept")).unwrap();
    assert_eq!(start(directory.path(), Row::New, 1), (vec![], Ok(())));
}
