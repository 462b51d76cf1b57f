//! `walctl fetch` copies the log of a running server without becoming a replica.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use idem_testsuite::process::binaries;
use idem_testsuite::process::kill::Process;
use idem_testsuite::wait::{TIMEOUT, wait_until};
use idem_testsuite::walctl;

use crate::replication::fixture::{Node, Proxy, assert_same_directories, options, outrun_the_log, write_kib};

fn fetch(address: SocketAddr, into: &Path, until_lsn: Option<u64>) -> Process {
    let mut command = Command::new(binaries::walctl());
    command.args(["fetch", &address.to_string(), "--into"]).arg(into);
    command.args(until_lsn.map(|lsn| format!("--until-lsn={lsn}")));
    Process::new(
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("walctl starts"),
    )
}

fn exit_code(process: &Process) -> Option<i32> {
    process.wait_exit(TIMEOUT)?.code()
}

fn end_lsn(dir: &Path) -> Option<u64> {
    walctl::verify(dir).lines.last()?["end_lsn"].as_u64()
}

#[test]
fn fetch_stops_at_the_lsn_and_resumes_there() {
    let mut primary = Node::primary(options());
    let (proxy, copy) = (Proxy::to(primary.address), primary.dir.path().join("copy"));
    outrun_the_log(&primary);
    for round in 0..3 {
        primary.ask("INCR wanted");
        let (lsn, before) = (primary.number("wal_lsn"), proxy.forwarded_bytes());
        primary.ask("INCR beyond");
        assert_eq!(exit_code(&fetch(proxy.address, &copy, Some(lsn))), Some(0));
        assert_eq!(end_lsn(&copy), Some(lsn));
        assert!(
            round == 0 || proxy.forwarded_bytes() - before < 50_000,
            "fetch copied everything again"
        );
        assert_eq!(
            exit_code(&fetch(proxy.address, &copy, Some(lsn))),
            Some(0),
            "nothing is left to do"
        );
        primary.stop();
        assert_same_directories(&primary.data, &copy, lsn);
        primary.start();
    }
}

#[test]
fn fetch_streams_without_being_counted_and_resumes_after_a_kill() {
    let primary = Node::primary(options());
    let copy = primary.dir.path().join("copy");
    for _ in 0..3 {
        let _streaming = fetch(primary.address, &copy, None);
        let mut client = primary.client();
        for _ in 0..2 {
            client.ask("INCR n");
            let lsn = primary.number("wal_lsn");
            wait_until("the copy has the write", || end_lsn(&copy) == Some(lsn));
        }
        let replies = primary.ask("CONFIG SET sync-replicas 1; GET n; CONFIG SET sync-replicas 0");
        assert!(replies.starts_with("OK; -NOREPLICAS"), "{replies}");
        assert_eq!(primary.ask("REPLICAS"), "[]");
        assert_eq!(primary.try_info("slave0"), None);
        assert_eq!(primary.number("connected_slaves"), 0);
        write_kib(&primary, 512);
    }
    let lsn = primary.number("wal_lsn");
    assert_eq!(exit_code(&fetch(primary.address, &copy, Some(lsn))), Some(0));
    primary.stop();
    assert_same_directories(&primary.data, &copy, lsn);
}

#[test]
fn fetch_keeps_a_copy_that_it_cannot_continue() {
    let (primary, foreign) = (Node::primary(options()), Node::primary(options()));
    let copy = primary.dir.path().join("copy");
    primary.ask("SET k v");
    assert_eq!(
        exit_code(&fetch(primary.address, &copy, Some(primary.number("wal_lsn")))),
        Some(0)
    );
    let records = walctl::dump(&copy, &[]).lines;
    assert_eq!(exit_code(&fetch(foreign.address, &copy, None)), Some(6));
    outrun_the_log(&primary);
    assert_eq!(exit_code(&fetch(primary.address, &copy, None)), Some(7));
    assert_eq!(walctl::dump(&copy, &[]).lines, records);
}

#[test]
fn fetch_follows_a_switch() {
    let old = Node::primary(options());
    let (new, copy) = (Node::replica(old.address, options()), old.dir.path().join("copy"));
    let _streaming = fetch(old.address, &copy, None);
    let write = |primary: &Node| {
        primary.ask("INCR n");
        wait_until("the copy has the write", || {
            end_lsn(&copy) == Some(primary.number("wal_lsn"))
        });
    };
    // The second write arrives after the first copy, on an established link.
    write(&old);
    write(&old);
    new.catch_up(&old);
    old.follow(new.address);
    new.promote();
    old.catch_up(&new);
    write(&new);
}

#[test]
fn fetch_refuses_a_directory_with_other_files() {
    let primary = Node::primary(options());
    assert_eq!(
        exit_code(&fetch(primary.address, primary.dir.path(), Some(1))),
        Some(1)
    );
    assert!(!primary.dir.path().join("wal").exists());
}
