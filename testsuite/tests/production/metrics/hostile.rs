//! HTTP clients are bounded in count, bytes and time.

use std::io::{Read, Write};

use idem_testsuite::nodes::Node;

use super::probe::{Probe, options};

#[test]
fn odd_requests_get_their_status() {
    let node = Node::primary(options());
    let endless = format!("GET /healthz HTTP/1.1\r\nA: {}", "a".repeat(40_000));
    for (request, expected) in [
        ("GET /healthz HTTP/1.0\r\n\r\n", "200 ok"),
        ("HEAD /readyz HTTP/1.1\r\n\r\n", "200"),
        (
            "GET /healthz HTTP/1.1\r\nContent-Length: 9999999999\r\n\r\n",
            "200",
        ),
        ("GET /readyz?role=master HTTP/1.1\r\n\r\n", "400 role must be"),
        ("GET /../control HTTP/1.1\r\n\r\n", "404"),
        ("POST /metrics HTTP/1.1\r\n\r\n", "405"),
        ("*1\r\n$4\r\nPING\r\n", "400"),
        (&endless, "431"),
    ] {
        let response = Probe::of(&node).send(request);
        assert!(response.starts_with(expected), "{request:.60}: {response}");
    }
}

#[test]
fn stalled_connections_are_bounded_and_do_not_lock_out_a_probe() {
    let node = Node::primary(options());
    let probe = Probe::of(&node);
    let descriptors = || {
        std::fs::read_dir(format!("/proc/{}/fd", node.server().pid()))
            .unwrap()
            .count()
    };
    let before = descriptors();
    let stall = |_| {
        let mut stream = probe.connect().unwrap();
        stream.write_all(b"GET /metr").unwrap();
        stream
    };
    let mut stalled: Vec<_> = (0..200).map(stall).collect();
    assert_eq!(probe.get("/readyz"), "200 ok: primary\n");
    assert!(descriptors() <= before + 40);
    assert_eq!(node.ask("SET k v"), "OK");
    // Only the time limit closes the newest connection.
    assert_eq!(stalled[199].read(&mut [0]).unwrap(), 0);
}
