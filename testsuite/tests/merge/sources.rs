//! Other histories as sources: a wrong volume, the log of a lossy promotion, and damaged directories.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use idem_testsuite::nodes::{Node, asynchronous, contents, options, outrun_the_log, write_kib};
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::{files, walctl};

use super::support::{
    Backup, INCOMPLETE, LISTED, assert_stored, assert_valid_log, consent, explanation, listed, merge,
    reasons, stop_with_consent, writes,
};
use crate::results::support::{HOUR_MS, all_on_disk, assert_replays, complete, fill, fill_file, result};

#[test]
fn the_records_of_a_wrong_volume_arrive_newest_first_behind_a_horizon() {
    let target = Node::primary(options());
    target.ask("HORIZON CLEAR");
    let source = Node::primary(options());
    for first in [0, 300] {
        fill_file(&source, first..first + 300);
    }
    source.save();
    fill(&source, 600..1200);
    source.ask("IDEM doubt BEGIN f a 600000 HOLD 1 KEEP AGE 600000; IDEM let-go BEGIN f a 600000 HOLD 1 KEEP AGE 600000");
    source.ask("IDEM let-go ABORT f a-forgotten; LIMIT rate 5 600000; SET text v");
    let flag = consent(&source);
    source.kill();

    let report = merge(&source.data, &target, &flag);
    assert_stored(&report, INCOMPLETE, 1200, 0);
    assert_eq!(reasons(&report), ["writes_left_out"]);
    assert!(explanation(&report).contains("such as: rate, text"), "{report:?}");
    assert!(
        report
            .stderr
            .contains("1 standing for a lost record, 1 aborted, 2 other keys"),
        "{report:?}"
    );
    assert_eq!(target.ask("DBSIZE"), ":1200");
    let dump = walctl::dump(&target.data, &["--opcode", "IdempotencyPut"]);
    let order = Vec::from_iter(dump.lines.iter().map(|line| line["key"].as_str().unwrap()));
    assert_eq!(order, Vec::from_iter((0..1200).rev().map(|n| format!("op:{n}"))));
    let source_end = walctl::dump(&source.data, &[]).last()["time_ms"].to_string();
    assert_eq!(target.info("idem_horizon_ms"), source_end);

    let before = writes(&target);
    assert_stored(&merge(&source.data, &target, &flag), INCOMPLETE, 0, 0);
    assert_eq!(writes(&target), before);
    assert_replays(&target, 0..1200);
    assert_valid_log(&target);
}

#[test]
fn an_older_copy_of_the_same_history_sets_no_horizon() {
    let mut node = Node::primary(options());
    node.ask("HORIZON CLEAR; IDEM k BEGIN f a 600000; IDEM aborted BEGIN f a 600000");
    node.stop();
    let copy = node.dir.path().join("copy");
    files::copy(&node.data, &copy);
    node.start();
    node.ask("IDEM k COMPLETE f a done; IDEM aborted ABORT f a");
    assert_stored(&merge(&copy, &node, ""), INCOMPLETE, 0, 1);
    assert_eq!(node.ask("HORIZON; IDEM k BEGIN f b 1"), "nil; [completed done]");
}

#[test]
fn the_log_that_a_promotion_has_dropped_is_merged_from_the_old_directory() {
    let mut old = Node::primary(asynchronous());
    let mut new = Node::replica(old.address, asynchronous());
    fill(&old, 0..20);
    old.ask("IDEM late BEGIN f a 600000 HOLD 600000 KEEP");
    new.catch_up(&old);
    new.stop();
    fill(&old, 20..40);
    old.ask("IDEM late COMPLETE f a done");
    old.kill();
    new.start();
    new.promote();
    assert_eq!(new.ask("IDEM op:39 BEGIN f second 600000"), "[acquired]");
    let saved = old.start_empty(new.address);
    old.catch_up(&new);

    // The tool finds the primary through its replica.
    let report = merge(&saved, &old, "--original");
    assert_stored(&report, LISTED, 21, 0);
    assert_eq!(listed(&report), BTreeSet::from(["op:39".to_owned()]));
    assert_replays(&new, 0..40);
    assert_eq!(new.ask("IDEM late BEGIN f b 1"), "[completed done]");
    assert_valid_log(&new);
}

#[test]
fn two_sources_complete_the_same_keys_in_either_order() {
    let sources = [(); 2].map(|()| Node::primary(options()));
    // Each key has another pair of states: missing, pending or completed, by the same owner or by two.
    let mut expected = BTreeSet::new();
    for number in 0..18 {
        for (index, source) in sources.iter().enumerate() {
            let owner = if number < 9 { 0 } else { index };
            let state = [number % 3, number / 3 % 3][index];
            if state >= 1 {
                source.ask(&format!("IDEM k{number} BEGIN f {owner} 600000 HOLD 600000 KEEP"));
            }
            if state == 2 {
                source.ask(&format!("IDEM k{number} COMPLETE f {owner} done"));
                expected.insert(number);
            }
        }
    }
    let flags = sources.each_ref().map(stop_with_consent);
    for order in [[0, 1], [1, 0]] {
        let target = Node::primary(options());
        // The second source has some keys under another owner than the first.
        for (index, code) in order.into_iter().zip([0, LISTED]) {
            let report = merge(&sources[index].data, &target, &flags[index]);
            assert_eq!(report.code, code, "{report:?}");
        }
        let is_completed = |number: &usize| {
            target
                .ask(&format!("IDEM k{number} INSPECT"))
                .contains("completed")
        };
        assert_eq!(BTreeSet::from_iter((0..18).filter(is_completed)), expected);
        assert_eq!(target.ask("DBSIZE"), ":16");
        assert_valid_log(&target);
    }
}

/// Flips a bit in the first copy of `bytes`.
pub(super) fn damage(file: &Path, bytes: &str) {
    let contents = fs::read(file).unwrap();
    let offset = contents
        .windows(bytes.len())
        .position(|window| window == bytes.as_bytes());
    files::flip(file, offset.unwrap() as u64 + 20);
}

#[test]
fn a_damaged_source_gives_what_is_readable_and_names_the_rest() {
    let source = Node::primary(all_on_disk().fixed_layout());
    let missing = source.data.join(fill_file(&source, 0..10));
    let flipped = source.data.join(fill_file(&source, 10..300));
    outrun_the_log(&source);
    fill(&source, 300..320);
    let flag = consent(&source);
    source.stop();
    fs::remove_file(&missing).unwrap();
    damage(&flipped, &result(100));
    let has_record = |segment: &std::path::PathBuf| {
        String::from_utf8_lossy(&fs::read(segment).unwrap()).contains(&result(310))
    };
    damage(
        &files::segments(&source.data)
            .into_iter()
            .find(has_record)
            .unwrap(),
        &result(310),
    );

    let target = Node::primary(options());
    let report = merge(&source.data, &target, &flag);
    assert_stored(&report, INCOMPLETE, 308, 1);
    let named = explanation(&report);
    for words in ["key op:100", "up to 10 keys", "corrupt record"] {
        assert!(named.contains(words), "{named}");
    }
    assert_eq!(target.ask("IDEM op:310 BEGIN f x 1"), "[pending]");
    for readable in [10..100, 101..310, 311..320] {
        assert_replays(&target, readable);
    }

    // A second charge does not hide the damage.
    target.ask("DEL op:10; IDEM op:10 BEGIN f second 600000");
    let report = merge(&source.data, &target, &flag);
    assert_stored(&report, INCOMPLETE, 1, 0);
    // The strings that have pushed the old log out are lost writes.
    assert_eq!(reasons(&report), ["unreadable", "writes_left_out"]);
    assert_eq!(listed(&report), BTreeSet::from(["op:10".to_owned()]));
}

#[test]
fn damage_in_the_last_record_of_a_live_source_is_named() {
    let (source, target) = (
        Node::primary(IdemdOptions::default().fixed_layout()),
        Node::primary(options()),
    );
    complete(&mut source.client(), 0..9, HOUR_MS);
    source.ask("IDEM last BEGIN f a 600000");
    source.ask(&format!("IDEM last COMPLETE f a {}", result(9)));
    // Without the proof frame, a damaged last record looks like a write that is still under way.
    source.settle();
    damage(&files::segments(&source.data).pop().unwrap(), &result(9));
    let report = merge(&source.data, &target, &consent(&source));
    assert_stored(&report, INCOMPLETE, 9, 1);
    assert_eq!(reasons(&report), ["running", "unreadable"]);
}

#[test]
fn a_source_that_may_have_lost_its_end_gets_no_all_clear() {
    let source = Node::primary(options().fixed_layout());
    write_kib(&source, 1500);
    fill(&source, 0..100);
    let flag = consent(&source);
    source.settle();
    source.kill();
    let losses: [fn(&Path, &Path); 3] = [
        |_, newest| fs::remove_file(newest).unwrap(),
        |dir, newest| {
            fs::remove_file(newest).unwrap();
            fs::remove_file(dir.join("control")).unwrap();
        },
        |_, newest| {
            let mut bytes = fs::read(newest).unwrap();
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
            bytes[used - 50_000..].fill(0);
            fs::write(newest, bytes).unwrap();
        },
    ];
    for (index, lose) in losses.into_iter().enumerate() {
        let copy = source.dir.path().join(index.to_string());
        files::copy(&source.data, &copy);
        lose(&copy, &files::segments(&copy).pop().unwrap());
        let report = merge(&copy, &Node::primary(options()), &flag);
        assert!(reasons(&report).contains(&"unreadable"), "{index}: {report:?}");
    }
}

#[test]
fn broken_copies_beside_a_backup_are_named_and_do_not_stop_its_merge() {
    let (source, target) = (Node::primary(options()), Node::primary(options()));
    fill(&source, 0..10);
    let backup = Backup::start(std::slice::from_ref(&source), "");
    backup.catch_up(&source);
    let folder = backup.folder.clone();
    drop(backup);
    for copy in ["current.previous", "current.until-2026-01-31T140500Z"] {
        files::copy(&folder.join("current"), &folder.join(copy));
    }
    for copy in ["current.previous", "current.until-2026-01-31T140500Z"] {
        fs::remove_dir_all(folder.join(copy).join("wal")).unwrap();
    }

    let report = merge(&folder, &target, &consent(&source));
    assert_stored(&report, INCOMPLETE, 10, 0);
    for words in ["an older copy of the backup is unusable", "140500Z is unusable"] {
        assert!(explanation(&report).contains(words), "{report:?}");
    }
}

#[test]
fn the_log_replaces_a_missing_result_file() {
    let source = Node::primary(options());
    let file = source.data.join(fill_file(&source, 0..50));
    source.save();
    let (flag, expected) = (consent(&source), contents(&source));
    source.stop();
    fs::remove_file(file).unwrap();
    let target = Node::primary(options());
    assert_stored(&merge(&source.data, &target, &flag), 0, 50, 0);
    assert_eq!(contents(&target), expected);
}

#[test]
fn a_result_that_the_server_cannot_read_stays_and_is_listed() {
    let mut target = Node::primary(all_on_disk());
    let file = target.data.join(fill_file(&target, 0..20));
    outrun_the_log(&target);
    target.stop();
    let copy = target.dir.path().join("copy");
    files::copy(&target.data, &copy);
    damage(&file, &result(7));
    target.start();
    let report = merge(&copy, &target, "");
    assert_stored(&report, INCOMPLETE, 0, 0);
    assert!(reasons(&report).contains(&"overwritten"), "{report:?}");
    assert_eq!(listed(&report), BTreeSet::from(["op:7".to_owned()]));
}

#[test]
fn a_partial_copy_does_not_pass_as_a_log_from_diverged() {
    let source = Node::primary(options().fixed_layout());
    write_kib(&source, 2048);
    fill(&source, 0..10);
    let flag = consent(&source);
    source.kill();
    fs::remove_file(&files::segments(&source.data)[0]).unwrap();
    fs::remove_file(source.data.join("control")).unwrap();
    let report = merge(&source.data, &Node::primary(options()), &flag);
    assert_stored(&report, INCOMPLETE, 10, 0);
    assert!(reasons(&report).contains(&"unreadable"), "{report:?}");
}
