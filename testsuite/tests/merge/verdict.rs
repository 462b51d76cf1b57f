//! Goal: the exit codes 0 and 11 mean that no record is missing, and the right source gives one of them.
//!
//! Method: after each kind of loss, a script merges one source after the other, and resumes the workers at the first 0 or 11.
//! The workers retry every paid order.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_testsuite::nodes::{Node, asynchronous, options, outrun_the_log};
use idem_testsuite::process::{binaries, program};
use idem_testsuite::shards::{Shard, Shards, key_in};
use idem_testsuite::{files, walctl};

use super::support::{
    Backup, INCOMPLETE, LISTED, arguments, assert_stored, listed, merge, now_ms, reasons, replace_result,
    stop_with_consent, undelete_from_now,
};
use crate::results::support::{assert_replays, fill};

/// Every copy that an operator may have after the loss of a primary.
struct Copies {
    primary: Node,
    /// It has stopped first, after the orders before 10.
    first_replica: Node,
    /// These have the orders before 20.
    second_replica: Node,
    backup: PathBuf,
    /// A copy of the primary's directory from before the first replica's end.
    early_copy: PathBuf,
}

impl Copies {
    /// The primary still runs, and has also paid the orders `late`.
    fn new(late: Range<u32>) -> Copies {
        let mut primary = Node::primary(asynchronous());
        fill(&primary, 0..5);
        primary.stop();
        let early_copy = primary.dir.path().join("early");
        files::copy(&primary.data, &early_copy);
        primary.start();
        let backup = Backup::start(std::slice::from_ref(&primary), "");
        let [first_replica, second_replica] = [5..10, 10..20].map(|orders| {
            let replica = Node::replica(primary.address, asynchronous());
            fill(&primary, orders);
            replica.catch_up(&primary);
            replica.stop();
            replica
        });
        backup.catch_up(&primary);
        let folder = backup.folder.clone();
        drop(backup);
        fill(&primary, late);
        Copies {
            primary,
            first_replica,
            second_replica,
            backup: folder,
            early_copy,
        }
    }

    /// Merges the wrong sources, and then the right one. `paid` has all orders.
    #[track_caller]
    fn recover(&self, servers: &Node, paid: Range<u32>) {
        let assert_incomplete = |source: &Path, reason: &str| {
            for flags in [
                "",
                "--original",
                "--no-undelete",
                "--undelete-since 1970-01-01T00:00:00.001Z",
            ] {
                let report = merge(source, servers, flags);
                assert!(reasons(&report).contains(&reason), "{flags}: {report:?}");
            }
        };
        assert_incomplete(&servers.data, "own_log");
        assert_incomplete(&self.early_copy, "ends_early");
        assert_incomplete(&self.backup, "backup");
        assert_incomplete(&self.second_replica.data, "replica");
        assert_eq!(
            reasons(&merge(&self.primary.data, servers, "--prefix other:")),
            ["running", "prefix"]
        );
        self.primary.kill();
        assert_eq!(
            reasons(&merge(&self.primary.data, servers, "--original --prefix op:1")),
            ["prefix"]
        );

        let report = merge(&self.primary.data, servers, "--original");
        assert_eq!(
            (report.code, report.last()["verdict"].as_str()),
            (0, Some("complete")),
            "{report:?}"
        );
        let last_record = walctl::dump(&self.primary.data, &[]).last()["time_ms"].clone();
        assert_eq!(report.last()["source_end_ms"], last_record);
        assert_replays(servers, paid);
    }
}

fn restored(source: &Path) -> Node {
    let mut node = Node::new("restored", options());
    let report = walctl::run(
        "restore",
        source,
        &["--into", node.data.to_str().unwrap(), "--yes"],
    );
    assert_eq!(report.code, 0, "{report:?}");
    node.start();
    node
}

#[test]
fn after_a_promotion_only_the_lost_primary_gives_an_all_clear() {
    let mut copies = Copies::new(20..40);
    // The replica must not catch up between its start and its promotion.
    copies.primary.pause();
    copies.first_replica.start();
    copies.first_replica.promote();
    copies.primary.resume();
    copies.recover(&copies.first_replica, 0..40);
}

#[test]
fn after_a_restore_only_the_lost_primary_gives_an_all_clear_also_if_both_have_restarted() {
    let mut copies = Copies::new(20..30);
    copies.primary.kill_and_start();
    fill(&copies.primary, 30..40);
    let mut servers = restored(&copies.first_replica.data);
    servers.kill_and_start();
    assert_eq!(servers.ask("HORIZON CLEAR"), "OK");
    copies.recover(&servers, 0..40);
}

#[test]
fn an_older_copy_of_the_lost_primary_gives_no_all_clear() {
    let mut old = Node::primary(options());
    fill(&old, 0..5);
    let servers = restored(&old.data);
    fill(&old, 5..10);
    old.stop();
    let copy = old.dir.path().join("copy");
    files::copy(&old.data, &copy);
    old.start();
    fill(&old, 10..110);
    old.kill();

    for (source, results) in [(&copy, 5), (&old.data, 100)] {
        let report = merge(source, &servers, "");
        assert_stored(&report, INCOMPLETE, results, 0);
        assert_eq!(reasons(&report), ["may_be_copy"]);
        assert_eq!(merge(source, &servers, "--dry-run").code, INCOMPLETE);
    }
    assert_stored(&merge(&old.data, &servers, "--original"), 0, 0, 0);
    assert_replays(&servers, 0..110);
}

#[test]
fn a_wrong_volume_can_be_an_older_copy_too() {
    let (source, servers) = (Node::primary(options()), Node::primary(options()));
    fill(&source, 0..5);
    let flags = stop_with_consent(&source).replace("--original", "");
    assert_eq!(reasons(&merge(&source.data, &servers, &flags)), ["may_be_copy"]);
}

#[test]
fn sync_replicas_on_a_promoted_server_does_not_settle_its_promotion() {
    let (_, new) = promotion_without_loss(|_| {});
    let replica = Node::replica(new.address, options());
    replica.catch_up(&new);
    assert_eq!(new.ask("CONFIG SET sync-replicas 1"), "OK");
    let since = undelete_from_now(&new);
    assert_eq!(new.ask("DEL op:0"), ":1");
    assert_eq!(reasons(&merge(&new.data, &new, &since)), ["other_recovery"]);
}

/// A pair whose replica is promoted with every record. Returns the old primary and the new one.
fn promotion_without_loss(before: impl FnOnce(&Node)) -> (Node, Node) {
    let old = Node::primary(options());
    let new = Node::replica(old.address, options());
    fill(&old, 0..10);
    before(&old);
    old.settle();
    new.catch_up(&old);
    old.kill();
    new.promote_to_single();
    (old, new)
}

#[test]
fn the_lost_primary_gives_an_all_clear_if_nothing_was_lost_and_the_last_two_lines_say_so() {
    let (old, new) = promotion_without_loss(|_| {});
    for (source, code, verdict, next) in [
        (
            &old,
            0,
            "No record is missing. The source's last record is from 2",
            "Resume the workers.",
        ),
        (
            &new,
            INCOMPLETE,
            "Records can still be missing.",
            "After a deletion",
        ),
    ] {
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"exec "$0" merge "$@" 2>&1"#])
            .arg(binaries::walctl())
            .arg(&source.data);
        let output = program::run(command.args(arguments(&new, "--original")), b"");
        let text = output.stdout;
        let lines = Vec::from_iter(text.lines().rev());
        assert_eq!(output.code, Some(code), "{text}");
        assert!(lines[1].starts_with(&format!("Verdict: {verdict}")), "{text}");
        assert!(lines[0].starts_with(&format!("Next: {next}")), "{text}");
        assert_eq!(text.matches("Next:").count(), 1, "{text}");
    }
}

#[test]
fn a_removal_whose_keys_are_back_is_no_omission() {
    for removal in [
        "DEL op:0 running",
        "EXPIRE op:0 300; EXPIRE running 300",
        "FLUSHALL",
    ] {
        let (old, new) = promotion_without_loss(|node| {
            node.ask("IDEM running BEGIN f a 600000 HOLD 600000 KEEP");
            let since = undelete_from_now(node);
            node.ask(removal);
            assert_ne!(merge(&node.data, node, "").code, 0, "{removal}");
            assert_eq!(merge(&node.data, node, &since).code, 0, "{removal}");
            assert_eq!(node.ask("IDEM running COMPLETE f a done"), ":1");
            assert_stored(&merge(&node.data, node, ""), 0, 0, 0);

            let later = undelete_from_now(node);
            node.ask("DEL op:1");
            assert_stored(&merge(&node.data, node, &later), 0, 1, 0);
        });
        assert_stored(&merge(&old.data, &new, "--original"), 0, 0, 0);

        // The servers' own log cannot cover the promotion, until the operator has settled that.
        fill(&new, 10..11);
        let since = undelete_from_now(&new);
        new.ask("DEL op:10");
        assert_eq!(
            reasons(&merge(&new.data, &new, "")),
            ["deletion_left_out", "other_recovery"]
        );
        assert_eq!(reasons(&merge(&new.data, &new, &since)), ["other_recovery"]);
        new.ask("HORIZON CLEAR");
        assert_stored(&merge(&new.data, &new, &since), 0, 0, 0);
        assert_stored(&merge(&old.data, &new, "--original"), 0, 0, 0);
        assert_replays(&new, 0..11);
    }
}

#[test]
fn the_record_of_a_retry_does_not_pass_for_the_removed_one() {
    for removal in ["DEL op:0 op:1", "FLUSHALL"] {
        let node = Node::primary(options());
        fill(&node, 0..2);
        node.ask(removal);
        node.ask("IDEM op:0 BEGIN f second 600000; IDEM op:0 COMPLETE f second again; IDEM op:1 BEGIN f second 600000");
        let report = merge(&node.data, &node, "");
        assert!(![0, LISTED].contains(&report.code), "{removal}: {report:?}");

        node.ask("IDEM op:1 COMPLETE f second again");
        let report = merge(&node.data, &node, "");
        assert_eq!(
            (report.code, listed(&report).len()),
            (LISTED, 2),
            "{removal}: {report:?}"
        );
    }
}

#[test]
fn a_deletion_that_has_left_the_log_gives_no_all_clear_while_the_server_remembers_it() {
    let node = Node::primary(options());
    // To remove a file without live results, the server would replace the snapshots that the second merge needs.
    fill(&node, 0..20);
    node.ask("DEL op:0");
    outrun_the_log(&node);
    node.settle_with_new_snapshots();
    let since = undelete_from_now(&node);
    node.ask("DEL op:1");
    assert_eq!(
        reasons(&merge(&node.data, &node, &since)),
        ["deletion_not_in_source"]
    );
    assert_stored(
        &merge(&node.data, &node, &format!("{since} --no-undelete")),
        0,
        0,
        0,
    );
}

/// The guide lists the provider's charges from the time up to which walctl has seen the lost log.
#[test]
fn a_backup_that_has_followed_the_new_primary_does_not_hide_the_time_of_the_loss() {
    let old = Node::primary(asynchronous());
    let mut new = Node::replica(old.address, asynchronous());
    fill(&old, 0..10);
    new.catch_up(&old);
    new.stop();
    undelete_from_now(&old);
    let lost_since_ms = now_ms(&old);
    undelete_from_now(&old);
    fill(&old, 10..20);
    old.kill();
    new.start();
    new.promote();
    let backup = Backup::start(std::slice::from_ref(&new), "");
    backup.catch_up(&new);

    let report = merge(&backup.folder, &new, "");
    let end_ms = report.last()["lost_log_end_ms"].as_u64().unwrap();
    assert!(report.code == INCOMPLETE && end_ms < lost_since_ms, "{report:?}");
}

#[test]
fn a_start_does_not_make_an_old_copy_look_recent() {
    let mut old = Node::primary(options());
    fill(&old, 0..10);
    let paid_ms = walctl::dump(&old.data, &["--key", "op:9"]).last()["time_ms"].clone();
    let servers = restored(&old.data);
    old.save();
    old.kill_and_start();
    assert_eq!(merge(&old.data, &servers, "").last()["lost_log_end_ms"], paid_ms);
    old.stop();
    assert_eq!(
        merge(&old.data, &servers, "").last()["last_operation_ms"],
        paid_ms
    );
}

#[test]
fn a_flush_that_the_lost_primary_has_undone_needs_no_flag() {
    let old = Node::primary(options());
    fill(&old, 0..5);
    let servers = restored(&old.data);
    fill(&old, 5..10);
    let since = undelete_from_now(&old);
    old.ask("FLUSHALL");
    assert_stored(&merge(&old.data, &old, &since), 0, 10, 0);
    old.stop();
    assert_stored(&merge(&old.data, &servers, "--original"), 0, 5, 0);
    assert_replays(&servers, 0..10);
}

#[test]
fn a_restored_copy_of_a_backup_does_not_pass_for_the_primary_of_a_wrong_volume() {
    let (lost, servers) = (Node::primary(options()), Node::primary(options()));
    fill(&lost, 0..10);
    let copy = restored(&lost.data);
    assert_eq!(
        reasons(&merge(&copy.data, &servers, &stop_with_consent(&copy))),
        ["replica"]
    );
    assert_stored(&merge(&lost.data, &servers, &stop_with_consent(&lost)), 0, 0, 0);
}

#[test]
fn an_undelete_within_a_prefix_names_the_deletions_outside_it() {
    let node = Node::primary(options());
    fill(&node, 0..2);
    let since = undelete_from_now(&node);
    node.ask("DEL op:0 op:1");
    assert_eq!(
        reasons(&merge(&node.data, &node, &format!("{since} --prefix op:0"))),
        ["deletion_left_out"]
    );
    assert_stored(
        &merge(&node.data, &node, &format!("{since} --prefix op:1")),
        0,
        1,
        0,
    );
}

#[test]
fn a_server_that_has_started_on_an_old_copy_gets_an_all_clear_only_from_the_later_directory() {
    let mut node = Node::primary(options());
    let [old, later] = ["old", "later"].map(|name| node.dir.path().join(name));
    fill(&node, 0..11);
    // An old deletion that is undone does not make the own log a source for this loss.
    let since = undelete_from_now(&node);
    node.ask("DEL op:10");
    assert_stored(&merge(&node.data, &node, &since), 0, 1, 0);
    node.stop();
    files::copy(&node.data, &old);
    node.start();
    fill(&node, 11..20);
    node.stop();
    fs::rename(&node.data, &later).unwrap();
    files::copy(&old, &node.data);
    node.start();

    for source in [&node.data, &old] {
        assert!(reasons(&merge(source, &node, "")).contains(&"own_log"));
    }
    assert_stored(&merge(&later, &node, "--original"), 0, 9, 0);
    assert_replays(&node, 0..20);
}

#[test]
fn after_the_restore_of_all_shards_no_merge_gives_an_all_clear_until_the_other_shard_is_settled() {
    let mut shards = Shards::created(&[1, 1], &options());
    let keys = [key_in("k", "0"), key_in("k", "16383")];
    for (index, key) in keys.iter().enumerate() {
        let successor = Shard::new(1, &options(), None);
        let (lost, into) = (
            shards[index].primary(),
            successor.nodes()[0].data.to_str().unwrap(),
        );
        assert_eq!(walctl::run("restore", &lost.data, &["--into", into]).code, 0);
        lost.ask(&format!(
            "IDEM {key} BEGIN f o 600000; IDEM {key} COMPLETE f o receipt"
        ));
        shards.all.push(successor);
    }
    (0..2).for_each(|index| shards[index].nodes()[0].kill());
    (2..4).for_each(|index| shards[index].start());
    shards.run("shards adopt @2 @3 --all-lost");

    let merge_lost = |index: usize| merge(&shards[index].nodes()[0].data, shards[2].primary(), "--original");
    assert_eq!(reasons(&merge_lost(0)), ["other_recovery"]);
    assert_eq!(reasons(&merge_lost(1)), ["other_recovery"]);
    shards[2].primary().ask("HORIZON CLEAR");
    assert_stored(&merge_lost(1), 0, 0, 0);
    for (index, key) in keys.iter().enumerate() {
        assert_eq!(
            shards[2 + index]
                .primary()
                .ask(&format!("IDEM {key} BEGIN f p 1")),
            "[completed receipt]"
        );
    }
}

#[test]
fn corrections_and_erasures_are_listed_apart_from_the_duplicates() {
    let old = Node::primary(options());
    let complete = |node: &Node, key: &str, owner: &str| {
        node.ask(&format!(
            "IDEM {key} BEGIN f {owner} 600000; IDEM {key} COMPLETE f {owner} wrong"
        ))
    };
    let corrected = BTreeSet::from_iter((0..20).map(|n| format!("order:{n}")));
    corrected.iter().for_each(|key| _ = complete(&old, key, "a"));
    complete(&old, "same", "a");
    let servers = restored(&old.data);
    corrected.iter().for_each(|key| replace_result(&servers, key));
    complete(&old, "twice", "a");
    old.stop();

    let preview = merge(&old.data, &servers, "--dry-run");
    assert!(
        preview
            .stderr
            .contains("1 would be added, 1 agree, 0 differ, 20 were corrected"),
        "{preview:?}"
    );
    for (code, duplicates) in [(0, vec![]), (LISTED, vec!["twice".to_owned()])] {
        let report = merge(&old.data, &servers, "--original");
        assert_eq!(
            (report.code, Vec::from_iter(listed(&report))),
            (code, duplicates),
            "{report:?}"
        );
        let file = fs::read_to_string(report.last()["corrections_list"].as_str().unwrap()).unwrap();
        let key = |line| {
            serde_json::from_str::<serde_json::Value>(line).unwrap()["key"]
                .as_str()
                .unwrap()
                .to_owned()
        };
        assert_eq!(BTreeSet::from_iter(file.lines().map(key)), corrected);
        assert!(!file.contains("wrong") && report.last()["next"].to_string().contains("correct-results.md"));
        servers.ask("DEL twice");
        complete(&servers, "twice", "b");
    }
}

#[test]
fn a_merge_that_cannot_compare_the_results_does_not_say_that_none_was_corrected() {
    let old = Node::primary(options());
    old.ask("IDEM order BEGIN f a 600000; IDEM order COMPLETE f a receipt");
    let servers = restored(&old.data);
    old.stop();
    let verdict_of = |flags| {
        let report = merge(&old.data, &servers, flags);
        assert_eq!(report.code, 0, "{report:?}");
        (
            report.last()["corrections"].as_u64(),
            report.last()["next"].to_string(),
        )
    };
    assert_eq!(
        verdict_of("--original"),
        (Some(0), "\"Resume the workers.\"".to_owned())
    );

    assert_eq!(servers.ask("ACL SETUSER default -get"), "OK");
    let (corrections, next) = verdict_of("--original");
    assert_eq!(corrections, None);
    assert!(
        next.starts_with("\"Remove the cause of the failed read"),
        "{next}"
    );
}

#[test]
fn an_all_clear_names_the_deletions_that_it_does_not_cover() {
    let old = Node::primary(options());
    fill(&old, 0..2);
    old.ask("DEL op:0");
    let servers = restored(&old.data);
    old.stop();
    let mut command = Command::new(binaries::walctl());
    command.arg("merge").arg(&old.data).current_dir(old.dir.path());
    command.args([
        "--to",
        &servers.address.to_string(),
        "--original",
        "--no-undelete",
        "--yes",
    ]);
    let output = program::run(&mut command, b"");
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(
        format!("{output:?}").contains("This does not cover the deletions"),
        "{output:?}"
    );
}
