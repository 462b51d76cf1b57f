//! A brief run must pass, and servers that lose writes must fail with the same clients and both judges.

use std::fs;
use std::path::Path;
use std::time::Duration;

use idem_harness::nodes::{Node, asynchronous, options};
use idem_harness::process::Strace;
use idem_harness::process::binaries::sabotaged_idemd;
use idem_harness::testdir::TestDir;
use idem_linearizability::{Checker, Verdict, Workload, run};
use rustix::process::Signal;

/// So many answers cover about twenty keys.
const LOST_ANSWERS: u64 = 250;

/// The system's temporary directory may be in memory.
fn directory_on_disk() -> TestDir {
    let parent = Path::new(env!("CARGO_TARGET_TMPDIR"));
    fs::create_dir_all(parent).expect("the target directory is writable");
    TestDir::under(parent, "linearizability", 1)
}

fn start_workload(nodes: &[&Node], out: &TestDir) -> Workload {
    let addresses = nodes.iter().map(|node| (node.address, node.address));
    let workload = Workload::start(addresses.collect(), out.seed(), out.path());
    workload.wait_for_answers(50);
    workload
}

#[track_caller]
fn assert_fails_with_a_view(mut workload: Workload, out: &TestDir) {
    assert!(!workload.finish().is_empty(), "the model has missed the loss");
    assert_eq!(Checker::build(out.path()).check(), Verdict::Illegal);
    let files = fs::read_dir(out.path()).expect("the directory exists").flatten();
    let mut views = files
        .map(|file| file.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "html"));
    assert!(views.any(|view| fs::read_to_string(view).is_ok_and(|html| html.contains("[acquired]"))));
}

#[test]
#[ignore = "needs Go and strace"]
fn default_shards_are_linearizable_under_each_kind_of_fault() {
    let out = directory_on_disk();
    assert_eq!(run(Duration::ZERO, out.seed(), out.path()), Ok(()));
}

#[test]
#[ignore = "needs Go"]
fn the_promotion_of_an_outdated_replica_fails() {
    let out = directory_on_disk();
    let primary = Node::primary(asynchronous());
    let mut replica = Node::replica(primary.address, asynchronous());
    let workload = start_workload(&[&primary, &replica], &out);
    replica.catch_up(&primary);
    replica.kill();
    workload.wait_for_answers(LOST_ANSWERS);
    primary.kill();
    replica.start();
    replica.promote();
    assert_fails_with_a_view(workload, &out);
}

#[test]
#[ignore = "needs Go and strace"]
fn a_server_that_replies_before_its_sync_fails() {
    let out = directory_on_disk();
    let mut node = Node::primary(
        options()
            .binary(sabotaged_idemd())
            .env("IDEM_SABOTAGE", "reply-before-sync"),
    );
    let workload = start_workload(&[&node], &out);
    // While one sync hangs, the later records stay in the process. A correct server would stop answering.
    let log = out.path().join("strace.log");
    let strace = Strace::attach_thread(node.server().pid(), "wal", &log, &["fdatasync:delay_enter=600s"]);
    workload.wait_for_answers(LOST_ANSWERS);
    // The process cannot exit while strace holds a thread.
    node.server().signal(Signal::KILL);
    drop(strace);
    node.server().wait_exit(idem_harness::wait::TIMEOUT);
    node.start();
    assert_fails_with_a_view(workload, &out);
}
