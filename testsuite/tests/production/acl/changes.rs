//! Changes of users that have connections, subscriptions and links.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use idem_protocol::repl::{self, Hello, LinkKind, Message};
use idem_protocol::{ClusterId, Lsn, NodeId};
use idem_testsuite::cluster::{Cluster, Timeouts};
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::wait::{TIMEOUT, wait_until};

use super::support::{USERS, ask, assert_closed, check, log_in, start};

#[test]
fn changes_reach_open_connections() {
    let node = start(USERS);
    let mut admin = log_in(&node, "admin");
    let grant = "ACL SETUSER u reset on >CHANGE-u +@all &a:* &b";
    for (subscribe, change) in [
        ("SUBSCRIBE a:1", "ACL SETUSER u resetchannels &b"),
        ("PSUBSCRIBE a:*", "ACL SETUSER u resetchannels &a:?"),
        ("PING", "ACL DELUSER u"),
        ("PING", "ACL LOAD"),
        ("PING", "CLIENT KILL USER u"),
    ] {
        check(&mut admin, grant, "OK");
        let mut user = log_in(&node, "u");
        ask(&mut user, subscribe);
        check(
            &mut admin,
            "ACL SETUSER u off &c; AUTH u CHANGE-u",
            "OK; -WRONGPASS",
        );
        assert!(ask(&mut admin, "CLIENT LIST").contains(" user=u "));
        ask(&mut admin, change);
        assert_closed(&mut user);
    }
    check(&mut admin, grant, "OK");
    let mut user = log_in(&node, "u");
    check(
        &mut user,
        "MULTI; ACL DELUSER u; FLUSHALL; EXEC",
        "OK; QUEUED; QUEUED; [:1 -NOAUTH",
    );
    assert_closed(&mut user);

    // A revoked SELECT must not redirect the write.
    ask(
        &mut admin,
        "MULTI; ACL SETUSER admin -select -del; SELECT 1; SET k v; DEL k; EXEC",
    );
    assert!(ask(&mut admin, "INFO keyspace").contains("db1:keys=1"));
}

#[test]
fn users_survive_a_full_copy_and_a_link_ends_with_its_permission() {
    let (primary, replica) = (Node::primary(options()), Node::primary(options()));
    primary.ask("SET k v");
    replica.ask("ACL SETUSER u on >CHANGE-u +get ~*");
    replica.follow(primary.address);
    replica.catch_up(&primary);
    assert_eq!(primary.number("sync_full"), 1);
    check(&mut log_in(&replica, "u"), "GET k; PING", "v; -NOPERM");

    let links = primary.number("sync_partial_ok");
    primary.ask("CLIENT KILL USER default");
    wait_until("the replica has reconnected", || {
        primary.number("sync_partial_ok") > links
    });
    primary.ask("ACL SETUSER default -idemrepl");
    primary.wait_for("connected_slaves", "0");
    replica.wait_for_link_error("NOPERM");
}

/// Opens a link to the Raft thread as the user `node`.
fn voter_link(node: &Node) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(node.address).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    let mut reply = [0; 5];
    for command in ["AUTH node secret\r\n", "IDEMREPL 1\r\n"] {
        stream.write_all(command.as_bytes()).ok()?;
        stream
            .read_exact(&mut reply)
            .ok()
            .filter(|()| reply == *b"+OK\r\n")?;
    }
    let hello = Hello {
        node: NodeId([7; 16]),
        cluster: ClusterId([7; 16]),
        address: "127.0.0.1:1".to_owned(),
        kind: LinkKind::Voter,
        format: 1,
        history: Vec::new(),
        durable: Lsn::ZERO,
        durable_crc: 0,
    };
    let mut bytes = Vec::new();
    repl::encode(&Message::Hello(hello), &mut bytes);
    stream.write_all(&bytes).ok()?;
    stream.read_exact(&mut reply).ok()?;
    Some(stream)
}

#[test]
fn a_link_to_a_full_cluster_node_needs_a_login_and_the_permission() {
    let cluster = Cluster::three(&Timeouts::PATIENT.add_to(options()));
    let node = &cluster[cluster.settle()];
    let (mut admin, refusal) = (node.client(), "-ERR max number");
    ask(
        &mut admin,
        "ACL SETUSER node on >secret +idemrepl; ACL SETUSER app on >secret +idem; CONFIG SET maxclients 1",
    );
    for rules in ["-idemrepl", "+idemrepl off"] {
        check(&mut admin, &format!("ACL SETUSER default {rules}"), "OK");
        check(&mut node.client(), "IDEMREPL 1", refusal);
    }
    check(&mut node.client(), "AUTH app secret", refusal);
    // A slow machine can make a request late.
    wait_until("a wrong password is counted", || {
        check(&mut node.client(), "AUTH node wrong", refusal);
        admin.info("acl_access_denied_auth") > 0
    });
    let mut link = (0..10).find_map(|_| voter_link(node)).unwrap();
    check(&mut admin, "ACL DELUSER node", ":1");
    let began = Instant::now();
    link.read_to_end(&mut Vec::new()).unwrap();
    assert!(
        began.elapsed() < Duration::from_secs(4),
        "only the link's silence has closed it"
    );
}
