//! Idle clients that fill `maxclients` keep neither the replica of a pair nor its operator out.

use idem_testsuite::nodes::{Node, options, text};
use idem_testsuite::pair::Pair;
use idem_testsuite::process::{Client, IdemdOptions};
use idem_testsuite::site::Site;
use idem_testsuite::wait::wait_until;

const MAXCLIENTS: usize = 20;
const REFUSAL: &str = "-ERR max number of clients reached";

/// More than the server keeps open above `maxclients`.
const SILENT_COUNT: usize = 40;

/// Returns clients that have all of the server's connections.
fn fill(node: &Node) -> Vec<Client> {
    let mut idle = Vec::from_iter((0..MAXCLIENTS).map(|_| node.client()));
    for client in &mut idle {
        assert_eq!(text(&client.ask("PING")), "PONG");
    }
    wait_until("no other client is connected", || {
        idle[0].info("connected_clients") == MAXCLIENTS as u64
    });
    assert_eq!(
        text(&idle[0].ask(&format!("CONFIG SET maxclients {MAXCLIENTS}"))),
        "OK"
    );
    idle
}

fn check_return_of_replica(options: IdemdOptions) {
    let mut pair = Pair::start(options);
    pair.replica.kill();
    let mut idle = fill(&pair.primary);
    let worker = &mut idle[0];
    wait_until("the primary has lost its replica", || {
        worker.info("sync_replicas_missing") == 1
    });
    let connect = || Client::connect(pair.primary.address).unwrap();
    assert_eq!(text(&connect().ask("PING")), REFUSAL);
    let _silent = Vec::from_iter((0..SILENT_COUNT).map(|_| connect()));

    pair.replica.start();
    wait_until("the replica has returned", || {
        worker.info("sync_replicas_missing") == 0
    });
    assert_eq!(text(&worker.ask("IDEM order BEGIN f o 600000")), "[acquired]");
    assert!(worker.info("connected_clients") < (MAXCLIENTS + SILENT_COUNT) as u64);
    for client in &mut idle {
        assert_eq!(text(&client.ask("PING")), "PONG");
    }
}

#[test]
fn the_replica_returns_to_a_primary_without_users() {
    check_return_of_replica(options());
}

#[test]
fn the_replica_returns_with_the_password_of_the_default_user() {
    let options = options().option("requirepass", "p").option("primaryauth", "p");
    check_return_of_replica(options.login("default", "p"));
}

#[test]
fn the_replica_returns_with_a_user_of_its_own() {
    let site = Site::create();
    check_return_of_replica(site.with_users_only(options()));
}

#[test]
fn an_operator_without_a_user_of_its_own_can_end_the_leak_but_reaches_no_data() {
    let node = Node::primary(options());
    let _idle = fill(&node);
    // The second command exceeds the limits of a client without a user.
    for command in [
        "GET k",
        "IDEM k BEGIN f o 600000 HOLD 1000 KEEP AGE 0 FENCE",
        "MULTI",
    ] {
        assert_eq!(node.ask(command), REFUSAL);
    }
    assert!(node.ask("CLIENT LIST").lines().count() > MAXCLIENTS);
    assert_eq!(node.number("maxclients"), MAXCLIENTS as u64);
    assert_eq!(node.ask("CONFIG SET maxclients 100"), "OK");
    assert_eq!(node.ask("DBSIZE"), ":0");
}
