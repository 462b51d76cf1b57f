//! What operators do about a damaged result file: the steps of the runbook, and restores.

use std::collections::BTreeSet;
use std::fs;

use idem_testsuite::nodes::{Node, options, outrun_the_log, receive, send, write_kib};
use idem_testsuite::{files, walctl};

use crate::results::support::*;

#[test]
fn a_lost_result_stays_ioerr_in_copies_until_an_operator_stores_it_again() {
    let mut node = Node::primary(fixed_on_disk());
    let name = fill_file(&node, 0..300);
    outrun_the_log(&node);
    // A wrong length keeps a sequential reader from finding the next item.
    files::flip(&node.data.join(&name), 1);
    assert_eq!(named_by_verify(&node.data), (4, [0].into()));
    assert_eq!(walctl::run("verify", &node.data, &["--deep"]).code, 4);
    assert_eq!(unreadable(&mut node.client(), 0..300), [0].into());
    assert_eq!(node.number("result_read_errors"), 1);
    node.wait_for_log(&format!("{} is damaged: offset 0", name.display()));
    node.settle();
    assert_eq!(node.number("tombstones"), 299);
    node.settle_with_new_snapshots();
    node.kill_and_start();
    assert_eq!(unreadable(&mut node.client(), 0..300), [0].into());

    let replica = Node::replica(node.address, fixed_on_disk());
    replica.promote_to_single();
    let mut client = replica.client();
    assert_eq!(unreadable(&mut client, 0..300), [0].into());
    // DEL also works on a lost result. The tests of idemctl cover `idemctl replace`.
    let count = send(
        &mut client,
        &format!(
            "PTTL op:0; MULTI; DEL op:0; IDEM op:0 BEGIN f x {HOUR_MS}; IDEM op:0 COMPLETE f x {}; EXEC",
            result(0)
        ),
    );
    assert!(!receive(&mut client, count).contains('-'));
    assert_replays(&replica, 0..300);
    replica.wait_for("damaged_files", "0");

    node.stop();
    let mut restored = Node::new("restored", fixed_on_disk());
    let restore = walctl::run(
        "restore",
        &node.data,
        &["--into", &restored.data.to_string_lossy()],
    );
    assert_eq!(
        (restore.code, restore.last()["lost_results"].as_u64()),
        (0, Some(1))
    );
    restored.start();
    assert_eq!(unreadable(&mut restored.client(), 0..300), [0].into());
}

#[test]
fn an_operator_must_accept_the_loss_of_a_file_and_its_index() {
    let node = Node::primary(fixed_on_disk());
    let name = fill_file(&node, 0..10);
    fill(&node, 10..20);
    outrun_the_log(&node);
    node.stop();
    fs::remove_file(node.data.join(name)).unwrap();
    fs::remove_dir_all(node.data.join("index")).unwrap();
    let mut restored = Node::new("restored", fixed_on_disk());
    let into = restored.data.to_string_lossy();
    assert_eq!(walctl::run("restore", &node.data, &["--into", &into]).code, 1);
    assert_eq!(
        walctl::run("restore", &node.data, &["--yes", "--into", &into]).last()["lost_files"],
        1
    );
    restored.start();
    assert_replays(&restored, 10..20);
}

#[test]
fn a_start_prefers_a_snapshot_whose_files_exist() {
    let mut node = Node::primary(fixed_on_disk());
    fill_file(&node, 0..100);
    assert_eq!(node.ask("SAVE"), "OK");
    fill_file(&node, 100..600);
    assert_eq!(node.ask("SAVE"), "OK");
    node.stop();
    let digest = walctl::run("replay", &node.data, &[]).last()["digest"].clone();
    fs::remove_file(&result_files(&node.data)[0]).unwrap();
    assert_eq!(walctl::run("replay", &node.data, &[]).last()["digest"], digest);
    node.start();
    assert_replays(&node, 0..600);
    node.settle_with_new_snapshots();
    assert_eq!(named_by_verify(&node.data), (0, BTreeSet::new()));
}

#[test]
fn restore_takes_damaged_results_from_the_log() {
    let node = Node::primary(options().fixed_layout().spilling());
    fill(&node, 0..300);
    // The log also has an older operation under this key, and the entry has another deadline than its completion.
    assert_eq!(
        node.ask("IDEM op:300 BEGIN f o 9000; IDEM op:300 COMPLETE f o old; DEL op:300"),
        "[acquired]; :1; :1"
    );
    fill(&node, 300..301);
    assert_eq!(node.ask("EXPIREAT op:300 9000000000"), ":1");
    node.settle_with_new_snapshots();
    node.stop();
    let digest = walctl::run("replay", &node.data, &[]).last()["digest"].clone();
    let file = result_files(&node.data).remove(0);
    files::flip(&file, 5000);
    files::flip(&result_files(&node.data).into_iter().max().unwrap(), 500);

    let mut restored = Node::new("restored", fixed_on_disk());
    let restore = walctl::run(
        "restore",
        &node.data,
        &["--verify", "--into", &restored.data.to_string_lossy()],
    );
    assert_eq!(
        (restore.code, &restore.last()["digest"]),
        (0, &digest),
        "{restore:?}"
    );
    assert_eq!(named_by_verify(&restored.data), (0, BTreeSet::new()));
    restored.start();
    assert_replays(&restored, 0..301);
    assert_eq!(restored.ask("EXPIRETIME op:300"), ":9000000000");
}

#[test]
fn restore_leaves_a_damaged_item_behind_that_no_key_needs() {
    let node = Node::primary(fixed_on_disk());
    fill_file(&node, 0..10);
    assert_eq!(node.ask("DEL op:0"), ":1");
    node.settle_with_new_snapshots();
    node.stop();
    files::flip(&result_files(&node.data)[0], 100);
    let into = node.dir.path().join("restored");
    assert_eq!(
        walctl::run(
            "restore",
            &node.data,
            &["--verify", "--into", &into.to_string_lossy()]
        )
        .code,
        0
    );
    assert_eq!([&node.data, &into].map(|dir| named_by_verify(dir).0), [4, 0]);
}

#[test]
fn restore_takes_no_result_from_before_a_gap_in_the_log() {
    let node = Node::primary(options().fixed_layout().spilling());
    assert_eq!(
        node.ask(&format!(
            "IDEM op:0 BEGIN f o 60000; IDEM op:0 COMPLETE f o {}",
            result(1)
        )),
        "[acquired]; :1"
    );
    write_kib(&node, 1200);
    assert_eq!(node.ask("DEL op:0"), ":1");
    fill(&node, 0..1);
    let hidden = files::segments(&node.data).pop().unwrap();
    write_kib(&node, 1200);
    node.settle_with_new_snapshots();
    node.stop();
    fs::remove_file(hidden).unwrap();
    result_files(&node.data)
        .iter()
        .for_each(|file| files::flip(file, 500));
    let into = node.dir.path().join("restored");
    let restore = walctl::run(
        "restore",
        &node.data,
        &["--yes", "--verify", "--into", &into.to_string_lossy()],
    );
    assert_eq!(restore.last()["lost_results"], 1, "{restore:?}");
}

#[test]
fn a_damaged_list_of_files_loses_no_result() {
    let mut node = Node::primary(fixed_on_disk());
    for numbers in [0..100, 100..200] {
        fill(&node, numbers);
        assert_eq!(node.ask("SAVE"), "OK");
    }
    node.stop();
    let snapshot = files::snapshots(&node.data).pop().unwrap();
    files::flip(&snapshot, 80);
    node.start();
    assert_replays(&node, 0..200);
}

#[test]
fn the_removal_of_an_unsealed_file_loses_no_result() {
    let mut node = Node::primary(options().fixed_layout());
    complete(&mut node.client(), 0..300, HOUR_MS);
    node.settle();
    assert!(disk_bytes(&node.data.join("results")) > 0);
    fs::remove_dir_all(node.data.join("results")).unwrap();
    node.settle_with_new_snapshots();
    node.kill_and_start();
    assert_replays(&node, 0..300);
}

#[test]
fn copies_include_a_file_that_was_lost_and_is_back() {
    let mut node = Node::primary(fixed_on_disk());
    fill_file(&node, 0..100);
    outrun_the_log(&node);
    let (file, backup) = (result_files(&node.data).remove(0), node.dir.path().join("backup"));
    fs::rename(&file, &backup).unwrap();
    node.kill_and_start();
    node.settle_with_new_snapshots();
    node.stop();
    fs::rename(&backup, &file).unwrap();

    let mut restored = Node::new("restored", fixed_on_disk());
    assert_eq!(
        walctl::run(
            "restore",
            &node.data,
            &["--into", &restored.data.to_string_lossy()]
        )
        .code,
        0
    );
    restored.start();
    assert_replays(&restored, 0..100);

    node.start();

    let replica = Node::replica(node.address, fixed_on_disk());
    replica.promote_to_single();
    assert_replays(&replica, 0..100);
}

#[test]
fn a_file_that_cannot_be_opened_at_a_start_is_not_lost() {
    let mut node = Node::primary(fixed_on_disk());
    fill_file(&node, 0..100);
    outrun_the_log(&node);
    let (file, backup) = (result_files(&node.data).remove(0), node.dir.path().join("backup"));
    fs::rename(&file, &backup).unwrap();
    // A loop of links fails for root too, unlike a missing permission.
    std::os::unix::fs::symlink(&file, &file).unwrap();
    node.kill_and_start();
    node.settle_with_new_snapshots();
    assert_eq!(unreadable(&mut node.client(), 0..100).len(), 100);
    fs::rename(&backup, &file).unwrap();
    let replica = Node::replica(node.address, fixed_on_disk());
    replica.promote_to_single();
    assert_replays(&replica, 0..100);
}

#[test]
fn a_file_without_an_index_that_cannot_be_opened_stops_the_start_without_a_loss() {
    let mut node = Node::primary(fixed_on_disk());
    let file = node.data.join(fill_file(&node, 0..10));
    outrun_the_log(&node);
    node.stop();
    let backup = node.dir.path().join("backup");
    fs::rename(&file, &backup).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    fs::remove_dir_all(node.data.join("index")).unwrap();
    let failure = node.refused_start();
    assert!(
        failure.code() == 1
            && failure.stderr.contains("cannot read")
            && !failure.stderr.contains("walctl repair"),
        "{failure:?}"
    );
    assert_eq!(walctl::verify(&node.data).letter(), "I");
    fs::rename(&backup, &file).unwrap();
    node.start();
    assert_replays(&node, 0..10);
}
