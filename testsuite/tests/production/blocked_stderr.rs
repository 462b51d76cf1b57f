//! A log collector that hangs or has ended stops neither the server nor `walctl fetch`. The gateway has its own test.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::mpsc::Receiver;

use idem_testsuite::http::{Connection, Message};
use idem_testsuite::nodes::{Node, options, reserve_port};
use idem_testsuite::process::kill::Process;
use idem_testsuite::process::{Strace, StuckPipe, binaries};
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{TIMEOUT, wait_until};
use rustix::process::Signal;

const DROPPED: &str = "stderr_dropped_lines";

/// Starts the node's server, and waits until it serves.
fn start_stuck(node: &Node) -> (Process, StuckPipe) {
    let options = node.options.clone().port(node.address.port());
    let started = StuckPipe::start(options.command(&node.data));
    wait_until("the server serves", || {
        node.try_ask("PING").is_some_and(|reply| reply == "PONG")
    });
    started
}

/// Causes audit lines of 25 kB until the queue has dropped one. Returns their number.
fn overflow(node: &Node) -> u64 {
    let command = format!("ACL DELUSER {}", vec!["x".repeat(250); 100].join(" "));
    let mut count = 0;
    while node.number(DROPPED) == 0 {
        assert!(count < 1000, "the queue has no limit");
        assert_eq!(node.ask(&command), ":0");
        count += 1;
    }
    count
}

/// The lines up to the first one that has `words`.
fn read_until(lines: &Receiver<String>, words: &str) -> Vec<String> {
    let mut read: Vec<String> = Vec::new();
    while !read.last().is_some_and(|line| line.contains(words)) {
        read.push(lines.recv_timeout(TIMEOUT).expect(words));
    }
    read
}

fn dropped_metric(address: SocketAddr) -> Option<u64> {
    let request = Message::post("/metrics", "", "").method("GET");
    let page = Connection::open(address).ok()?.call(&request).ok()?.body;
    let mut lines = page.lines();
    lines.find_map(|line| {
        line.strip_prefix("idem_stderr_dropped_lines_total ")?
            .parse()
            .ok()
    })
}

fn exit_code(process: &Process) -> Option<i32> {
    process.wait_exit(TIMEOUT).expect("the program exits").code()
}

#[test]
fn the_server_counts_the_lines_that_it_drops_and_logs_the_count_afterwards() {
    let (_port, metrics) = reserve_port();
    let options = options()
        .option("metrics-port", metrics.port().to_string())
        .option("log-level", "error")
        .option("log-format", "json");
    let node = Node::new("stuck", options);
    let (_server, pipe) = start_stuck(&node);
    let count = overflow(&node);
    assert_eq!(node.ask("IDEM order BEGIN f o 600000"), "[acquired]");
    assert_eq!(dropped_metric(metrics), Some(1));

    let lines = read_until(&pipe.resume(), "dropped 1 log lines");
    let audited = lines.iter().filter(|line| line.contains("ACL DELUSER"));
    assert_eq!(audited.count() as u64, count - 1);
    let warning: serde_json::Value = serde_json::from_str(lines.last().unwrap()).unwrap();
    assert_eq!(warning["target"], "audit");
}

#[test]
fn the_server_stops_cleanly_with_a_blocked_or_a_closed_stderr() {
    for is_closed in [false, true] {
        let node = Node::new("stuck", options());
        let (server, pipe) = start_stuck(&node);
        let _pipe = (!is_closed).then_some(pipe);
        overflow(&node);
        assert_eq!(node.ask("IDEM order BEGIN f o 600000"), "[acquired]");
        server.signal(Signal::TERM);
        assert_eq!(exit_code(&server), Some(0));
    }
}

#[test]
#[ignore = "needs strace"]
fn a_failed_sync_ends_the_server_although_stderr_is_blocked() {
    let node = Node::new("stuck", options());
    let (server, _pipe) = start_stuck(&node);
    let log = node.dir.path().join("strace.log");
    let _strace = Strace::attach_thread(server.pid(), "wal", &log, &["fdatasync:error=EIO"]);
    assert_eq!(node.try_ask("IDEM order BEGIN f o 600000"), None);
    assert_eq!(exit_code(&server), Some(1));
}

#[test]
fn a_backup_follows_with_a_blocked_or_a_closed_stderr() {
    let primary = Node::primary(options());
    let backups = TestDir::new("backups", 1);
    let (_port, metrics) = reserve_port();
    let fetch = |address: SocketAddr, name, flags: &[&str]| {
        let mut command = Command::new(binaries::walctl());
        command.args(["fetch", &address.to_string(), "--into"]);
        command.arg(backups.path().join(name)).args(flags);
        StuckPipe::start(command)
    };
    let (_fetch, pipe) = fetch(
        primary.address,
        "backup",
        &["--metrics-port", &metrics.port().to_string()],
    );
    wait_until("the backup has confirmed the log", || {
        primary.info("backup_age_ms") != "-1"
    });
    assert_eq!(dropped_metric(metrics), Some(0));
    drop(pipe);
    wait_until("the lines are counted", || dropped_metric(metrics) > Some(0));

    let (_port, nowhere) = reserve_port();
    let (failing, _pipe) = fetch(nowhere, "failing", &[]);
    assert_eq!(exit_code(&failing), Some(1));
}
