//! The generator against a server with fixed replies.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use super::super::wire::{Dialect, Phase};
use super::{Connections, Numbers, Plan, Stop};

/// Starts a server that responds to every read with `answer`.
fn fake_server(connections: usize, answer: &'static [u8]) -> std::net::SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for _ in 0..connections {
            let (mut stream, _) = listener.accept().unwrap();
            std::thread::spawn(move || {
                let mut buffer = [0; 1 << 16];
                while let Ok(1..) = stream.read(&mut buffer) {
                    // Split the reply, as a network may.
                    let (one, two) = answer.split_at(answer.len() / 2);
                    if stream
                        .write_all(one)
                        .and_then(|()| stream.write_all(two))
                        .is_err()
                    {
                        return;
                    }
                }
            });
        }
    });
    address
}

fn six_pings(depth: u64) -> Plan<'static> {
    Plan {
        phase: Phase::Ping,
        depth,
        numbers: Numbers::From(0),
        stop: Stop::After(Duration::from_secs(60), 6),
    }
}

fn check(connections: usize, depth: u64, answer: &'static [u8], expected: Result<u64, &str>) {
    let address = fake_server(connections, answer);
    let mut open = Connections::open(address, &Dialect::Idem, connections).unwrap();
    let measured = open.run(&six_pings(depth));
    match (measured, expected) {
        (Ok(measured), Ok(operations)) => {
            assert_eq!(measured.operations, operations);
            assert_eq!(measured.latency.len(), operations);
        }
        (Err(failure), Err(words)) => assert!(failure.to_string().contains(words), "{failure}"),
        (measured, expected) => panic!("{:?}, not {expected:?}", measured.map(|it| it.operations)),
    }
}

#[test]
fn a_run_stops_after_the_requested_operations() {
    check(1, 1, b"+PONG\r\n", Ok(6));
    check(3, 1, b"+PONG\r\n", Ok(6));
    check(1, 2, b"+PONG\r\n+PONG\r\n", Ok(6));
}

#[test]
fn a_wrong_reply_fails_the_run() {
    // The run fails on the first wrong piece, so the expected text must be in that piece.
    check(1, 1, b"-ERR no\r\n", Err("-ERR"));
    check(2, 1, b"-LOADING", Err("-L"));
    check(1, 1, b"+PONG\r\n+", Err("unexpected data"));
}

#[test]
fn a_batch_counts_only_after_wait_confirms_a_replica() {
    for (answer, expected) in [
        (b"+PONG\r\n+PONG\r\n:1\r\n", Some(6)),
        (b"+PONG\r\n+PONG\r\n:0\r\n", None),
    ] {
        let mut open = Connections::open(fake_server(1, answer), &Dialect::Idem, 1).unwrap();
        open.wait_for_replica();
        assert_eq!(
            open.run(&six_pings(2)).ok().map(|measured| measured.operations),
            expected
        );
    }
}
