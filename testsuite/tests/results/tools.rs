//! walctl on directories with result files.

use std::fs;

use idem_protocol::UnixMs;
use idem_protocol::control::{Control, Role};
use idem_testsuite::nodes::{Node, options, outrun_the_log, receive, send};
use idem_testsuite::{files, walctl};

use crate::results::support::*;

/// Results in closed files, in the log alone, and inside a transaction.
fn mixed() -> Node {
    let node = Node::primary(
        options()
            .fixed_layout()
            .spilling()
            .option("idem-max-ttl-ms", "7776000000"),
    );
    fill_file(&node, 0..1500);
    node.settle_with_new_snapshots();
    node.ask("CONFIG SET result-memory-bytes 0");
    complete(&mut node.client(), 1500..1600, 7_776_000_000);
    let operation = |n| {
        format!(
            "IDEM op:{n} BEGIN f o {HOUR_MS}; IDEM op:{n} COMPLETE f o {}",
            result(n)
        )
    };
    let mut client = node.client();
    let count = send(
        &mut client,
        &format!("MULTI; {}; {}; EXEC", operation(1600), operation(1601)),
    );
    assert!(!receive(&mut client, count).contains('-'));
    node
}

#[test]
fn every_copy_has_the_digest_of_a_run_in_memory() {
    let node = mixed();
    let at = |name: &str| node.dir.path().join(name).to_string_lossy().into_owned();
    let fetch = walctl::run(
        "fetch",
        node.address.to_string(),
        &["--into", &at("fetched"), "--until-lsn", &node.info("wal_lsn")],
    );
    assert_eq!(fetch.code, 0, "{fetch:?}");
    node.stop();
    files::copy(&node.data, at("copy").as_ref());
    assert_eq!(
        walctl::run("restore", at("copy"), &["--into", &at("restored")]).code,
        0
    );
    let deep = walctl::run("verify", &node.data, &["--deep"]);
    assert_eq!(
        (
            deep.code,
            &deep.last()["deep"]["findings"],
            &deep.last()["deep"]["snapshots"]
        ),
        (0, &0.into(), &2.into())
    );

    // Without its snapshots, the copy is replayed from lsn 0 in memory.
    let digest = |dir: &str| walctl::run("replay", dir, &[]).last()["digest"].to_string();
    let copies = [&node.data.to_string_lossy(), &*at("copy"), &at("fetched")].map(digest);
    for name in ["copy/snap", "copy/results", "data"] {
        fs::remove_dir_all(at(name)).unwrap();
    }
    assert_eq!(copies, [(); 3].map(|()| digest(&at("copy"))));
    assert_eq!(digest(&at("restored")), copies[0]);
    let mut restored = Node::new("restored", options().fixed_layout().spilling());
    restored.data = at("restored").into();
    restored.start();
    assert_replays(&restored, 0..1602);
}

#[test]
fn history_and_replay_show_a_result_whose_log_is_gone() {
    let node = mixed();
    let export = node.dir.path().join("export.jsonl");
    assert_eq!(
        walctl::run("replay", &node.data, &["--export", &export.to_string_lossy()]).code,
        0
    );
    assert_eq!(
        fs::read_to_string(export)
            .unwrap()
            .matches(r#""state":"completed""#)
            .count(),
        1602
    );
    outrun_the_log(&node);
    let history = walctl::run("history", &node.data, &["op:7", "--values"]);
    assert_eq!(
        (history.lines.len(), &history.last()["event"]),
        (1, &"stored".into())
    );
    assert_eq!(history.last()["result"], result(7));
    assert_eq!(
        walctl::run("replay", &node.data, &["--key", "op:7", "--values"]).last()["result"],
        result(7)
    );
    let snapshot = idem_testsuite::files::snapshots(&node.data).pop().unwrap();
    let items = walctl::run("snapshot", snapshot, &["--items"]);
    assert_eq!(
        items
            .lines
            .iter()
            .filter(|line| line["name"] == "File")
            .map(|line| line["items"].as_u64().unwrap())
            .sum::<u64>(),
        1602
    );
}

/// The restored items have other positions, so the replica's own files no longer fit the primary's tombstones.
#[test]
fn a_replica_copies_a_primary_that_was_restored_into_the_same_deployment() {
    let mut primary = Node::primary(options().fixed_layout().spilling());
    let mut replica = Node::replica(primary.address, options().fixed_layout().spilling());
    fill_file(&primary, 0..10);
    replica.catch_up(&primary);
    replica.stop();
    primary.stop();
    primary.wipe();
    let restore = walctl::run(
        "restore",
        &replica.data,
        &["--same-deployment", "--into", primary.data.to_str().unwrap()],
    );
    assert_eq!(restore.code, 0, "{restore:?}");
    primary.start();
    replica.start();
    assert_eq!(primary.ask("DEL op:0"), ":1");
    replica.catch_up(&primary);
    assert_eq!(replica.ask("EXISTS op:0; DBSIZE"), ":0; :9");
}

#[test]
fn a_file_that_a_full_replica_has_removed_is_not_damage() {
    let node = Node::primary(options().fixed_layout().spilling());
    let file = node.data.join(fill_file(&node, 0..10));
    node.settle_with_new_snapshots();
    let deadline_ms: u64 = node
        .client()
        .ask("PEXPIRETIME op:9")
        .as_int()
        .unwrap()
        .cast_unsigned();
    node.stop();
    fs::remove_file(file).unwrap();
    let path = node.data.join("control");
    let mut control = Control::decode(&fs::read(&path).unwrap()).unwrap();
    for (role, expired_until_ms, code) in [
        (Role::Replica, deadline_ms, 0),
        (Role::Replica, deadline_ms - 1, 4),
        (Role::Primary, deadline_ms, 4),
    ] {
        control.role = role;
        control.expired_until = UnixMs::new(expired_until_ms);
        fs::write(&path, control.encode()).unwrap();
        let report = walctl::run("verify", &node.data, &[]);
        assert_eq!(report.code, code, "{role:?}: {report:?}");
    }
}
