//! A flush or a DEL is undone, and the later operations stay.

use std::collections::BTreeSet;
use std::ops::Range;

use idem_testsuite::nodes::{Node, options, outrun_the_log};
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use super::support::{
    Backup, INCOMPLETE, LISTED, assert_stored, assert_valid_log, listed, merge, undelete_from_now, writes,
};
use crate::results::support::{all_on_disk, assert_replays, fill, save_twice};

#[test]
fn a_flush_is_undone_from_the_live_directory_and_a_second_run_writes_nothing() {
    let node = Node::primary(options());
    fill(&node, 0..100);
    node.save();
    fill(&node, 100..200);
    node.ask("IDEM running BEGIN f a 600000 HOLD 600000 KEEP; IDEM twice BEGIN f a 600000; IDEM twice COMPLETE f a first");
    node.ask("IDEM again BEGIN f a 600000; IDEM again COMPLETE f a first; ONCE other 600000");
    node.ask("SELECT 3; IDEM far BEGIN f a 600000; IDEM far COMPLETE f a three");
    let deadline = node.ask("PEXPIRETIME op:7");
    assert_eq!(node.ask("FLUSHALL"), "OK");
    fill(&node, 200..300);
    node.ask("IDEM twice BEGIN f b 600000; IDEM twice COMPLETE f b second; IDEM again BEGIN f b 600000");

    let before = writes(&node);
    let refusal = merge(&node.data, &node, "");
    assert_eq!(refusal.code, 1, "{refusal:?}");
    let advice = refusal
        .stderr
        .split("Add ")
        .nth(1)
        .unwrap()
        .split(" to bring")
        .next()
        .unwrap();
    assert_stored(&merge(&node.data, &node, "--no-undelete"), INCOMPLETE, 0, 0);
    assert_eq!(writes(&node), before);

    let report = merge(&node.data, &node, advice);
    assert_stored(&report, LISTED, 202, 1);
    assert_eq!(
        listed(&report),
        BTreeSet::from(["again", "twice"].map(String::from))
    );
    assert!(
        report
            .lines
            .iter()
            .any(|line| line["stored"] == "pending" && line["key"] == "running")
    );
    assert_replays(&node, 0..300);
    assert_eq!(
        node.ask("IDEM twice BEGIN f c 1; IDEM again BEGIN f c 1; IDEM running COMPLETE f a late; EXISTS other; SELECT 3; IDEM far BEGIN f c 1"),
        "[completed second]; [completed first]; :1; :0; OK; [completed three]"
    );
    assert_eq!(node.ask("PEXPIRETIME op:7"), deadline);
    assert_eq!(
        walctl::run("history", &node.data, &["op:7"]).last()["event"],
        "merged"
    );

    let after = writes(&node);
    assert_stored(&merge(&node.data, &node, advice), LISTED, 0, 0);
    assert_eq!(writes(&node), after);
    assert_valid_log(&node);
}

#[test]
fn only_the_deletions_since_the_time_and_within_the_prefix_are_undone() {
    let node = Node::primary(options());
    fill(&node, 0..30);
    node.save();
    fill(&node, 30..60);
    node.ask("HORIZON CLEAR; IDEM op:held BEGIN f a 600000 HOLD 600000; IDEM op:aborted BEGIN f a 600000; IDEM foreign BEGIN f a 600000");
    assert_eq!(node.ask("DEL op:0 op:30"), ":2");
    let since = undelete_from_now(&node);
    let nothing = merge(&node.data, &node, &since);
    assert!(
        nothing.code == INCOMPLETE && nothing.stderr.contains("no DEL or flush"),
        "{nothing:?}"
    );

    let keys = Vec::from_iter((1..30).chain(31..60).map(|n| format!("op:{n}"))).join(" ");
    assert_eq!(
        node.ask(&format!(
            "IDEM op:aborted ABORT f a; DEL {keys} foreign; UNLINK op:held"
        )),
        ":1; :59; :1"
    );
    let deleted_ms = walctl::dump(&node.data, &["--opcode", "Delete"]).last()["time_ms"].to_string();
    assert_stored(
        &merge(&node.data, &node, &format!("{since} --no-undelete --prefix op:")),
        0,
        58,
        1,
    );
    assert_replays(&node, 1..30);
    assert_replays(&node, 31..60);
    assert_eq!(
        node.ask("EXISTS op:0 op:30 op:aborted foreign; EXISTS op:held"),
        ":0; :1"
    );
    assert_eq!(
        [node.info("idem_horizon_ms"), node.info("idem_horizon_cause")],
        [deleted_ms, "merge".to_owned()]
    );

    // The horizon protects callers only if it precedes the records.
    let dump = walctl::dump(&node.data, &[]).lines;
    let raised = dump.iter().position(|line| line["horizon_cause"] == "merge");
    assert!(raised.unwrap() < dump.iter().position(|line| line["merged"] == true).unwrap());
    assert_valid_log(&node);
}

#[test]
fn a_flush_of_one_database_brings_back_only_its_records() {
    let node = Node::primary(options());
    node.ask("IDEM erased BEGIN f a 600000; IDEM erased COMPLETE f a secret; DEL erased");
    node.ask("SELECT 1; IDEM k BEGIN f a 600000; IDEM k COMPLETE f a one; IDEM gone BEGIN f a 600000; IDEM gone COMPLETE f a x; DEL gone");
    let since = undelete_from_now(&node);
    node.ask("IDEM stays BEGIN f a 600000; IDEM stays COMPLETE f a zero");
    node.ask("SELECT 1; FLUSHDB; IDEM later BEGIN f a 600000; FLUSHDB");
    let report = merge(&node.data, &node, &format!("{since} --no-undelete"));
    assert_stored(&report, 0, 1, 1);
    assert!(report.stderr.contains("had removed 2 of them"), "{report:?}");
    assert_eq!(
        node.ask("DBSIZE; SELECT 1; EXISTS k later; EXISTS gone"),
        ":1; OK; :2; :0"
    );
}

/// The server has removed the flushed files, and the backup's newest generation begins after the flush.
#[test]
fn a_backup_supplies_a_flush_from_its_previous_generation() {
    let node = Node::primary(all_on_disk());
    fill(&node, 0..100);
    outrun_the_log(&node);
    let backup = Backup::start(std::slice::from_ref(&node), "");
    backup.catch_up(&node);
    fill(&node, 100..150);
    let since = undelete_from_now(&node);
    node.ask("FLUSHALL");
    backup.catch_up(&node);
    drop(backup);
    fill(&node, 150..160);
    save_twice(&node);
    outrun_the_log(&node);

    let own = merge(&node.data, &node, &since);
    assert!(
        own.code == 4 && own.stderr.contains("no snapshot from before"),
        "{own:?}"
    );

    // This backup has fallen behind the primary's log, so it begins a new generation at once.
    let backup = Backup::start(std::slice::from_ref(&node), "--renew-after 1d");
    wait_until("the backup has two generations", || {
        backup.folder.join("current.previous").exists()
    });
    node.ask("DEL op:150");
    backup.catch_up(&node);
    assert!(merge(&backup.folder, &node, "").stderr.contains("has a flush"));
    let report = merge(&backup.folder, &node, &since);
    assert_stored(&report, 4, 151, 0);
    assert!(report.stderr.contains("no copy has the log"), "{report:?}");
    assert_replays(&node, 0..160);
    assert!(!files::result_files(&backup.folder.join("current.previous")).is_empty());
    assert_valid_log(&node);
}

#[test]
fn a_merge_names_the_deletions_that_it_leaves_out() {
    let node = Node::primary(options());
    fill(&node, 0..10);
    node.ask("SET other 1; IDEM running BEGIN f a 600000; DEL other running op:0 op:1");
    let since = undelete_from_now(&node);
    node.ask("DEL op:2");
    let mut advice = String::new();
    for (flags, stored, left_out) in [("", 0, 4), (&since, 1, 3)] {
        let report = merge(&node.data, &node, flags);
        assert_stored(&report, INCOMPLETE, stored, 0);
        let text = report.stderr;
        assert!(
            text.contains(&format!("DEL has removed {left_out} operations")),
            "{text}"
        );
        let before = &text[..text.rfind(" brings").unwrap()];
        advice = before[before.rfind("--undelete").unwrap()..].to_owned();
    }
    assert_stored(&merge(&node.data, &node, &advice), 0, 2, 1);
}

/// The backup stops before the orders, before their removal, or in the middle of it. A restart hides that from the server.
#[test]
fn a_stopped_backup_gives_no_all_clear_and_names_a_source_that_does() {
    let delete = |node: &Node, orders: Range<usize>| {
        let keys = Vec::from_iter(orders.map(|n| format!("op:{n}")));
        assert_eq!(
            node.ask(&format!("DEL {}", keys.join(" "))),
            format!(":{}", keys.len())
        );
    };
    for (stops_at, restarts) in [(0, false), (1, false), (2, false), (2, true)] {
        let mut node = Node::primary(options());
        fill(&node, 0..10);
        let since = undelete_from_now(&node);
        let mut backup = Some(Backup::start(std::slice::from_ref(&node), ""));
        let folder = backup.as_ref().unwrap().folder.clone();
        for step in 0..3 {
            if let Some(backup) = backup.take_if(|_| step == stops_at) {
                backup.catch_up(&node);
            }
            match step {
                0 => fill(&node, 10..30),
                1 => delete(&node, 5..20),
                _ => delete(&node, 20..30),
            }
        }
        if restarts {
            node.kill_and_start();
        }
        for flags in ["", &since] {
            let report = merge(&folder, &node, flags);
            assert_eq!(report.code, INCOMPLETE, "{stops_at} {flags}: {report:?}");
            assert!(
                report.stderr.contains("merge the primary's own directory"),
                "{report:?}"
            );
        }
        // The merge has stored what the backup had.
        assert_replays(&node, 0..10);
        let report = merge(&node.data, &node, &since);
        assert_eq!(report.code, 0, "{report:?}");
        assert_replays(&node, 0..30);
    }
}

/// The servers keep working, so every backup ends before their log does.
#[test]
fn a_stopped_backup_is_enough_if_it_has_the_last_removal() {
    let node = Node::primary(options());
    fill(&node, 0..10);
    let backup = Backup::start(std::slice::from_ref(&node), "");
    let (folder, since) = (backup.folder.clone(), undelete_from_now(&node));
    node.ask("DEL op:0 op:1");
    backup.catch_up(&node);
    drop(backup);
    fill(&node, 10..20);
    node.ask("SET other 1; DEL other");
    assert_stored(&merge(&folder, &node, &since), 0, 2, 0);
    assert_replays(&node, 0..20);
}

/// The guide restores to the printed lsn, and merges only what follows the last flush.
#[test]
fn the_refusal_has_the_time_of_the_first_flush_and_the_lsn_of_the_last() {
    let node = Node::primary(options());
    for first in [0, 10] {
        fill(&node, first..first + 10);
        undelete_from_now(&node);
        assert_eq!(node.ask("FLUSHALL"), "OK");
    }
    let refusal = merge(&node.data, &node, "").stderr;
    let word_after = |words| {
        refusal
            .split(words)
            .nth(1)
            .unwrap()
            .split([' ', ';'])
            .next()
            .unwrap()
    };
    let before_last = walctl::run(
        "replay",
        &node.data,
        &["--to-lsn", word_after("the lsn "), "--key", "op:19"],
    );
    assert_eq!(before_last.last()["state"], "completed", "{before_last:?}");
    let since = format!("--undelete-since {}", word_after("--undelete-since "));
    assert_stored(&merge(&node.data, &node, &since), 0, 20, 0);
}

#[test]
fn a_removal_that_is_older_than_the_log_is_reported() {
    let node = Node::primary(all_on_disk());
    fill(&node, 0..10);
    let since = undelete_from_now(&node);
    node.ask("DEL op:0");
    outrun_the_log(&node);
    node.ask("DEL op:1");
    assert_stored(&merge(&node.data, &node, &since), 4, 1, 0);

    node.ask("FLUSHALL");
    outrun_the_log(&node);
    let report = merge(&node.data, &node, "");
    assert!(report.stderr.contains("only a backup can undo it"), "{report:?}");
}
