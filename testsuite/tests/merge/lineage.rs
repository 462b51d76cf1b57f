//! The servers accept the logs from which they descend, and no other. A backup's folder has several of them.

use std::path::{Path, PathBuf};

use idem_testsuite::nodes::{Node, asynchronous, options};
use idem_testsuite::shards::Shards;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use super::sources::damage;
use super::support::{
    Backup, INCOMPLETE, assert_stored, explanation, merge, reasons, undelete_from_now, writes,
};
use crate::results::support::{assert_replays, fill, result};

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

/// The refusal must not have the flag, which operators would learn to paste. Returns its text.
#[track_caller]
fn assert_refused(source: &Path, target: &Node) -> String {
    let before = writes(target);
    let refusal = merge(source, target, "");
    assert!(
        refusal.code == 6 && !refusal.stderr.contains("--source-deployment"),
        "{refusal:?}"
    );
    assert_eq!(writes(target), before);
    refusal.stderr
}

#[test]
fn every_ancestor_is_accepted_also_by_a_promoted_replica_and_a_drill_or_staging_is_not() {
    let first = Node::primary(options());
    fill(&first, 0..10);
    let second = restored(&first.data);
    let (drill, third) = (restored(&second.data), restored(&second.data));
    let replica = Node::replica(third.address, options());
    replica.catch_up(&third);
    replica.promote_to_single();
    let staging = Node::primary(options());
    for (node, orders) in [(&first, 10..20), (&second, 20..30), (&drill, 30..40)] {
        fill(node, orders);
    }
    staging.ask("IDEM op:0 BEGIN f test 600000; IDEM op:1 BEGIN g a 600000; IDEM op:99 BEGIN f a 600000");

    assert!(assert_refused(&drill.data, &replica).contains("10 would be added, 10 agree, 0 differ\n"));
    assert!(assert_refused(&staging.data, &replica).contains("1 would be added, 0 agree, 2 differ\n"));
    assert_refused(&third.data, &first);
    // Neither is the primary that the promotion has replaced.
    for ancestor in [&first, &second] {
        assert_stored(&merge(&ancestor.data, &replica, ""), INCOMPLETE, 10, 0);
    }
    assert_replays(&replica, 0..30);
}

#[test]
fn a_drill_of_a_shard_is_refused_although_it_has_the_deployment_id() {
    let shards = Shards::start(&[1, 1], &options());
    shards.create(&[0]);
    shards.add(1);
    let [first, second] = [0, 1].map(|index| shards[index].primary());
    fill(first, 0..10);
    let (copy, drill) = (first.dir.path().join("copy"), first.dir.path().join("drill"));
    first.pause();
    files::copy(&first.data, &copy);
    first.resume();
    assert_eq!(
        walctl::run("restore", &copy, &["--into", drill.to_str().unwrap()]).code,
        0
    );
    shards.move_slots(0, 1, "0-16383");

    assert_refused(&drill, second);
    let flag = format!("--source-deployment {}", second.ask("DEPLOYMENT"));
    assert_eq!(merge(&drill, second, &flag).code, 6);
    // The first shard has no slot left, so only the second one's layout knows it.
    assert_stored(&merge(&copy, second, "--original"), 0, 0, 0);
}

/// Loses the `lost` orders in a promotion, and returns the new primary. A backup in `folder` has them if `is_backed_up`.
fn promote_without(primary: &Node, lost: std::ops::Range<u32>, folder: &Path, is_backed_up: bool) -> Node {
    let mut replica = Node::replica(primary.address, asynchronous());
    replica.catch_up(primary);
    replica.stop();
    let backup = Backup::start_in(folder, std::slice::from_ref(primary), "");
    backup.catch_up(primary);
    let backup = is_backed_up.then_some(backup);
    fill(primary, lost);
    backup.inspect(|backup| backup.catch_up(primary));
    primary.kill();
    replica.start();
    replica.promote();
    replica
}

fn earlier_logs(folder: &Path) -> Vec<PathBuf> {
    let paths = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    Vec::from_iter(paths.filter(|path| path.to_str().unwrap().contains(".until-")))
}

#[test]
fn a_folder_supplies_its_earlier_logs_and_they_hide_no_later_loss() {
    let first = Node::primary(asynchronous());
    let folder = first.dir.path().join("backup");
    fill(&first, 0..10);
    let mut second = promote_without(&first, 10..20, &folder, true);
    let backup = Backup::start_in(&folder, std::slice::from_ref(&second), "");
    wait_until("the backup has followed the new log", || {
        earlier_logs(&folder).len() == 1
    });
    // The present log covers this deletion, but not the promotion.
    let since = undelete_from_now(&second);
    second.ask("DEL op:0");
    backup.catch_up(&second);
    drop(backup);
    assert_eq!(
        reasons(&merge(&folder, &second, &format!("{since} --prefix op:0"))),
        ["prefix", "other_recovery"]
    );
    let report = merge(&folder, &second, "");
    assert_stored(&report, INCOMPLETE, 10, 0);
    assert_eq!(reasons(&report), ["other_recovery"]);
    let sources = Vec::from_iter(report.stderr.lines().filter(|line| line.contains(": source: ")));
    assert!(sources.len() == 2 && sources[1].contains(".until-"), "{report:?}");

    // The stopped backup misses a deletion.
    fill(&second, 20..30);
    second.ask("IDEM deleted BEGIN f a 600000; DEL deleted");
    assert_stored(&merge(&folder, &second, ""), INCOMPLETE, 0, 0);
    second.remove_replicaof();
    second.kill_and_start();
    assert_stored(&merge(&folder, &second, ""), INCOMPLETE, 0, 0);
    // It also misses the writes that a second promotion loses.
    let third = promote_without(&second, 30..40, &folder, false);
    third.ask("HORIZON CLEAR");
    assert_stored(&merge(&folder, &third, "--no-undelete"), INCOMPLETE, 0, 0);
    assert_stored(&merge(&second.data, &third, "--original --no-undelete"), 0, 10, 0);
    assert_replays(&third, 0..40);
}

#[test]
fn a_foreign_log_in_a_folder_is_named_and_the_others_are_merged() {
    let (own, staging) = (Node::primary(options()), Node::primary(options()));
    let target = restored(&own.data);
    fill(&own, 0..10);
    fill(&staging, 10..20);
    let folder = own.dir.path().join("backup");
    Backup::start_in(&folder, std::slice::from_ref(&own), "").catch_up(&own);
    let flag = format!("--new-log {}", staging.ask("DEPLOYMENT"));
    let backup = Backup::start_in(&folder, std::slice::from_ref(&staging), &flag);
    wait_until("the backup has followed staging", || {
        earlier_logs(&folder).len() == 1
    });
    backup.catch_up(&staging);

    let report = merge(&folder, &target, "");
    assert_stored(&report, INCOMPLETE, 10, 0);
    assert!(explanation(&report).contains("current is refused"), "{report:?}");
    assert_eq!(target.ask("DBSIZE"), ":10");
}

#[test]
fn a_backup_that_is_older_than_the_listed_epochs_gives_no_all_clear() {
    let mut node = Node::primary(options());
    fill(&node, 0..10);
    let folder = node.dir.path().join("backup");
    Backup::start_in(&folder, std::slice::from_ref(&node), "").catch_up(&node);
    let first_epoch = node.info("wal_epoch_ends").split('=').next().unwrap().to_owned();
    while node.info("wal_epoch_ends").contains(&first_epoch) {
        node.kill_and_start();
    }
    assert_stored(&merge(&folder, &node, ""), INCOMPLETE, 0, 0);
}

#[test]
fn an_old_primary_gives_no_all_clear_for_a_deletion_on_the_new_one_however_often_it_is_merged() {
    let old = Node::primary(asynchronous());
    fill(&old, 0..10);
    let since = undelete_from_now(&old);
    old.ask("DEL op:0");
    let new = promote_without(&old, 10..20, &old.dir.path().join("backup"), false);
    fill(&new, 20..30);
    new.ask("DEL op:20");
    for flags in [&since, &since, ""] {
        let report = merge(&old.data, &new, &format!("--original {flags}"));
        assert_eq!(reasons(&report), ["deletion_not_in_source"]);
    }
    // Only the old primary covers the promotion.
    assert_stored(&merge(&new.data, &new, &since), INCOMPLETE, 1, 0);
    assert_stored(&merge(&old.data, &new, "--original"), 0, 0, 0);
    assert_replays(&new, 0..30);
}

#[test]
fn an_intact_copy_supplies_the_record_that_a_repair_has_lost() {
    let mut node = Node::primary(options().fixed_layout());
    fill(&node, 0..20);
    let folder = node.dir.path().join("backup");
    Backup::start_in(&folder, std::slice::from_ref(&node), "").catch_up(&node);
    node.stop();
    damage(&files::segments(&node.data)[0], &result(10));
    assert_eq!(walctl::run("repair", &node.data, &["--yes"]).code, 0);
    node.start();

    let backup = Backup::start_in(&folder, std::slice::from_ref(&node), "");
    wait_until("the backup has followed the new log", || {
        earlier_logs(&folder).len() == 1
    });
    backup.catch_up(&node);
    // The chart's backup pod can write only into this folder.
    let flags = [
        "--to",
        &node.address.to_string(),
        "--yes",
        "--list-dir",
        folder.to_str().unwrap(),
    ];
    assert_stored(&walctl::run("merge", &folder, &flags), INCOMPLETE, 1, 0);
    assert_replays(&node, 0..20);
}

/// The repaired log keeps only the epochs before its damage, so it looks like any other old copy.
#[test]
fn a_repair_in_an_earlier_epoch_stops_the_backup_and_its_merge_still_works() {
    let mut node = Node::primary(options().fixed_layout());
    fill(&node, 0..20);
    node.kill_and_start();
    fill(&node, 20..30);
    let folder = node.dir.path().join("backup");
    Backup::start_in(&folder, std::slice::from_ref(&node), "").catch_up(&node);
    node.stop();
    damage(&files::segments(&node.data)[0], &result(10));
    assert_eq!(walctl::run("repair", &node.data, &["--yes"]).code, 0);
    node.start();

    let current = folder.join("current");
    let refusal = walctl::run(
        "fetch",
        node.address.to_string(),
        &["--into", current.to_str().unwrap()],
    );
    assert!(
        refusal.code == 6 && refusal.stderr.contains("--new-log"),
        "{refusal:?}"
    );
    assert_stored(&merge(&folder, &node, ""), INCOMPLETE, 1, 0);
    assert_replays(&node, 0..30);
}

#[test]
fn a_promotion_that_loses_the_undo_of_an_expire_gets_the_deadlines_from_the_old_primary() {
    let old = Node::primary(asynchronous());
    let mut replica = Node::replica(old.address, asynchronous());
    fill(&old, 0..1);
    old.ask("IDEM running BEGIN f a 600000; IDEM kept BEGIN f a 600000 HOLD 600000 KEEP");
    let deadlines = |node: &Node| node.ask("PEXPIRETIME op:0; PEXPIRETIME running; PEXPIRETIME kept");
    let (promised, since) = (deadlines(&old), undelete_from_now(&old));
    old.ask("EXPIRE op:0 300; EXPIRE running 300; EXPIRE kept 300");
    replica.catch_up(&old);
    replica.stop();
    assert_stored(&merge(&old.data, &old, &since), 0, 1, 2);
    old.kill();
    replica.start();
    replica.promote();

    assert_stored(&merge(&old.data, &replica, "--original"), 0, 1, 2);
    assert_eq!(deadlines(&replica), promised);
}
