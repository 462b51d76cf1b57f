//! Our Go and Java packages and the plain Redis libraries of those languages, as the documented user `payments`.

use std::net::SocketAddr;
use std::process::Command;

use idem_testsuite::callers::{Callers, Program};
use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::pair::Pair;
use idem_testsuite::process::program;
use idem_testsuite::site::Site;

#[test]
#[ignore = "needs testsuite/clients/build"]
fn go_package() {
    check("go-orders");
}

#[test]
#[ignore = "needs testsuite/clients/build"]
fn java_package() {
    check("java-orders");
}

#[test]
#[ignore = "needs testsuite/clients/build"]
fn go_redis() {
    check("go-redis");
}

#[test]
#[ignore = "each JVM takes seconds; the other plain libraries check the same failovers"]
fn gate_jedis() {
    check("jedis");
}

#[test]
#[ignore = "each JVM takes seconds; the other plain libraries check the same failovers"]
fn gate_lettuce() {
    check("lettuce");
}

fn check(name: &'static str) {
    let command = |nodes: &[SocketAddr]| {
        let mut command = Program::Built(name).command(nodes).unwrap();
        command
            .env("IDEMD_USER", "payments")
            .env("IDEMD_PASSWORD", "CHANGE-payments");
        command
    };
    let site = Site::create();
    let node = Node::primary(site.with_users(options().busy()));
    each_reply_has_its_outcome(command(&[node.address]), &node);

    let mut cluster = Cluster::three(&site.with_users(options().busy()));
    let callers = Callers::start(command(&cluster.addresses()), 2);
    cluster.replace_primaries(|| callers.wait_for_progress());
    callers.check(&[&cluster[cluster.wait_until_whole()]]);
    for node in cluster.nodes.iter().chain([&node]) {
        assert_eq!(node.ask("ACL LOG"), "[]");
    }
    drop((cluster, node));

    let mut pair = Pair::start(options().busy());
    let callers = Callers::start(Program::Built(name).command(&pair.addresses()).unwrap(), 2);
    pair.replace_primaries(|| callers.wait_for_progress());
    callers.check(&[&pair.primary]);
}

fn each_reply_has_its_outcome(mut command: Command, node: &Node) {
    const SHA256_OF_20: &str = "f5ca38f748a1d6eaf726b8a42fb575c3c71f1864a8143301782de13da2d9202b";
    node.ask(&format!("IDEM payments:running BEGIN {SHA256_OF_20} o 600000; IDEM payments:dead BEGIN {SHA256_OF_20} o 600000 HOLD 1"));
    node.ask("HSET payments:hash f v");
    let orders = b"a 20\na 20\na 30\nrunning 20\ndead 20\nhash 20\n";
    let program::Output {
        stdout: output,
        stderr,
        ..
    } = program::run(&mut command, orders);
    let [
        "charged a",
        first,
        replay,
        "a error: conflict",
        "running error: pending",
        "dead error: abandoned",
        wrong_type,
    ] = Vec::from_iter(output.lines())[..]
    else {
        panic!("{output}{stderr}");
    };
    assert!(
        first == replay && !first.contains("error") && wrong_type.contains("WRONGTYPE"),
        "{output}"
    );
}
