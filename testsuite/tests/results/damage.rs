//! Damage in a result file gives `IOERR` for exactly the affected keys. None of them is ever acquired again.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use idem_testsuite::nodes::{Node, options, receive, send, write_kib};
use idem_testsuite::{files, walctl};

use crate::results::support::*;

const OPERATIONS: u32 = 2500;

/// The operations whose item ends after `offset` of a file, in their order. Each item ends with its result.
fn ending_after(file: &Path, offset: usize) -> Vec<u32> {
    let bytes = fs::read(file).unwrap();
    let (mut end, mut found) = (0, Vec::new());
    while end < bytes.len() {
        end += 24 + u32::from_le_bytes(*bytes[end..].first_chunk().unwrap()) as usize;
        let number: u32 = std::str::from_utf8(&bytes[end - 8..end])
            .unwrap()
            .parse()
            .unwrap();
        found.extend((end > offset).then_some(number));
    }
    found
}

/// Damages the largest file of a running server. `damage` returns the affected operations.
fn check(damage: impl Fn(&Path) -> Vec<u32>) {
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..OPERATIONS);
    save_twice(&node);
    let file = result_files(&node.data).remove(0);
    let affected = BTreeSet::from_iter(damage(&file));
    let name = file.file_name().unwrap().to_string_lossy();
    assert_eq!(unreadable(&mut node.client(), 0..OPERATIONS), affected);
    assert_eq!(node.number("result_read_errors"), affected.len() as u64);
    idem_testsuite::wait::wait_until("the log names the file", || {
        node.server().stderr().contains(&format!("{name} offset"))
    });

    // The second start uses only snapshots that were taken after the damage.
    for _ in 0..2 {
        assert_eq!(named_by_verify(&node.data), (4, affected.clone()));
        node.kill_and_start();
        assert_eq!(unreadable(&mut node.client(), 0..OPERATIONS), affected);
        save_twice(&node);
    }

    let deep = walctl::run("verify", &node.data, &["--deep"]);
    assert_eq!(
        deep.last()["deep"]["findings"],
        1,
        "the documented check of a backup fails"
    );

    let replica = Node::replica(node.address, all_on_disk());
    assert_eq!(replica.ask("REPLICAOF NO ONE"), "OK");
    assert_eq!(unreadable(&mut replica.client(), 0..OPERATIONS), affected);
    // docs/guides/runbook.md stores a result again in this way.
    let (mut client, n) = (replica.client(), *affected.first().unwrap());
    let count = send(
        &mut client,
        &format!(
            "MULTI; DEL op:{n}; IDEM op:{n} BEGIN f x {HOUR_MS}; IDEM op:{n} COMPLETE f x {}; EXEC",
            result(n)
        ),
    );
    assert!(!receive(&mut client, count).contains('-'));
    assert_replays(&replica, n..n + 1);

    let mut restored = Node::new("restored", all_on_disk());
    let restore = walctl::run(
        "restore",
        &node.data,
        &["--into", &restored.data.to_string_lossy()],
    );
    assert_eq!(
        (restore.code, restore.last()["lost_results"].as_u64()),
        (0, Some(affected.len() as u64))
    );
    restored.start();
    assert_eq!(unreadable(&mut restored.client(), 0..OPERATIONS), affected);
}

#[test]
fn a_flipped_bit_affects_its_item() {
    check(|file| {
        // The first flip makes a length wrong, so that a sequential reader cannot find the next item.
        let offsets = [1, 500_000];
        let affected = offsets.map(|offset| ending_after(file, offset)[0]).into();
        offsets
            .into_iter()
            .for_each(|offset| files::flip(file, offset as u64));
        affected
    });
}

#[test]
fn a_short_file_affects_the_items_after_its_end() {
    check(|file| {
        let affected = ending_after(file, 700_000);
        fs::File::options()
            .write(true)
            .open(file)
            .unwrap()
            .set_len(700_000)
            .unwrap();
        affected
    });
}

#[test]
fn a_missing_file_affects_its_items() {
    check(|file| {
        let affected = ending_after(file, 0);
        fs::remove_file(file).unwrap();
        affected
    });
}

#[test]
fn a_start_prefers_a_snapshot_whose_files_exist() {
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..100);
    assert_eq!(node.ask("SAVE"), "OK");
    fill(&node, 100..600);
    assert_eq!(node.ask("SAVE"), "OK");
    node.stop();
    let digest = walctl::run("replay", &node.data, &[]).last()["digest"].clone();
    fs::remove_file(&result_files(&node.data)[0]).unwrap();
    assert_eq!(walctl::run("replay", &node.data, &[]).last()["digest"], digest);
    node.start();
    assert_replays(&node, 0..600);
    save_twice(&node);
    assert_eq!(named_by_verify(&node.data), (0, BTreeSet::new()));
}

#[test]
fn restore_takes_damaged_results_from_the_log() {
    let node = Node::primary(options());
    fill(&node, 0..300);
    // The log also has an older operation under this key, and the entry has another deadline than its completion.
    assert_eq!(
        node.ask("IDEM op:300 BEGIN f o 9000; IDEM op:300 COMPLETE f o old; DEL op:300"),
        "[acquired]; :1; :1"
    );
    fill(&node, 300..301);
    assert_eq!(node.ask("EXPIREAT op:300 9000000000"), ":1");
    save_twice(&node);
    node.stop();
    let digest = walctl::run("replay", &node.data, &[]).last()["digest"].clone();
    let file = result_files(&node.data).remove(0);
    files::flip(&file, 5000);
    files::flip(&file, file.metadata().unwrap().len() - 20);

    let mut restored = Node::new("restored", all_on_disk());
    let restore = walctl::run(
        "restore",
        &node.data,
        &["--into", &restored.data.to_string_lossy()],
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
    let node = Node::primary(all_on_disk());
    fill(&node, 0..10);
    assert_eq!(node.ask("DEL op:0"), ":1");
    save_twice(&node);
    node.stop();
    files::flip(&result_files(&node.data)[0], 100);
    let into = node.dir.path().join("restored");
    assert_eq!(
        walctl::run("restore", &node.data, &["--into", &into.to_string_lossy()]).code,
        0
    );
    assert_eq!([&node.data, &into].map(|dir| named_by_verify(dir).0), [4, 0]);
}

#[test]
fn restore_takes_no_result_from_before_a_gap_in_the_log() {
    let node = Node::primary(options());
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
    save_twice(&node);
    node.stop();
    fs::remove_file(hidden).unwrap();
    fs::remove_dir_all(node.data.join("results")).unwrap();
    let into = node.dir.path().join("restored");
    let restore = walctl::run(
        "restore",
        &node.data,
        &["--yes", "--into", &into.to_string_lossy()],
    );
    assert_eq!(restore.last()["lost_results"], 1, "{restore:?}");
}

#[test]
fn archive_reports_a_damaged_file_until_it_has_an_intact_copy() {
    let damages: [fn(&Path); 3] = [
        |file| files::flip(file, 5000),
        |file| fs::write(file, &fs::read(file).unwrap()[..5000]).unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    let node = Node::primary(all_on_disk());
    fill(&node, 0..100);
    save_twice(&node);
    node.stop();
    let file = result_files(&node.data).remove(0);
    let intact = fs::read(&file).unwrap();
    for (number, damage) in damages.into_iter().enumerate() {
        let store = node.dir.path().join(format!("store-{number}"));
        let archive = || {
            let run = walctl::run("archive", &node.data, &["--into", &store.to_string_lossy()]);
            (run.code, run.last()["bytes_copied"] != 0)
        };
        damage(&file);
        assert_eq!([archive(), archive()], [(4, true), (4, false)]);
        if file.exists() {
            fs::write(&file, vec![0; intact.len()]).unwrap();
            assert_eq!(archive(), (4, false), "a worse file replaces no copy");
        }
        fs::write(&file, &intact).unwrap();
        assert_eq!([archive(), archive()], [(0, true), (0, false)]);
        assert_eq!(named_by_verify(&store), (0, BTreeSet::new()));
    }
}

#[test]
fn no_file_is_removed_while_a_list_is_unreadable() {
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..100);
    assert_eq!(node.ask("SAVE"), "OK");
    fill(&node, 100..200);
    node.stop();
    let (snapshot, before) = (files::snapshots(&node.data).remove(0), result_files(&node.data));
    files::flip(&snapshot, snapshot.metadata().unwrap().len() - 20);
    node.start();
    assert!(before.iter().all(|file| file.exists()));
    assert_replays(&node, 0..200);
    save_twice(&node);
    idem_testsuite::wait::wait_until("the files go after the damaged snapshot", || {
        before.iter().all(|file| !file.exists())
    });
}

#[test]
fn results_stay_in_memory_when_their_open_file_is_removed() {
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..1);
    fs::remove_dir_all(node.data.join("results")).unwrap();
    fill(&node, 1..2);
    save_twice(&node);
    node.kill_and_start();
    assert_eq!(unreadable(&mut node.client(), 0..2), BTreeSet::from([0]));
}

#[test]
fn copies_include_a_file_that_was_lost_and_is_back() {
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..100);
    save_twice(&node);
    let (file, backup) = (result_files(&node.data).remove(0), node.dir.path().join("backup"));
    fs::rename(&file, &backup).unwrap();
    node.kill_and_start();
    save_twice(&node);
    node.stop();
    fs::rename(&backup, &file).unwrap();

    let mut restored = Node::new("restored", all_on_disk());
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
    node.wait_for("rdb_saves", "1");
    let replica = Node::replica(node.address, all_on_disk());
    replica.promote();
    assert_replays(&replica, 0..100);
}

#[test]
fn a_file_that_cannot_be_opened_at_a_start_is_not_lost() {
    let mut node = Node::primary(all_on_disk());
    fill(&node, 0..100);
    save_twice(&node);
    let (file, backup) = (result_files(&node.data).remove(0), node.dir.path().join("backup"));
    fs::rename(&file, &backup).unwrap();
    // A loop of links fails for root too, unlike a missing permission.
    std::os::unix::fs::symlink(&file, &file).unwrap();
    node.kill_and_start();
    save_twice(&node);
    assert_eq!(unreadable(&mut node.client(), 0..100).len(), 100);
    fs::rename(&backup, &file).unwrap();
    let replica = Node::replica(node.address, all_on_disk());
    replica.promote();
    assert_replays(&replica, 0..100);
}
