//! An unmodified Redis Sentinel with the documented user, over TLS.

use std::process::Command;

use idem_testsuite::nodes::{Node, reserve_port, text};
use idem_testsuite::process::Client;
use idem_testsuite::process::kill::Process;
use idem_testsuite::require::{is_installed, skip};
use idem_testsuite::site::Site;
use idem_testsuite::wait::wait_until;

#[test]
fn sentinel_fails_over_with_the_documented_user() {
    if !is_installed("redis-server") {
        return skip(
            "sentinel_fails_over_with_the_documented_user",
            "redis-server is not installed",
        );
    }
    let (site, (_reserved, address)) = (Site::create(), reserve_port());
    let primary = Node::primary(site.options());
    assert_eq!(primary.ask("SET k v"), "OK");
    let [successor, other] = ["1", "0"].map(|priority| {
        let replica = Node::replica(
            primary.address,
            site.options().option("replica-priority", priority),
        );
        replica.catch_up(&primary);
        replica
    });
    let config = format!(
        "bind 127.0.0.1\nport {}\nlogfile sentinel.log\ntls-replication yes\n\
         sentinel monitor idem 127.0.0.1 {} 1\n\
         sentinel auth-user idem sentinel\n\
         sentinel auth-pass idem CHANGE-sentinel\n\
         sentinel failover-timeout idem 5000\n",
        address.port(),
        primary.address.port()
    );
    std::fs::write(site.dir.path().join("sentinel.conf"), config).unwrap();
    let mut command = Command::new("redis-server");
    command
        .current_dir(site.dir.path())
        .args(["sentinel.conf", "--sentinel"]);
    let _sentinel = Process::new(command.args(site.identity.flags()).spawn().unwrap());
    for node in [&successor, &other] {
        wait_until("Sentinel subscribes", || {
            node.ask("PUBSUB CHANNELS") == "[__sentinel__:hello]"
        });
    }

    primary.kill();
    let mut sentinel = Client::connect(address).unwrap();
    assert_eq!(
        text(&sentinel.ask("SENTINEL SET idem down-after-milliseconds 2000")),
        "OK"
    );
    let port = successor.address.port().to_string();
    other.wait_for("master_port", &port);
    other.catch_up(&successor);
    assert_eq!(
        text(&sentinel.ask("SENTINEL GET-MASTER-ADDR-BY-NAME idem")),
        format!("[127.0.0.1 {port}]")
    );
    for node in [&successor, &other] {
        assert_eq!(node.ask("GET k; ACL LOG"), "v; []");
    }
}
