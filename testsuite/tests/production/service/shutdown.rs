//! The SHUTDOWN command.

use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::{Node, options, receive, send};
use idem_testsuite::process::ClientError;
use idem_testsuite::wait::{TIMEOUT, wait_until};

/// Sends `commands`, and expects `replies`, a closed connection and exit code 0.
#[track_caller]
fn assert_stops(node: &Node, commands: &str, replies: &[&str]) {
    let mut client = node.client();
    send(&mut client, commands);
    assert_eq!(receive(&mut client, replies.len()), replies.join("; "));
    let end = client.receive();
    assert!(matches!(end, Err(ClientError::Closed)), "{end:?}");
    assert_eq!(node.server().wait_exit(TIMEOUT).code(), Some(0));
}

#[test]
fn earlier_commands_are_kept_and_later_ones_do_not_run() {
    for arguments in ["", "nosave", "NOW FORCE", "SAVE"] {
        let mut node = Node::primary(options().option("appendfsync", "everysec"));
        assert_stops(&node, &format!("SET a 1; SHUTDOWN {arguments}; SET a 2"), &["OK"]);
        node.start();
        assert_eq!(node.ask("GET a"), "1");
        assert_eq!(node.number("wal_last_snapshot_lsn") > 0, arguments == "SAVE");
    }
}

#[test]
fn invalid_calls_do_not_stop_the_server() {
    let node = Node::primary(options());
    for arguments in ["SAVE NOSAVE", "ABORT NOW", "SAVE ABORT", "LATER"] {
        assert_eq!(node.ask(&format!("SHUTDOWN {arguments}")), "-ERR syntax error");
    }
    assert_eq!(node.ask("SHUTDOWN ABORT"), "-ERR No shutdown in progress.");
    assert!(node.ask("MULTI; SHUTDOWN; EXEC").contains("EXECABORT"));
    assert_eq!(node.ask("PING"), "PONG");
}

#[test]
fn a_failed_snapshot_stops_the_server_only_with_force() {
    let node = Node::primary(options());
    std::fs::remove_dir(node.data.join("snap")).unwrap();
    assert_eq!(
        node.ask("SHUTDOWN SAVE; PING"),
        "-ERR Errors trying to SHUTDOWN. Check logs.; PONG"
    );
    assert_stops(&node, "SHUTDOWN SAVE FORCE", &[]);
}

#[test]
fn abort_cancels_a_shutdown_that_waits_for_its_snapshot() {
    let node = Node::primary(options());
    let mut clients = [node.client(), node.client()];
    // The end of a pause runs the commands in arrival order, before the snapshot can finish.
    assert_eq!(node.ask("CLIENT PAUSE 600000 WRITE"), "OK");
    send(&mut clients[0], "DEL a; SHUTDOWN SAVE");
    node.wait_for("blocked_clients", "1");
    send(&mut clients[1], "DEL a; SHUTDOWN ABORT");
    node.wait_for("blocked_clients", "2");
    assert_eq!(node.ask("CLIENT UNPAUSE"), "OK");
    assert_eq!(receive(&mut clients[1], 2), ":0; OK");
    assert_eq!(
        receive(&mut clients[0], 2),
        ":0; -ERR Errors trying to SHUTDOWN. Check logs."
    );
    assert_eq!(node.ask("PING"), "PONG");
}

#[test]
fn a_shutdown_that_waits_for_its_snapshot_outlives_its_connection() {
    let node = Node::primary(options());
    let mut clients = [node.client(), node.client()];
    let id = clients[0].ask("CLIENT ID").as_int().unwrap();
    assert_eq!(node.ask("CLIENT PAUSE 600000 WRITE"), "OK");
    send(&mut clients[0], "DEL a; SHUTDOWN SAVE");
    node.wait_for("blocked_clients", "1");
    send(&mut clients[1], &format!("DEL a; CLIENT KILL ID {id}"));
    node.wait_for("blocked_clients", "2");
    assert_eq!(node.ask("CLIENT UNPAUSE"), "OK");
    assert_eq!(receive(&mut clients[1], 2), ":0; :1");
    assert_eq!(node.server().wait_exit(TIMEOUT).code(), Some(0));
}

#[test]
fn a_cluster_continues_after_the_shutdown_of_its_primary() {
    let cluster = Cluster::three(&options());
    let old = cluster.wait_until_whole();
    assert_stops(&cluster.nodes[old], "SET a 1; SHUTDOWN", &["OK"]);
    wait_until("the successor has the write", || {
        cluster.nodes[cluster.successor_of(old)]
            .try_ask("GET a")
            .as_deref()
            == Some("1")
    });
}
