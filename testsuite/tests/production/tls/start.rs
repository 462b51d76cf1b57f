//! Options and ports.

use std::fs;

use idem_server::config::{self, Flags};
use idem_testsuite::nodes::{Node, reserve_port, text};
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::wait::wait_until;

use super::support::{Setup, assert_contains, logged, ok, ping, tls_address};

#[test]
fn contradictory_or_exposed_options_are_refused() {
    for (line, expected) in [
        ("--port off", "both off"),
        ("--tls-port 7", "needs tls-cert-file"),
        ("--tls-key-file k", "need each other"),
        ("--tls-replication", "needs tls-ca-cert-file"),
        ("TLS", "needs tls-ca-cert-file"),
        ("TLS --tls-auth-clients no", "valid []"),
        ("CA", "nothing is encrypted"),
        ("TLS CA --port 7", "are equal"),
        ("TLS CA --port 0", "valid []"),
        ("TLS CA --port 0 --bind ::", "valid []"),
        ("TLS CA --bind ::", "refused: bind"),
        (
            "TLS CA --bind :: --port off --tls-auth-clients optional",
            "refused: bind",
        ),
        ("TLS CA --bind :: --port off", "valid []"),
        (
            "TLS CA --port off --cluster-nodes 127.0.0.1:7,b:7,c:7",
            "needs tls-replication",
        ),
        (
            "TLS CA --tls-replication --cluster-name n --cluster-nodes 127.0.0.1:7,b:7,c:7",
            "valid",
        ),
    ] {
        let line = format!("idemd {line}")
            .replace("TLS", "--tls-port 7 --tls-cert-file c --tls-key-file k")
            .replace("CA", "--tls-ca-cert-file a");
        let outcome = match config::load(&Flags::parse(line.split(' ')).unwrap()) {
            Ok(options) => format!("valid {:?}", config::warnings(&options)),
            Err(error) => format!("refused: {error}"),
        };
        assert!(outcome.contains(expected), "{line}: {outcome}");
    }
}

#[track_caller]
fn check_refused(setup: &Setup, code: i32, message: &str) {
    let node = Node::new("refused", setup.options());
    let failure = node.refused_start();
    assert_contains(&failure.stderr, message);
    assert_eq!((failure.code(), node.data.exists()), (code, false));
}

#[test]
fn port_off_leaves_only_tls_and_a_missing_key_stops_the_start() {
    let setup = Setup::new();
    let options = setup.options().without("tls-port");
    let node = Node::primary_on_real_disk(options.tls_only(setup.client.tls()));
    assert_eq!(node.server().address(), tls_address(&node));
    assert_contains(&ping(node.address, None), "requires TLS");
    assert_eq!(
        setup.connect(&node).info("tcp_port"),
        u64::from(node.address.port())
    );
    node.stop();
    fs::remove_file(&setup.server.key).unwrap();
    check_refused(&setup, 2, "server.key: No such file");
}

#[test]
fn port_zero_beside_a_tls_port_opens_no_plaintext_port() {
    let setup = Setup::new();
    let (_reserved, fixed) = reserve_port();
    for tls_port in [0, fixed.port()] {
        let mut node = Node::new("zero", setup.options().option("tls-port", tls_port.to_string()));
        node.options = node.options.clone().port(0);
        node.start();
        // The ready line prefers a plaintext address.
        assert_eq!(node.server().address(), tls_address(&node));
        assert_eq!(text(&setup.connect(&node).ask("CONFIG GET port")), "[port off]");
    }
}

#[test]
fn the_listeners_survive_a_restart_inside_the_process() {
    let setup = Setup::new();
    let primary = Node::primary_on_real_disk(IdemdOptions::default().small_files());
    assert_eq!(primary.client().ask("SET k v"), ok());
    let node = setup.start(&[]);
    assert_eq!(
        node.client()
            .ask(&format!("REPLICAOF 127.0.0.1 {}", primary.address.port())),
        ok()
    );
    logged(&node, "ready addr=", 2);
    for mut client in [setup.connect(&node), node.client()] {
        wait_until("the replica has the key", || {
            client.ask("GET k").as_bytes() == Some(b"v")
        });
    }
}
