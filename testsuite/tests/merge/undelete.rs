//! A flush, a DEL or an EXPIRE is undone, and the later operations stay.

use std::collections::BTreeSet;
use std::ops::Range;

use idem_testsuite::nodes::{Node, options, outrun_the_log, receive, send};
use idem_testsuite::shards::Shards;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use super::support::{
    Backup, INCOMPLETE, LISTED, assert_stored, assert_valid_log, explanation, listed, merge, reasons,
    undelete_from_now, writes,
};
use crate::results::support::{all_on_disk, assert_replays, fill};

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
    assert_eq!(reasons(&nothing), ["deletion_left_out"]);
    assert_eq!(
        reasons(&merge(&node.data, &node, &format!("{since} --no-undelete"))),
        ["own_log"]
    );

    let keys = Vec::from_iter((1..30).chain(31..60).map(|n| format!("op:{n}"))).join(" ");
    assert_eq!(
        node.ask(&format!(
            "IDEM op:aborted ABORT f a; DEL {keys} foreign; UNLINK op:held"
        )),
        ":1; :59; :1"
    );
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
    assert_valid_log(&node);
}

#[test]
fn only_an_undelete_of_more_than_one_batch_raises_the_horizon() {
    let node = Node::primary(options());
    let operations = (0..513).map(|n| format!("IDEM k{n} BEGIN f a 600000; IDEM k{n} COMPLETE f a r"));
    let mut client = node.client();
    let count = send(&mut client, &Vec::from_iter(operations).join("; "));
    receive(&mut client, count);
    let since = undelete_from_now(&node);
    // The source offers each earlier deletion again, but only what the servers lack counts.
    for (count, cause) in [(1, "none"), (512, "none"), (513, "merge"), (512, "none")] {
        let keys = Vec::from_iter((0..count).map(|n| format!("k{n}"))).join(" ");
        node.ask(&format!("HORIZON CLEAR; DEL {keys}"));
        assert_stored(&merge(&node.data, &node, &since), 0, count, 0);
        assert_eq!(node.info("idem_horizon_cause"), cause, "{count}");
    }

    // The horizon protects callers only if it precedes the records.
    let dump = walctl::dump(&node.data, &[]).lines;
    let raised = dump
        .iter()
        .position(|line| line["horizon_cause"] == "merge")
        .unwrap();
    let deletion = dump[..raised]
        .iter()
        .rfind(|line| line["name"] == "Delete")
        .unwrap();
    assert_eq!(dump[raised]["horizon_ms"], deletion["time_ms"]);
    assert_eq!(
        dump[raised..]
            .iter()
            .filter(|line| line["merged"] == true)
            .count(),
        1025
    );
}

#[test]
fn every_shortened_life_is_given_back_whether_or_not_the_key_has_expired() {
    for options in [options(), all_on_disk()] {
        let node = Node::primary(options);
        fill(&node, 0..6);
        node.settle_with_new_snapshots();
        fill(&node, 6..12);
        let pending = ["running", "gone", "completes", "aborts"];
        for key in pending {
            node.ask(&format!("IDEM {key} BEGIN f a 600000"));
        }
        node.ask("IDEM kept BEGIN f a 600000 HOLD 600000 KEEP");
        let keys = Vec::from_iter((0..12).map(|n| format!("op:{n}")));
        let keys = [
            keys,
            ["running", "gone", "completes", "kept"]
                .map(String::from)
                .to_vec(),
        ]
        .concat();
        let deadlines = || Vec::from_iter(keys.iter().map(|key| node.ask(&format!("PEXPIRETIME {key}"))));
        let before = deadlines();

        let since = undelete_from_now(&node);
        for n in [0, 6] {
            let [lives, expires, twice, persists, goes] =
                [0, 1, 2, 3, 4].map(|index| format!("op:{}", n + index));
            node.ask(&format!(
                "EXPIRE {lives} 300; PEXPIRE {expires} 1; EXPIRE {twice} 400; EXPIRE {twice} 200; PERSIST {persists}; EXPIRE {goes} 300; DEL {goes}"
            ));
        }
        node.ask(
            "EXPIRE running 300; PEXPIRE gone 1; EXPIRE kept 300; EXPIRE completes 300; EXPIRE aborts 300",
        );
        assert_eq!(
            node.ask("IDEM completes COMPLETE f a late; IDEM aborts ABORT f a"),
            ":1; :1"
        );
        wait_until("the keys expire", || node.ask("EXISTS op:1 op:7 gone") == ":0");

        let later = undelete_from_now(&node);
        node.ask("DEL op:5");
        let report = merge(&node.data, &node, &later);
        assert_stored(&report, INCOMPLETE, 1, 0);
        assert!(explanation(&report).contains("EXPIRE have hit"), "{report:?}");

        let report = merge(&node.data, &node, &since);
        assert_eq!(report.code, 0, "{report:?}");
        assert_eq!(deadlines(), before);
        assert_replays(&node, 0..12);
        assert_eq!(
            node.ask("IDEM completes BEGIN f b 1; EXISTS aborts"),
            "[completed late]; :0"
        );
        assert_stored(&merge(&node.data, &node, &since), 0, 0, 0);
        assert_valid_log(&node);
    }
}

#[test]
fn a_longer_life_is_no_loss() {
    let node = Node::primary(options());
    fill(&node, 0..2);
    node.ask("IDEM running BEGIN f a 600000; EXPIRE running 864000; EXPIRE op:0 864000");
    let since = undelete_from_now(&node);
    node.ask("EXPIRE op:0 865000; DEL op:1");
    let report = merge(&node.data, &node, &since);
    assert_stored(&report, 0, 1, 0);
    assert!(report.stderr.contains("had removed 1 of them"), "{report:?}");
}

#[test]
fn overwritten_keys_are_listed_and_return_after_their_deletion() {
    let node = Node::primary(options());
    fill(&node, 0..3);
    node.ask("IDEM running BEGIN f a 600000");
    let since = undelete_from_now(&node);
    node.ask("SET op:0 junk; SET running junk; DEL op:1");
    let report = merge(&node.data, &node, &since);
    assert_stored(&report, INCOMPLETE, 1, 0);
    assert_eq!(
        listed(&report),
        BTreeSet::from(["op:0", "running"].map(String::from))
    );
    assert_eq!(reasons(&report), ["overwritten"]);
    assert!(explanation(&report).contains("2 keys in"), "{report:?}");
    node.ask("DEL op:0 running");
    assert_stored(&merge(&node.data, &node, &since), 0, 1, 1);
    assert_replays(&node, 0..3);
}

/// A script deletes on one shard after the other. The first one may restart before the second is hit, and forgets its deletion.
#[test]
fn the_log_of_one_shard_gives_no_all_clear_for_a_deletion_on_another() {
    let mut shards = Shards::start(&[1, 1], &options());
    shards.create(&[0, 1]);
    for (prefix, restarts) in [("k", false), ("r", true)] {
        let since = undelete_from_now(shards[0].primary()) + " --no-undelete";
        let keys = [1, 0].map(|index| {
            let node = shards[index].primary();
            let begins = |key: &String| node.ask(&format!("IDEM {key} BEGIN f a 600000")) == "[acquired]";
            let key = (0..100).map(|n| format!("{prefix}{n}")).find(begins).unwrap();
            assert_eq!(node.ask(&format!("DEL {key}")), ":1");
            if restarts && index == 1 {
                shards[index].nodes_mut()[0].kill_and_start();
            }
            key
        });
        let [first, second] = [0, 1].map(|index| shards[index].primary());
        let assert_names_second = |stored| {
            let report = merge(&first.data, first, &since);
            assert_stored(&report, INCOMPLETE, 0, stored);
            let advice = format!("data directory of {}", second.address);
            assert!(explanation(&report).contains(&advice), "{report:?}");
        };
        assert_names_second(1);
        assert_names_second(0);
        assert_stored(&merge(&second.data, first, &since), 0, 0, 1);
        assert_eq!(second.ask(&format!("EXISTS {}", keys[0])), ":1");
        match restarts {
            true => assert_names_second(0),
            false => assert_stored(&merge(&first.data, first, &since), 0, 0, 0),
        }
    }
}

#[test]
fn a_shard_that_has_served_throughout_without_a_deletion_needs_no_merge() {
    let shards = Shards::start(&[1, 1], &options());
    shards.create(&[0, 1]);
    let node = shards[0].primary();
    let begins = |n: &u32| node.ask(&format!("IDEM k{n} BEGIN f a 600000")) == "[acquired]";
    node.ask(&format!("DEL k{}", (0..100).find(begins).unwrap()));
    assert_stored(
        &merge(&node.data, node, "--undelete-since 1970-01-01T00:00:00.001Z"),
        0,
        0,
        1,
    );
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
    node.settle_with_new_snapshots();
    outrun_the_log(&node);

    let own = merge(&node.data, &node, &since);
    assert!(
        reasons(&own).contains(&"unreadable") && explanation(&own).contains("no snapshot from before"),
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
    assert_stored(&report, INCOMPLETE, 151, 0);
    assert!(explanation(&report).contains("no copy has the log"), "{report:?}");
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
        let text = explanation(&report);
        assert!(
            text.contains(&format!("EXPIRE have hit {left_out} operations")),
            "{text}"
        );
        let before = &text[..text.rfind(". If those").unwrap()];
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
        let mut node = Node::primary(options().fixed_layout());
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
                _ => {
                    fill(&node, 30..31);
                    delete(&node, 20..31);
                }
            }
        }
        if restarts {
            node.kill_and_start();
        }
        for flags in ["", &since] {
            let report = merge(&folder, &node, flags);
            assert_eq!(report.code, INCOMPLETE, "{stops_at} {flags}: {report:?}");
            let advice = match reasons(&report).contains(&"own_log") {
                true => "merge the primary's own directory".to_owned(),
                false => format!("Merge the data directory of {}", node.address),
            };
            assert!(explanation(&report).contains(&advice), "{report:?}");
        }
        // The merge has stored what the backup had.
        assert_replays(&node, 0..10);
        let report = merge(&node.data, &node, &since);
        assert_eq!(report.code, 0, "{report:?}");
        assert_replays(&node, 0..31);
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

#[track_caller]
fn assert_incomplete(node: &Node, since: &str, expected: &[&str]) {
    let report = merge(&node.data, node, since);
    assert_stored(&report, INCOMPLETE, 1, 0);
    assert_eq!(reasons(&report), expected, "{report:?}");
}

#[test]
fn a_removal_that_is_older_than_the_log_is_reported() {
    let node = Node::primary(all_on_disk());
    fill(&node, 0..10);
    let since = undelete_from_now(&node);
    node.ask("DEL op:0");
    outrun_the_log(&node);
    node.ask("DEL op:1");
    assert_incomplete(&node, &since, &["deletion_not_in_source", "unreadable"]);

    node.ask("FLUSHALL");
    outrun_the_log(&node);
    let report = merge(&node.data, &node, "");
    assert!(
        explanation(&report).contains("is older than this log"),
        "{report:?}"
    );
}

#[test]
fn a_pending_record_that_only_a_removed_snapshot_had_is_reported() {
    for command in ["DEL running", "EXPIRE running 300"] {
        let node = Node::primary(options());
        node.ask("IDEM running BEGIN f a 600000");
        outrun_the_log(&node);
        fill(&node, 0..2);
        let since = undelete_from_now(&node);
        node.ask(command);
        node.settle_with_new_snapshots();
        node.ask("DEL op:0");
        assert_incomplete(&node, &since, &["unreadable"]);
    }
}

#[test]
fn a_time_in_seconds_undoes_nothing_and_the_preview_shows_the_understood_time() {
    let node = Node::primary(options());
    node.ask("IDEM meant BEGIN f o 600000; IDEM meant COMPLETE f o r; DEL meant");
    node.settle();
    let run = |time: &str, flag: &str| {
        let to = node.address.to_string();
        let list_dir = node.dir.path().to_str().unwrap();
        walctl::run(
            "merge",
            &node.data,
            &[
                "--to",
                &to,
                "--list-dir",
                list_dir,
                "--undelete-since",
                time,
                flag,
            ],
        )
    };
    let refused = run("1767225600", "--yes");
    assert!(
        refused.code == 64 && refused.stderr.contains("2026-01-01T00:00:00.000Z"),
        "{refused:?}"
    );
    let preview = run("2026-01-01T01:00:00+01:00", "--dry-run");
    assert!(
        preview.stderr.contains("from 2026-01-01T00:00:00.000Z on"),
        "{preview:?}"
    );
    assert_eq!(node.ask("EXISTS meant"), ":0");
}
