//! The endpoints answer while the server cannot serve clients.

use idem_testsuite::faults::Fixture;
use idem_testsuite::nodes::{self, Node, outrun_the_log, reserve_port, send};
use idem_testsuite::process::{Client, Strace};
use idem_testsuite::wait::{TIMEOUT, wait_until};

use super::probe::{Probe, options};

#[track_caller]
fn expect_healthy_but(probe: Probe, reason: &str) {
    probe.wait_for("/readyz", &format!("503 {reason}:"));
    assert_eq!(probe.get("/healthz"), "200 ok\n");
    assert_eq!(probe.value("idem_ready"), 0.0);
}

/// A client with unread replies. A shutdown waits for it.
fn slow_reader(node: &Node) -> Client {
    let mut client = node.client();
    send(&mut client, &["GET large"; 24].join("; "));
    let reply = client.receive().expect("the server replies");
    assert_eq!(reply.as_bytes().map(<[u8]>::len), Some(900_000));
    client
}

#[test]
#[ignore = "needs strace"]
fn recovery_is_healthy_and_not_ready() {
    let fixture = Fixture::start("metrics-loading");
    fixture.node.kill();
    let (_reserved, address) = reserve_port();
    let options = nodes::options()
        .option("metrics-port", address.port().to_string())
        .through(Strace::launch(
            &fixture.log(),
            &["fsync,fdatasync:delay_enter=1s"],
        ));
    let _server = fixture.node.start_without_waiting_with(&options);
    expect_healthy_but(Probe(address), "loading");
}

#[test]
fn a_first_copy_is_healthy_and_not_ready() {
    let mut primary = Node::new("primary", nodes::options());
    let (_reserved, address) = reserve_port();
    let options = nodes::options()
        .option("metrics-port", address.port().to_string())
        .option("replicaof", primary.address.to_string());
    let replica = Node::new("replica", options);
    let _process = replica.start_without_waiting();
    expect_healthy_but(Probe(address), "copying");
    primary.start();
    Probe(address).wait_for("/readyz", "200 ok: replica");
}

#[test]
fn the_port_outlives_a_restart_and_reports_a_shutdown() {
    // The old primary must still send large replies after the promotion.
    let options = || options().option("sync-replicas", "0");
    let node = Node::primary(options());
    node.client()
        .call(&[b"SET", b"large", &vec![b'x'; 900_000]])
        .unwrap();
    let primary = Node::replica(node.address, options());
    primary.catch_up(&node);
    primary.promote();
    outrun_the_log(&primary);
    let probe = Probe::of(&node);
    let client = slow_reader(&node);
    node.follow(primary.address);
    expect_healthy_but(probe, "restarting");
    drop(client);
    probe.wait_for("/readyz", "200 ok: replica");
    assert_eq!(format!(":{}", probe.value("idem_keys")), primary.ask("DBSIZE"));

    let client = slow_reader(&node);
    node.server().sigterm();
    expect_healthy_but(probe, "stopping");
    drop(client);
    assert_eq!(node.server().wait_exit(TIMEOUT).code(), Some(0));
}

#[test]
fn only_a_hung_core_loop_is_unhealthy() {
    let idle = Node::primary(options());
    let hung = Node::primary(options());
    let (probe, mut client) = (Probe::of(&hung), hung.client());
    send(&mut client, "DEBUG SLEEP 30");
    probe.wait_for("/readyz", "503 blocked:");
    probe.wait_for_value("idem_healthy", |value| value == 0.0);
    assert!(probe.get("/healthz").starts_with("503 blocked:"));
    assert_eq!(Probe::of(&idle).get("/healthz"), "200 ok\n");
}

#[test]
#[ignore = "needs strace"]
fn a_log_write_that_does_not_finish_ends_readiness() {
    let node = Node::primary(options());
    let (probe, mut client) = (Probe::of(&node), node.client());
    let log = node.dir.path().join("strace.log");
    let strace = Strace::attach_thread(node.server().pid(), "wal", &log, &["pwrite64:error=ENOSPC"]);
    send(&mut client, "SET k v");
    probe.wait_for_value("idem_wal_disk_full", |value| value == 1.0);
    expect_healthy_but(probe, "disk");
    assert!(probe.value("idem_wal_write_wait_seconds") > 5.0);
    drop(strace);
    probe.wait_for("/readyz", "200");
    probe.wait_for_value("idem_wal_disk_full", |value| value == 0.0);
}

#[test]
fn an_unusable_port_stops_the_start_before_the_directory_exists() {
    let node = Node::primary(options());
    let Probe(address) = Probe::of(&node);
    wait_until("the log names the port", || {
        node.server().stderr().contains(&format!("/readyz on {address}"))
    });
    let in_use = nodes::options().option("metrics-port", address.port().to_string());
    let mut second = Node::new("second", in_use);
    for (port, code) in [(second.address.port(), 1), (address.port(), 64)] {
        second.options = second.options.clone().port(port);
        let failure = second.refused_start();
        assert_eq!(failure.code(), code, "{failure:?}");
        assert!(failure.stderr.contains("metrics-port"), "{failure:?}");
        assert!(!second.data.exists());
    }
}
