//! Changes of users that have connections, subscriptions and links.

use idem_testsuite::nodes::{Node, options, receive, send};
use idem_testsuite::wait::wait_until;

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
        ("PING", "ACL SETUSER u off"),
        ("PING", "ACL SETUSER u reset"),
        ("PING", "ACL LOAD"),
        ("PING", "CLIENT KILL USER u"),
    ] {
        check(&mut admin, grant, "OK");
        let mut user = log_in(&node, "u");
        ask(&mut user, subscribe);
        check(
            &mut admin,
            "ACL SETUSER u resetpass &c; AUTH u CHANGE-u",
            "OK; -WRONGPASS",
        );
        assert!(ask(&mut admin, "CLIENT LIST").contains(" user=u "));
        ask(&mut admin, change);
        assert_closed(&mut user);
    }
    for (change, reply) in [("ACL DELUSER u", ":1"), ("ACL SETUSER u off", "OK")] {
        check(&mut admin, grant, "OK");
        let mut user = log_in(&node, "u");
        send(&mut user, &format!("{change}; ACL SETUSER u on"));
        assert_eq!(receive(&mut user, 1), reply);
        assert_closed(&mut user);
        check(&mut node.client(), "AUTH u CHANGE-u", "-WRONGPASS");
    }

    let long = format!("AUTH u {}", "x".repeat(20_000));
    for login in [long, format!("HELLO 2{}", " SETNAME x".repeat(5))] {
        check(&mut admin, &login, "-ERR syntax error: a login has at most");
    }

    // A revoked SELECT must not redirect the write.
    let mut queued = log_in(&node, "admin");
    ask(&mut queued, "MULTI; SELECT 1; SET k v; DEL k");
    check(&mut admin, "ACL SETUSER admin -select -del", "OK");
    ask(&mut queued, "EXEC");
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
    replica.ask("CONFIG SET primaryuser backup primaryauth b");
    primary.ask("ACL SETUSER backup on >b +idemrepl; ACL SETUSER default -idemrepl");
    primary.wait_for_log("link was opened user=backup");
    replica.catch_up(&primary);
    primary.ask("ACL SETUSER backup off");
    primary.wait_for("connected_slaves", "0");
    replica.wait_for_link_error("WRONGPASS");

    primary.ask("ACL SETUSER backup on");
    primary.wait_for("connected_slaves", "1");
    primary.ask("ACL SETUSER backup -idemrepl");
    primary.wait_for("connected_slaves", "0");
    replica.wait_for_link_error("NOPERM");
}
