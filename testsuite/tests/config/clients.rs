//! CONFIG SET of client and memory limits, and its effect on existing connections.

use idem_protocol::resp::value::Value;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::{Client, ClientError};
use idem_testsuite::wait::{TIMEOUT, wait_until};

use super::support::{must_set, text};

#[test]
fn maxclients_applies_to_new_connections() {
    let node = Node::primary_on_real_disk(options().option("maxclients", "3"));
    let mut first = node.client();
    let (mut second, mut third) = (node.client(), node.client());
    second.ask("PING");
    third.ask("PING");
    let assert_refused = || {
        assert_eq!(
            text(&node.client().ask("PING")),
            "ERR max number of clients reached"
        );
    };
    assert_refused();
    must_set(&mut first, &[("maxclients", "4")]);
    assert_eq!(first.info("maxclients"), 4);
    let mut fourth = node.client();
    assert_eq!(text(&fourth.ask("PING")), "PONG");
    assert_refused();
    // A lower limit closes no connection. The server rejects new clients until enough have disconnected.
    must_set(&mut first, &[("maxclients", "2")]);
    for client in [&mut first, &mut second, &mut third, &mut fourth] {
        assert_eq!(text(&client.ask("PING")), "PONG");
    }
    drop((third, fourth));
    wait_until("two clients remain", || first.info("connected_clients") == 2);
    assert_refused();
    drop(second);
    wait_until("one client remains", || first.info("connected_clients") == 1);
    assert_eq!(text(&node.client().ask("PING")), "PONG");
    node.stop();
}

#[test]
fn timeout_applies_to_clients_that_are_already_idle() {
    let node = Node::primary_on_real_disk(options());
    let (mut idle, mut busy) = (node.client(), node.client());
    idle.ask("PING");
    must_set(&mut busy, &[("timeout", "1")]);
    idle.set_timeout(TIMEOUT);
    let watcher = std::thread::spawn(move || idle.receive());
    wait_until("the idle client is dropped", || {
        busy.ask("INCR counter");
        watcher.is_finished()
    });
    let ended = watcher.join().expect("the watcher does not panic");
    assert!(matches!(ended, Err(ClientError::Closed)), "{ended:?}");
    must_set(&mut busy, &[("timeout", "0")]);
    node.stop();
}

/// A lower limit drops a client whose buffered replies already exceed it.
#[test]
fn output_limits_apply_to_existing_connections() {
    let node = Node::primary_on_real_disk(options());
    let (mut slow, mut other) = (node.client(), node.client());
    let value = vec![b'v'; 12 << 20];
    other.call(&[b"SET", b"k", &value]).expect("the server replies");
    let ask = |client: &mut Client| {
        for _ in 0..3 {
            client.send(&[b"GET", b"k"]).expect("the server reads");
        }
    };
    must_set(&mut other, &[("client-output-buffer-limit", "1mb")]);
    ask(&mut slow);
    wait_until("one reply is buffered", || {
        other.info("client_buffers_bytes") > 8 << 20
    });
    assert_eq!(other.info("keyspace_hits"), 1);
    must_set(&mut other, &[("client-output-buffer-limit", "64mb")]);
    wait_until("the waiting commands have run", || {
        other.info("keyspace_hits") == 3
    });
    for _ in 0..3 {
        assert_eq!(
            slow.receive().expect("the server replies"),
            Value::Bulk(value.clone())
        );
    }
    // The limit on the sum of all buffers.
    let mut slow = node.client();
    ask(&mut slow);
    wait_until("the replies are buffered", || {
        other.info("client_buffers_bytes") > 8 << 20
    });
    must_set(&mut other, &[("client-buffers-total", "2mb")]);
    wait_until("the slow client is dropped", || {
        other.info("client_buffers_bytes") < 2 << 20
    });
    assert_eq!(text(&other.ask("PING")), "PONG");
    node.stop();
}

/// The new limit also applies within the same pipeline and on existing connections.
#[test]
fn proto_max_bulk_len_applies_to_the_next_command() {
    let node = Node::primary_on_real_disk(options());
    let (mut client, mut other) = (node.client(), node.client());
    other.ask("PING");
    let value = vec![b'v'; 2000];
    client.send(&[b"SET", b"k", &value]).expect("the server reads");
    client
        .send(&[b"CONFIG", b"SET", b"proto-max-bulk-len", b"1kb"])
        .expect("the server reads");
    client.send(&[b"SET", b"k", &value]).expect("the server reads");
    assert_eq!(text(&client.receive().expect("the server replies")), "OK");
    assert_eq!(text(&client.receive().expect("the server replies")), "OK");
    let refused = text(&client.receive().expect("the server replies"));
    assert!(
        refused.starts_with("ERR Protocol error: invalid bulk length"),
        "{refused}"
    );
    let refused = text(&other.call(&[b"SET", b"k", &value]).expect("the server replies"));
    assert!(
        refused.starts_with("ERR Protocol error: invalid bulk length"),
        "{refused}"
    );
    // A partly received command keeps the limit under which it started.
    let (mut partial, mut other) = (node.client(), node.client());
    must_set(&mut other, &[("proto-max-bulk-len", "16mb")]);
    partial
        .send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2000\r\n")
        .expect("the server reads");
    wait_until("the partial command has arrived", || {
        let list = text(&other.ask("CLIENT LIST"));
        list.lines()
            .any(|line| line.contains(" qbuf=") && !line.contains(" qbuf=0 ") && !line.contains("cmd=client"))
    });
    must_set(&mut other, &[("proto-max-bulk-len", "1kb")]);
    partial.send_raw(&value).expect("the server reads");
    partial.send_raw(b"\r\n").expect("the server reads");
    assert_eq!(text(&partial.receive().expect("the server replies")), "OK");
    let refused = text(&partial.call(&[b"SET", b"k", &value]).expect("the server replies"));
    assert!(
        refused.starts_with("ERR Protocol error: invalid bulk length"),
        "{refused}"
    );
    node.stop();
}

#[test]
fn maxmemory_applies_at_run_time() {
    let node = Node::primary_on_real_disk(options());
    let mut client = node.client();
    let value = vec![b'v'; 100 << 10];
    let put = |client: &mut Client, key: u32| {
        let key = format!("k{key}");
        text(
            &client
                .call(&[b"SET", key.as_bytes(), &value, b"EX", b"3600"])
                .expect("the server replies"),
        )
    };
    for key in 0..30 {
        assert_eq!(put(&mut client, key), "OK");
    }
    must_set(&mut client, &[("maxmemory", "1mb")]);
    assert!(put(&mut client, 30).starts_with("OOM "));
    wait_until("the server logs the full memory", || {
        node.server().stderr().contains("> 1048576 bytes)")
    });
    must_set(&mut client, &[("maxmemory-policy", "volatile-ttl")]);
    assert_eq!(put(&mut client, 31), "OK");
    assert!(client.info("evicted_keys") > 15);
    must_set(
        &mut client,
        &[("maxmemory", "0"), ("maxmemory-policy", "noeviction")],
    );
    for key in 0..30 {
        assert_eq!(put(&mut client, key), "OK");
    }
    assert_eq!(client.ask("DBSIZE"), Value::Int(31));
    node.stop();
}
