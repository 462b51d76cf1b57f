//! `walctl rebuild-segment`. `testsuite/tests/backup/segment.rs` runs it with a server and a fetched backup.

use std::fs;

use crate::support::*;

fn command(segment: &str) -> String {
    let name = segment.trim_start_matches("data/");
    format!("rebuild-segment data {name} --from backup --into new.wal")
}

fn with_backup(fixture: &str) -> Sandbox {
    let sandbox = Sandbox::new(fixture);
    fixtures::copy(fixture, &sandbox.path("backup"));
    sandbox
}

#[track_caller]
fn assert_rebuilds(sandbox: &Sandbox, segments: &[String], fixture: &str) {
    for segment in segments {
        sandbox.run(&command(segment), 0);
        fs::rename(sandbox.path("new.wal"), sandbox.path(segment)).unwrap();
    }
    fixtures::copy(fixture, &sandbox.path("intact"));
    assert_eq!(sandbox.json("verify data --deep", 0)["deep"]["findings"], 0);
    sandbox.run("diff data intact --exact", 0);
}

#[track_caller]
fn assert_refuses(sandbox: &Sandbox, segment: &str, exit: i32, message: &str) {
    sandbox.expect(&command(segment), exit, message);
    assert!(!sandbox.path("new.wal").exists() && !sandbox.path("new.wal.tmp").exists());
}

const LOSSES: [fn(&Sandbox, &str); 4] = [
    |sandbox, segment| sandbox.edit(segment, |bytes| bytes[..4096].fill(7)),
    |sandbox, segment| sandbox.edit(segment, |bytes| bytes[4150..].fill(7)),
    |sandbox, segment| sandbox.edit(segment, |bytes| bytes.truncate(4150)),
    |sandbox, segment| sandbox.remove(segment),
];

#[test]
fn lost_segments_are_rebuilt() {
    for lose in LOSSES {
        for range in [0..1, 1..2, 2..3, 0..2] {
            let sandbox = with_backup("clean");
            let segments = &sandbox.list("data/wal")[range];
            segments.iter().for_each(|segment| lose(&sandbox, segment));
            assert_rebuilds(&sandbox, segments, "clean");
        }
    }
}

#[test]
fn a_backup_does_not_prove_the_end_of_a_crashed_log() {
    for lose in LOSSES {
        let sandbox = with_backup("killed");
        let newest = sandbox.list("data/wal").pop().unwrap();
        lose(&sandbox, &newest);
        assert_refuses(&sandbox, &newest, 5, "the end of the segment is unknown");
    }
}

#[test]
fn a_backup_without_the_record_is_refused() {
    assert_refuses(&with_backup("rot-in-the-middle"), "0", 5, "the record at lsn 147");
    let sandbox = Sandbox::new("rot-in-the-middle");
    sandbox.run("restore data --into backup --yes", 0);
    assert_refuses(&sandbox, "0", 6, "another cluster");
}

#[test]
fn a_record_of_another_epoch_is_refused() {
    let sandbox = with_backup("killed");
    let newest = sandbox.list("data/wal").pop().unwrap();
    sandbox.edit(&newest, |bytes| bytes[4150] ^= 1);
    let mut control = sandbox.control("data");
    control
        .history
        .iter_mut()
        .for_each(|entry| entry.epoch.nonce ^= 1);
    fs::write(sandbox.path("data/control"), control.encode()).unwrap();
    assert_refuses(&sandbox, &newest, 5, "neither directory has");
}

/// Zeros look like the unused end of a segment, so a shorter replacement would hide the loss.
#[test]
fn no_run_of_zeros_at_the_end_gives_a_shorter_log() {
    let sandbox = with_backup("killed");
    let newest = sandbox.list("data/wal").pop().unwrap();
    let end = sandbox.json("replay data", 0)["lsn"].clone();
    let bytes = fs::read(sandbox.path(&newest)).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    for offset in (4096..used).step_by(24).rev() {
        sandbox.edit(&newest, |bytes| bytes[offset..].fill(0));
        let output = sandbox.try_run(&(command(&newest) + " --json"));
        if code(&output) != 5 {
            assert_eq!(objects(&output)[0]["end_lsn"], end, "{offset}");
            sandbox.remove("new.wal");
        }
    }
}

#[test]
fn an_lsn_inside_a_segment_is_refused() {
    assert_refuses(&with_backup("clean"), "73", 1, "no segment begins at lsn 73");
}
