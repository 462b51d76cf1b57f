//! `walctl fetch` begins a new backup for a recovered log or the named one, and for no other, and keeps the old backup.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::{Node, asynchronous, options};
use idem_testsuite::process::{Strace, binaries, program};
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use super::fetch::Fetch;

/// Fetches everything that `primary` has now.
fn fetch(primary: &Node, dir: &Path, flags: &str) -> walctl::Output {
    let lsn = primary.info("wal_lsn");
    let mut arguments = vec!["--into", dir.to_str().unwrap(), "--until-lsn", &lsn];
    arguments.extend(flags.split_whitespace());
    walctl::run("fetch", primary.address.to_string(), &arguments)
}

/// The flag that ends a refusal.
#[track_caller]
fn printed_flag(log: &str) -> String {
    log[log.rfind("--new-log ").expect(log)..].trim().to_owned()
}

fn flag_for(node: &Node) -> String {
    format!("--new-log {}", node.info("deployment_id"))
}

/// The old backups beside `dir`, each before its generations.
pub(super) fn set_aside(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.parent().unwrap()).unwrap();
    let paths = paths.map(|entry| entry.unwrap().path());
    let sorted = BTreeSet::from_iter(paths.filter(|path| path.to_str().unwrap().contains(".until-20")));
    Vec::from_iter(sorted)
}

pub(super) fn has_key(backup: &Path, key: &str) -> bool {
    !walctl::dump(backup, &["--key", key]).lines.is_empty()
}

fn server_with(key: &str) -> Node {
    let node = Node::primary(asynchronous());
    assert_eq!(node.ask(&format!("SET {key} 1")), "OK");
    node
}

#[test]
fn the_flag_allows_one_log_and_can_stay() {
    let [old, new, third] = ["old", "new", "third"].map(server_with);
    let dir = old.dir.path().join("current");
    assert_eq!(fetch(&old, &dir, "").code, 0);
    for flags in [String::new(), flag_for(&old), flag_for(&third)] {
        let refusal = Fetch::start(&[new.address], &dir, &flags);
        refusal.assert_exits(6, "keep this backup");
        assert_eq!(printed_flag(&refusal.log()), flag_for(&new));
    }
    // The named log is not at this address.
    Fetch::start(&[old.address], &dir, &flag_for(&new)).assert_follows(&old);
    assert!(set_aside(&dir).is_empty());

    // An operator appends the flag to those of earlier restores.
    let flags = format!("{} --renew-after 1d {}", flag_for(&third), flag_for(&new));
    for _ in 0..2 {
        Fetch::start(&[new.address], &dir, &flags).assert_follows(&new);
    }
    for other in [&old, &third] {
        Fetch::start(&[other.address], &dir, &flags).assert_exits(6, &flag_for(other));
    }
    let [set_aside] = &set_aside(&dir)[..] else {
        panic!("{:?}", set_aside(&dir))
    };
    assert!(has_key(set_aside, "old") && has_key(&dir, "new") && !has_key(&dir, "old"));
    assert_eq!(walctl::verify(set_aside).code, 0);
}

#[test]
#[ignore = "slow"]
fn the_backup_follows_a_restored_cluster_and_none_of_its_empty_nodes() {
    let mut cluster = Cluster::three(&options());
    let primary = cluster.primary();
    assert_eq!(cluster[primary].ask("SET old 1"), "OK");
    let dir = cluster[0].dir.path().join("current");
    Fetch::start(&cluster.addresses(), &dir, "").assert_follows(&cluster[primary]);
    cluster.kill_together(0..3);
    cluster.nodes.iter().for_each(Node::wipe);
    let report = walctl::run(
        "restore",
        &dir,
        &["--into", cluster[2].data.to_str().unwrap(), "--yes"],
    );
    assert_eq!(report.code, 0, "{report:?}");

    // The ids of the empty nodes are provisional.
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    let fetch = Fetch::start(&cluster.addresses(), &dir, "");
    wait_until("fetch has tried the empty nodes", || {
        fetch.log().contains("refused the link")
    });
    assert!(set_aside(&dir).is_empty());
    // Empty nodes restart after their copy, so all addresses can be silent for a moment.
    cluster.kill_together(0..2);
    fetch.wait_until_refused_by(&cluster.addresses());
    cluster.nodes.iter_mut().for_each(Node::start);
    let primary = cluster.wait_until_whole();
    wait_until("the old backup is put aside", || set_aside(&dir).len() == 1);
    fetch.assert_follows(&cluster[primary]);
    assert!(has_key(&set_aside(&dir)[0], "old"));
}

#[test]
fn the_backup_follows_each_promotion_that_loses_records() {
    let mut primary = server_with("first");
    let home = Node::new("backup", asynchronous());
    let dir = home.dir.path().join("current");
    for round in 1..=2 {
        let mut replica = Node::replica(primary.address, asynchronous());
        replica.catch_up(&primary);
        replica.stop();
        let lost = format!("lost-{round}");
        assert_eq!(primary.ask(&format!("SET {lost} 1")), "OK");
        // Only one of the two addresses will answer.
        let addresses = [primary.address, replica.address];
        Fetch::start(&addresses, &dir, "").assert_follows(&primary);
        primary.kill();
        replica.start();
        replica.promote();
        replica.remove_replicaof();
        // A later epoch does not hide the promotion.
        replica.kill_and_start();

        let fetch = Fetch::start(&addresses, &dir, "");
        wait_until("the old backup is put aside", || set_aside(&dir).len() == round);
        fetch.assert_follows(&replica);
        assert!(has_key(&set_aside(&dir)[round - 1], &lost) && !has_key(&dir, &lost));
        primary = replica;
    }
}

/// A later promotion must not hide that the primary has started on that copy.
#[test]
fn a_primary_on_an_old_copy_stops_the_backup_and_each_such_loss_needs_its_own_flag() {
    let mut primary = server_with("first");
    let (dir, mut flag) = (primary.dir.path().join("current"), flag_for(&primary));
    for round in 1..=2 {
        primary.pause();
        let copy = files::tree(&primary.data);
        primary.resume();
        let lost = format!("lost-{round}");
        assert_eq!(primary.ask(&format!("SET {lost} 1")), "OK");
        Fetch::start(&[primary.address], &dir, &flag).assert_follows(&primary);
        primary.kill();
        files::restore(&primary.data, &copy);
        primary.start();

        let promoted = Node::replica(primary.address, asynchronous());
        promoted.catch_up(&primary);
        promoted.promote();
        Fetch::start(&[promoted.address], &dir, &flag).assert_exits(7, "keep this backup");
        let refusal = Fetch::start(&[primary.address], &dir, &flag);
        refusal.assert_exits(7, "keep this backup");
        assert_eq!(set_aside(&dir).len(), round - 1);
        flag = printed_flag(&refusal.log());
        // A later epoch does not invalidate the flag.
        primary.kill_and_start();
        Fetch::start(&[primary.address], &dir, &flag).assert_follows(&primary);
        assert!(has_key(&set_aside(&dir)[round - 1], &lost) && !has_key(&dir, &lost));
    }
}

#[test]
fn a_restore_from_before_the_newest_epoch_stops_the_backup() {
    let mut primary = server_with("first");
    let (dir, early) = (primary.dir.path().join("current"), primary.info("wal_lsn"));
    primary.kill_and_start();
    assert_eq!(fetch(&primary, &dir, "").code, 0);
    primary.kill();
    primary.wipe();
    let flags = [
        "--into",
        primary.data.to_str().unwrap(),
        "--to-lsn",
        &early,
        "--yes",
    ];
    assert_eq!(walctl::run("restore", &dir, &flags).code, 0);
    primary.start();
    Fetch::start(&[primary.address], &dir, "").assert_exits(6, &flag_for(&primary));
    assert!(set_aside(&dir).is_empty());
}

#[test]
fn a_replaced_primary_gets_no_flag() {
    let old = server_with("first");
    let (new, dir) = (
        Node::replica(old.address, asynchronous()),
        old.dir.path().join("current"),
    );
    new.catch_up(&old);
    new.promote();
    assert_eq!(fetch(&new, &dir, "").code, 0);
    Fetch::start(&[old.address], &dir, &flag_for(&old)).assert_exits(7, "may be a primary that was replaced");
    assert!(set_aside(&dir).is_empty());
}

#[test]
fn a_damaged_backup_gives_way_only_to_another_log() {
    let [old, new] = ["old", "new"].map(server_with);
    let dir = old.dir.path().join("current");
    assert_eq!(fetch(&old, &dir, "").code, 0);
    fs::remove_file(files::segments(&dir).remove(0)).unwrap();
    assert_eq!(fetch(&old, &dir, &flag_for(&old)).code, 5);
    assert_eq!(fetch(&old, &dir, &flag_for(&new)).code, 5);
    assert!(set_aside(&dir).is_empty());
    assert_eq!(fetch(&new, &dir, &flag_for(&new)).code, 0);
    assert!(set_aside(&dir).len() == 1 && has_key(&dir, "new"));
}

#[test]
#[ignore = "needs strace"]
fn a_kill_before_any_rename_loses_no_generation() {
    let [old, new] = ["old", "new"].map(server_with);
    // The new log must be the longer one, or `--until-lsn` would end the run at once.
    new.ask("SET longer 1; SET still-longer 1");
    for step in 1.. {
        let dir = old.dir.path().join(format!("{step}/current"));
        for name in ["current", "current.new", "current.previous"] {
            assert_eq!(fetch(&old, &dir.with_file_name(name), "").code, 0);
        }
        let fault = format!("rename,renameat,renameat2:signal=KILL:when={step}");
        let strace = Strace::launch(&old.dir.path().join("trace"), &[&fault]);
        let mut command = Command::new(&strace[0]);
        command.args(&strace[1..]).arg(binaries::walctl());
        command.args([
            "fetch",
            &new.address.to_string(),
            "--until-lsn",
            &new.info("wal_lsn"),
        ]);
        command.args(flag_for(&new).split(' ')).arg("--into").arg(&dir);
        let has_finished = program::run(&mut command, b"").code == Some(0);

        let flags = format!("{} --renew-after 1d", flag_for(&new));
        Fetch::start(&[new.address], &dir, &flags).assert_follows(&new);
        let set_aside = set_aside(&dir);
        let generations = ["new", "previous"].map(|name| set_aside[0].with_added_extension(name));
        assert_eq!(set_aside[1..], generations, "step {step}");
        assert!(set_aside.iter().all(|backup| has_key(backup, "old")) && !has_key(&dir, "old"));
        if has_finished {
            assert!(step > 3);
            break;
        }
    }
}

/// The backup cannot know that a primary has been replaced, so it also takes the epoch of that server's next start.
#[test]
fn a_backup_that_has_followed_a_replaced_primary_gives_way_to_the_promoted_one() {
    let mut old = server_with("first");
    let new = Node::replica(old.address, asynchronous());
    new.catch_up(&old);
    new.promote();
    old.kill_and_start();
    let dir = old.dir.path().join("current");
    assert_eq!(fetch(&old, &dir, "").code, 0);
    old.kill();
    Fetch::start(&[old.address, new.address], &dir, "").assert_follows(&new);
    assert_eq!(set_aside(&dir).len(), 1);
}

#[test]
fn a_backup_that_has_only_the_start_of_an_outdated_primary_gives_way() {
    let mut primary = server_with("first");
    primary.stop();
    let mut outdated = Node::new("outdated", asynchronous());
    files::copy(&primary.data, &outdated.data);
    primary.start();
    assert_eq!(primary.ask("SET later 1"), "OK");
    let dir = primary.dir.path().join("current");
    outdated.start();
    assert_eq!(fetch(&outdated, &dir, "").code, 0);
    let promoted = Node::replica(primary.address, asynchronous());
    promoted.catch_up(&primary);
    promoted.promote();
    Fetch::start(&[promoted.address], &dir, "").assert_follows(&promoted);
    // The other direction would lose a record.
    Fetch::start(&[outdated.address], &dir, "").assert_exits(7, "keep this backup");
}
