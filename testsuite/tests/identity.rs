//! The deployment id, and connections that lead to the wrong node.

use idem_testsuite::nodes::{Node, options, text};
use idem_testsuite::shards::{Shards, key_in};
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl;

/// Replaces the node's directory with a restored one.
fn restore(node: &mut Node, flags: &[&str]) {
    node.stop();
    let new = node.data.with_file_name("restored");
    let restored = walctl::run(
        "restore",
        &node.data,
        &[&["--into", new.to_str().unwrap()], flags].concat(),
    );
    assert_eq!(restored.code, 0);
    node.wipe();
    std::fs::rename(new, &node.data).unwrap();
    node.start();
}

#[test]
fn only_a_restore_without_same_deployment_makes_a_new_deployment() {
    let mut node = Node::primary(options());
    let id = node.info("deployment_id");
    assert_eq!(
        node.ask("ACL SETUSER u on >p; AUTH u p; DEPLOYMENT"),
        format!("OK; OK; {id}")
    );
    assert_eq!(Node::replica(node.address, options()).ask("DEPLOYMENT"), id);
    restore(&mut node, &["--same-deployment"]);
    assert_eq!(node.ask("DEPLOYMENT"), id);
    restore(&mut node, &[]);
    assert_ne!(node.ask("DEPLOYMENT"), id);
    node.ask("ACL SETUSER default resetpass >p");
    assert!(node.ask("DEPLOYMENT").starts_with("-NOAUTH"));
}

#[test]
fn shards_share_one_id_from_create_add_or_adopt_on() {
    let mut shards = Shards::start(&[1, 1, 1], &options());
    let id_of = |shards: &Shards, index: usize| shards[index].primary().ask("DEPLOYMENT");
    shards.create(&[0, 1]);
    let (id, lost) = (id_of(&shards, 0), shards[0].id());
    assert!(id_of(&shards, 2).starts_with("-CLUSTERDOWN"));
    shards.add(2);
    restore(&mut shards[0].nodes_mut()[0], &[]);
    assert!(id_of(&shards, 0).starts_with("-CLUSTERDOWN"));
    shards.run(&format!("shards adopt @0 --replaces {lost} --to @1"));
    assert_eq!([0, 1, 2].map(|index| id_of(&shards, index)), [id.as_str(); 3]);
}

#[test]
fn a_connection_that_gets_only_redirects_or_readonly_is_closed() {
    let (shards, primary) = (Shards::created(&[1, 1], &options()), Node::primary(options()));
    let replica = Node::replica(primary.address, options());
    let (own, foreign) = (key_in("k", "0"), key_in("k", "16383"));
    let mut mixed = shards[0].primary().client();
    let mut lost = vec![shards[0].primary().client(), replica.client()];
    wait_until("the server closes both connections", || {
        assert!(text(&mixed.ask(&format!("GET {foreign}"))).starts_with("-MOVED"));
        assert_eq!(text(&mixed.ask(&format!("GET {own}"))), "nil");
        // A library's health checks do not keep the connection open.
        lost.retain_mut(|client| {
            client.call(&[b"INCR", foreign.as_bytes()]).is_ok() && client.call(&[b"PING"]).is_ok()
        });
        lost.is_empty()
    });
}
