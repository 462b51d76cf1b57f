//! WAIT, WAITAOF and CLIENT DURABILITY count only replicas that have the data on disk.

use std::time::{Duration, Instant};

use idem_testsuite::ledger::Ledger;
use idem_testsuite::process::{Client, ClientError, Policy, Strace};
use idem_testsuite::wait::{TIMEOUT, wait_until};

use crate::replication::fixture::{Node, options, pair, proxied_pair, receive, send, stop_and_compare, text};

fn durable_client(node: &Node, arguments: &str) -> Client {
    let mut client = node.client();
    assert_eq!(
        text(&client.ask(&format!("CLIENT DURABILITY REPLICAS {arguments}"))),
        "OK"
    );
    client
}

/// Waits until `client` has become the last of `blocked` clients, and asserts that it has no reply.
#[track_caller]
fn assert_blocked(primary: &Node, client: &mut Client, blocked: usize) {
    primary.wait_for("blocked_clients", &blocked.to_string());
    // The server would have sent an early reply before it answered INFO.
    client.set_timeout(Duration::from_millis(5));
    let reply = client.receive();
    assert!(
        matches!(reply, Err(ClientError::Timeout)),
        "the reply did not wait: {reply:?}"
    );
    client.set_timeout(TIMEOUT);
}

#[test]
fn wait_and_waitaof_count_the_replicas_that_have_the_write() {
    let (primary, proxy, slow) = proxied_pair();
    let _fast = Node::replica(primary.address, options());
    assert_eq!(
        primary.ask("SET k 1; WAIT 2 0; WAITAOF 1 2 0; WAIT 3 20"),
        "OK; :2; [:1 :2]; :2"
    );
    proxy.pause();
    let (mut client, begun) = (primary.client(), Instant::now());
    send(&mut client, "SET k 2; WAIT 1 0; WAIT 2 50; WAITAOF 1 2 50");
    assert_eq!(receive(&mut client, 4), "OK; :1; :1; [:1 :1]");
    assert!(begun.elapsed() >= Duration::from_millis(98));

    send(&mut client, "WAIT 2 0; SET after 1");
    assert_blocked(&primary, &mut client, 1);
    assert_eq!(primary.ask("GET after"), "nil");
    proxy.resume();
    assert_eq!(receive(&mut client, 2), ":2; OK");
    for command in ["WAIT 0 0", "WAITAOF 0 0 0"] {
        assert!(slow.ask(command).starts_with("-ERR "), "{command} on a replica");
    }
    stop_and_compare(&primary, &slow);
}

#[test]
#[ignore = "needs strace"]
fn a_replica_counts_only_after_its_sync() {
    const DELAY: Duration = Duration::from_millis(300);
    for policy in Policy::ALL {
        let primary = Node::primary(options());
        let replica = Node::replica(primary.address, options().policy(policy));
        replica.catch_up(&primary);
        let delay = format!("fdatasync:delay_enter={}", DELAY.as_micros());
        let strace = Strace::attach(
            replica.server().pid(),
            &replica.dir.path().join("trace"),
            &[&delay],
        );
        let check = |commands: &str, replies: &str| {
            let begun = Instant::now();
            assert_eq!(primary.ask(commands), replies);
            assert!(
                begun.elapsed() >= DELAY,
                "{commands} did not wait for the sync under {policy:?}"
            );
        };
        std::thread::scope(|scope| {
            scope.spawn(|| check("SET a 1; WAIT 1 0", "OK; :1"));
            scope.spawn(|| check("SET b 1; WAITAOF 0 1 0", "OK; [:1 :1]"));
            check("CLIENT DURABILITY REPLICAS 1; SET c 1", "OK; OK");
        });
        drop(strace);
        stop_and_compare(&primary, &replica);
    }
}

#[test]
fn client_durability_holds_every_reply_that_reveals_an_unreplicated_write() {
    let (primary, proxy, replica) = proxied_pair();
    primary.ask("SET deleted v; IDEM op BEGIN f o 600000");
    replica.catch_up(&primary);
    proxy.pause();
    assert_eq!(
        primary.ask("SET k v; DEL deleted; IDEM op COMPLETE f o r"),
        "OK; :1; :1"
    );
    let mut blocked = 0;
    let waiting = [
        ("INCR n; PING; INCR n; GET n", ":1; PONG; :2; 2"),
        ("GET k", "v"),
        ("GET deleted", "nil"),
        ("KEYS k", "[k]"),
        ("IDEM op BEGIN f p 1000", "[completed r]"),
        ("SET a 1; CLIENT DURABILITY REPLICAS 0", "OK; OK"),
        ("SET b 1; RESET", "OK; RESET"),
        ("SET c 1; QUIT", "OK; OK"),
    ]
    .map(|(commands, replies)| {
        println!("{commands}");
        let mut client = durable_client(&primary, "1");
        let count = send(&mut client, commands);
        blocked += 1;
        assert_blocked(&primary, &mut client, blocked);
        (client, count, replies)
    });
    let mut client = durable_client(&primary, "1");
    for command in [
        "PING",
        "INFO",
        "ROLE",
        "CONFIG GET port",
        "CLIENT ID",
        "MULTI",
        "SET d 1",
    ] {
        assert_eq!(client.ask(command).as_error(), None, "{command} reveals no data");
    }
    send(&mut client, "EXEC");
    assert_blocked(&primary, &mut client, blocked + 1);
    proxy.resume();
    assert_eq!(receive(&mut client, 1), "[OK]");
    for (mut client, count, replies) in waiting {
        assert_eq!(receive(&mut client, count), replies);
    }
    stop_and_compare(&primary, &replica);
}

#[test]
fn client_durability_times_out_and_can_be_turned_off() {
    let (primary, replica) = pair();
    let (mut client, begun) = (durable_client(&primary, "2 TIMEOUT 100"), Instant::now());
    send(&mut client, "SET k v");
    assert!(matches!(client.receive(), Err(ClientError::Closed)));
    assert!(begun.elapsed() >= Duration::from_millis(99));
    let mut client = durable_client(&primary, "2");
    send(
        &mut client,
        "SET k v; CLIENT DURABILITY REPLICAS 2 TIMEOUT 10; SET k v",
    );
    assert!(
        matches!(client.receive(), Err(ClientError::Closed)),
        "a timeout also fires behind a reply without one"
    );
    for off in ["CLIENT DURABILITY REPLICAS 0", "RESET"] {
        let mut client = durable_client(&primary, "2");
        client.ask(off);
        assert_eq!(text(&client.ask("SET k v")), "OK");
    }
    replica.catch_up(&primary);
    assert_eq!(text(&durable_client(&replica, "2").ask("GET k")), "v");
    stop_and_compare(&primary, &replica);
}

#[test]
fn waiting_clients_neither_leak_nor_block_a_shutdown() {
    let primary = Node::primary(options());
    let start_waiting = || {
        let mut blocked = 0;
        [("1", "SET k v"), ("0", "WAIT 1 0"), ("1", "SET k v; QUIT")].map(|(replicas, command)| {
            let mut client = durable_client(&primary, replicas);
            send(&mut client, command);
            blocked += 1;
            assert_blocked(&primary, &mut client, blocked);
            client
        })
    };
    drop(start_waiting());
    primary.wait_for("connected_clients", "1");
    let [mut writer, _waiter, _quitter] = start_waiting();
    primary.stop();
    assert!(matches!(writer.receive(), Err(ClientError::Closed)));
}

#[test]
fn a_failover_loses_no_write_that_was_acknowledged_with_client_durability() {
    let (old, new) = pair();
    let mut ledger = Ledger::default();
    let mut client = durable_client(&old, "1");
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| ledger.steps(&mut client, 100, usize::MAX));
        wait_until("the writer has begun", || new.number("idem_records") > 50);
        // The old primary still accepts writes until it gets REPLICAOF.
        new.promote();
        let mut late = durable_client(&old, "1");
        send(&mut late, "SET late 1");
        wait_until("the old primary has the write", || old.ask("GET late") == "1");
        old.follow(new.address);
        assert!(matches!(late.receive(), Err(ClientError::Closed)));
        writer.join().unwrap().unwrap_err();
    });
    ledger.check(&mut new.client());
    stop_and_compare(&new, &old);
}
