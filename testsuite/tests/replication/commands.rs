//! REPLICAOF, ROLE, REPLICAS, INFO and the READONLY error.

use idem_protocol::resp::value::Value;
use idem_testsuite::wait::wait_until;
use rustix::process::Signal;

use crate::replication::fixture::{
    Node, asynchronous, options, pair, proxied_pair, proxied_pair_with, stop_and_compare, text,
};

#[test]
fn role_and_info_describe_both_sides() {
    let (primary, replica) = pair();
    let (primary_port, replica_port) = (primary.address.port(), replica.address.port());
    let offset = (1 << 48) + primary.number("wal_lsn");
    assert_eq!(
        primary.ask("ROLE"),
        format!("[master :{offset} [[127.0.0.1 {replica_port} {offset}]]]")
    );
    assert_eq!(
        replica.ask("ROLE"),
        format!("[slave 127.0.0.1 :{primary_port} connected :{offset}]")
    );

    assert!(
        primary
            .ask("INFO replication")
            .starts_with("# Replication\r\nrole:master\r\nconnected_slaves:1\r\n")
    );
    let line = primary.info("slave0");
    assert!(
        line.starts_with(&format!(
            "ip=127.0.0.1,port={replica_port},state=online,offset={offset},lag="
        )),
        "{line}"
    );
    assert_eq!(primary.number("master_repl_offset"), offset);

    let info = replica.ask("INFO replication");
    let lines: Vec<_> = info.lines().skip(1).take(4).collect();
    let port = format!("master_port:{primary_port}");
    assert_eq!(
        lines,
        [
            "role:slave",
            "master_host:127.0.0.1",
            &port,
            "master_link_status:up"
        ]
    );
    assert_eq!(replica.number("slave_repl_offset"), offset);
    assert_eq!(replica.number("slave_priority"), 100);
    assert!(replica.ask("HELLO 2").contains("role replica"));
    stop_and_compare(&primary, &replica);
}

#[test]
fn info_shows_the_announced_address() {
    let primary = Node::primary(options());
    for host in ["192.0.2.1", "2001:db8::1", "replica.example"] {
        let announcing = options()
            .option("replica-announce-ip", host)
            .option("replica-announce-port", "7000");
        let _replica = Node::replica(primary.address, announcing);
        let expected = format!("ip={host},port=7000,state=online,");
        wait_until(&expected, || primary.info("slave0").starts_with(&expected));
    }
}

#[test]
fn replicas_reports_the_lag() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous());
    let durable = primary.number("wal_lsn");
    proxy.pause();
    primary.ask("SET k v");
    let mut client = primary.client();
    client.ask("HELLO 3");
    let reply = client.ask("REPLICAS");
    let Some([row @ Value::Map(_)]) = reply.as_items() else {
        panic!("{reply:?}")
    };
    let field = |name: &str| text(row.entry(name.as_bytes()).unwrap());
    assert_eq!(field("id").len(), 32);
    assert_eq!(field("address"), replica.address.to_string());
    assert_eq!(field("state"), "online");
    assert_eq!(field("durable_lsn"), format!(":{durable}"));
    assert_eq!(
        field("lag_bytes"),
        format!(":{}", primary.number("wal_lsn") - durable)
    );
    replica.server().signal(Signal::STOP);
    wait_until("the last contact ages", || {
        client.ask("REPLICAS").as_items().unwrap()[0]
            .entry(b"last_contact_ms")
            .unwrap()
            .as_int()
            > Some(200)
    });
    replica.server().signal(Signal::CONT);
    assert_eq!(replica.ask("REPLICAS"), "[]");
    proxy.resume();
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_replica_rejects_writes_even_if_they_would_change_nothing() {
    let (primary, replica) = pair();
    primary.ask("SET k v; IDEM op BEGIN f o 600000");
    replica.catch_up(&primary);
    let writes = "SET k w; SETNX k w; DEL missing; PERSIST k; EXPIRE k 1; HSET h f v; INCR n; FLUSHALL; \
                  IDEM new BEGIN f o 1000; IDEM op BEGIN f o 1000; IDEM op COMPLETE f o r; IDEM op ABORT f o";
    for write in writes.split("; ") {
        let reply = replica.ask(write);
        assert!(reply.starts_with("-READONLY "), "{write}: {reply}");
    }
    let replies = replica.ask("MULTI; SET k w; EXEC");
    assert!(
        replies.starts_with("OK; -READONLY ") && replies.contains("; -EXECABORT"),
        "{replies}"
    );
    assert_eq!(replica.ask("MULTI; GET k; EXEC; SAVE"), "OK; QUEUED; [v]; OK");
    assert!(replica.ask("IDEM op INSPECT").contains("state pending"));
    stop_and_compare(&primary, &replica);
}

#[test]
fn invalid_and_redundant_commands_change_nothing() {
    let (primary, proxy, replica) = proxied_pair();
    let (port, links) = (primary.address.port(), proxy.links());
    let invalid = format!(
        "REPLICAOF 127.0.0.1 {port}; SLAVEOF localhost {port}; REPLICAOF host 65536; REPLICAOF NO TWO; REPLICAOF NO; \
         CONFIG SET sync-replicas 11; IDEMREPL 2"
    );
    for command in invalid.split("; ") {
        let reply = primary.ask(command);
        assert!(reply.starts_with("-ERR "), "{command}: {reply}");
    }
    primary.promote();
    assert_eq!(primary.number("wal_epoch"), 1);
    replica.follow(proxy.address);
    for node in [&primary, &replica] {
        node.ask("CLIENT KILL TYPE normal");
    }
    primary.ask("SET k v");
    stop_and_compare(&primary, &replica);
    assert_eq!(proxy.links(), links, "the link stays up");
}
