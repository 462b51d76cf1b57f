//! The directories of cluster nodes: an empty log, and a diverged tail.

use idem_protocol::UnixMs;
use idem_wal::recovery::{OpenParams, create_cluster_log, rewind};
use idem_wal::storage::DiskStorage;

use crate::support::*;

#[test]
fn commands_read_an_empty_log_and_fetch_leaves_it_alone() {
    let sandbox = Sandbox::copy_of(&TestLog::new(1));
    let params = OpenParams {
        now: UnixMs::ZERO,
        segment_bytes: SEGMENT_BYTES,
        entropy: Box::new(|| [7; 16]),
    };
    create_cluster_log(
        &DiskStorage::create(&sandbox.path("node")).unwrap(),
        params,
        |_| (),
    )
    .unwrap();
    let before = image(&sandbox.path("node"));
    for command in [
        "verify --deep",
        "dump",
        "stat",
        "pending",
        "replay",
        "restore --into new",
    ] {
        sandbox.run(&format!("{command} node"), 0);
    }
    sandbox.expect("repair node --new-cluster --yes", 1, "witness");
    sandbox.expect("fetch 127.0.0.1:1 --into node", 1, "belongs to a cluster node");
    assert_eq!(image(&sandbox.path("node")), before);

    // A node has this log after a start on a new disk, while it waits for its cluster.
    std::fs::write(sandbox.path("node/raft"), "no votes").unwrap();
    sandbox.run("restore data --into node", 0);
    sandbox.run("verify node --deep", 0);
    assert!(!sandbox.path("node/raft").exists());
}

#[test]
fn a_diverged_tail_is_reported_while_pending_and_readable_afterwards() {
    let mut log = TestLog::new(1);
    let kept = string(b"kept", b"v");
    let lsn = log.end().plus(kept.encoded_len());
    log.group(&[(0, 0, kept), (0, 0, string(b"first", b"v"))]);
    log.group(&[(0, 0, string(b"second", b"v"))]);
    log.shut_down();
    let sandbox = Sandbox::copy_of(&log);
    sandbox.install("node", &log);
    let storage = DiskStorage::open(&sandbox.path("node")).unwrap();

    assert!(rewind::begin(&storage, lsn).unwrap());
    assert_contains(
        &stdout(&sandbox.run("verify node", 0)),
        &format!("truncates the log at lsn {lsn}"),
    );
    sandbox.expect("dump node", 0, &format!("truncating node at lsn {lsn}"));

    rewind::finish(&storage).unwrap();
    assert_eq!(sandbox.json("verify node --deep", 0)["end_lsn"], lsn.get());
    assert_eq!(
        sandbox.column(&format!("dump node/diverged/1-{lsn}"), 0, "key"),
        ["first", "second"]
    );
}
