//! The link of a replica.

use std::net::SocketAddr;
use std::time::Duration;

use idem_testsuite::certificates::{Authority, Identity};
use idem_testsuite::nodes::{
    Node, leave_behind, options, outrun_the_log, reserve_port, stop_and_compare, text, write_kib,
};
use idem_testsuite::rng::Rng;
use idem_testsuite::site::Site;
use idem_testsuite::wait::wait_until;

use crate::replication::Proxy;

#[test]
fn a_replica_copies_and_follows_with_only_the_right_to_replicate() {
    let site = Site::create();
    let primary = Node::primary(site.options().option("sync-replicas", "0"));
    write_kib(&primary, 256);
    assert_eq!(primary.ask("SAVE"), "OK");
    let replica = Node::replica(primary.address, site.options());
    replica.catch_up(&primary);
    // The backlog fills the socket, so the sender must resume a blocked TLS write.
    replica.pause();
    write_kib(&primary, 6 << 10);
    replica.resume();
    assert_eq!(primary.ask("ACL LOG"), "[]");
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_replica_needs_no_certificate_if_the_primary_asks_for_none() {
    let site = Site::create();
    let primary = Node::primary(site.options().option("tls-auth-clients", "no"));
    assert_eq!(primary.ask("SET k v"), "OK");
    let trusting = options()
        .option("tls-replication", "yes")
        .option("tls-ca-cert-file", &site.identity.ca);
    stop_and_compare(
        &primary,
        &Node::replica(primary.address, site.with_users(trusting)),
    );
}

#[test]
fn a_replica_with_both_ports_is_known_by_its_tls_port() {
    let (site, (_reserved, secure)) = (Site::create(), reserve_port());
    let (primary, port) = (Node::primary(site.options()), secure.port());
    let both = site
        .with_users(options())
        .tls_links(&site.identity)
        .option("tls-port", port.to_string());
    let replica = Node::replica(primary.address, both);
    replica.wait_for("master_link_status", "up");
    assert!(primary.info("slave0").contains(&format!(",port={port},")));
    wait_until("ROLE lists the TLS port", || {
        primary.ask("ROLE").contains(&format!("[127.0.0.1 {port} "))
    });
    assert!(
        replica
            .ask(&format!("REPLICAOF 127.0.0.1 {port}"))
            .starts_with("-ERR")
    );
}

#[test]
fn both_sides_name_a_bad_certificate() {
    let site = Site::create();
    let good = &site.identity;
    let expired = &site.authority.issue_expired("expired");
    let misnamed = &site.authority.issue_for("misnamed", &["elsewhere.example"]);
    let foreign = &Identity {
        ca: good.ca.clone(),
        ..Authority::new(site.dir.path(), "other-ca").issue("foreign")
    };
    let with = |identity| options().tls_links(identity);
    let without = options()
        .option("tls-replication", "yes")
        .option("tls-ca-cert-file", &good.ca);
    for (server, client, on_primary, on_replica) in [
        (
            good,
            with(expired),
            "certificate has expired",
            "our certificate, which has expired",
        ),
        (
            good,
            with(foreign),
            "not signed by a trusted CA",
            "our certificate, which is not signed",
        ),
        (
            good,
            without,
            "sent no certificate",
            "requires a client certificate",
        ),
        (good, options(), "does not use TLS", "set tls-replication"),
        (
            expired,
            with(good),
            "our certificate, which has expired",
            "server's certificate has expired",
        ),
        (
            foreign,
            with(good),
            "our certificate, which is not signed",
            "not signed by a trusted CA",
        ),
        (
            misnamed,
            with(good),
            "rejected our certificate",
            "is not valid for 127.0.0.1",
        ),
    ] {
        let (primary, replica) = (
            Node::primary(with(server).tls_only(good.tls())),
            Node::primary(client),
        );
        replica.follow(primary.address);
        replica.wait_for_link_error(on_replica);
        primary.wait_for_log(on_primary);
    }
    let (plain, replica) = (Node::primary(options()), Node::primary(with(good)));
    replica.follow(plain.address);
    replica.wait_for_link_error("does not use TLS");
}

#[test]
fn credentials_change_at_run_time_and_stay_secret() {
    let site = Site::create();
    let primary = Node::primary(site.with_users(options()));
    let file = site.dir.path().join("replica.toml");
    std::fs::write(&file, "log-level = \"debug\"\n").unwrap();
    let mut replica = Node::primary(options().option("config", &file));
    replica.follow(primary.address);
    replica.wait_for_link_error("NOAUTH");
    for (settings, error) in [
        ("primaryuser replica primaryauth CHANGE-wrong", "WRONGPASS"),
        (
            "primaryuser payments primaryauth CHANGE-payments",
            "needs a user with +idemrepl",
        ),
    ] {
        assert_eq!(replica.ask(&format!("CONFIG SET {settings}")), "OK");
        replica.wait_for_link_error(error);
    }
    primary.wait_for_log("login failed");
    assert!(primary.ask("ACL LOG").contains("username replica"));
    assert!(
        !replica
            .ask("INFO; CONFIG GET *; CONFIG GET primaryauth")
            .contains("CHANGE-")
    );

    let password = "CHANGE- \"ü\"\\\r\n#";
    let added = primary
        .client()
        .call(&[b"ACL", b"SETUSER", b"replica", format!(">{password}").as_bytes()]);
    assert_eq!(text(&added.unwrap()), "OK");
    let words = ["CONFIG", "SET", "primaryuser", "replica", "primaryauth", password];
    assert_eq!(
        text(&replica.client().call(&words.map(str::as_bytes)).unwrap()),
        "OK"
    );
    // The replica resyncs, so the credentials must also survive a restart inside the process.
    replica.catch_up(&primary);
    let saved = r##"primaryauth = "CHANGE- \"ü\"\\\r\n#""##;
    std::fs::write(&file, format!("primaryuser = 'replica'\n{saved}\n")).unwrap();
    assert!(!(replica.server().stderr() + &primary.server().stderr()).contains("CHANGE-"));
    replica.kill_and_start();
    stop_and_compare(&primary, &replica);
}

/// Lets `replica` receive only the first `bytes` of a full copy from `source`. The link stays open until the proxy is
/// dropped.
fn stall_a_copy(replica: &Node, source: &Node, bytes: usize) -> Proxy {
    let begun_copies = || {
        replica
            .server()
            .stderr()
            .matches("beginning a full resync")
            .count()
    };
    let before = begun_copies();
    let proxy = Proxy::for_tls(source.address);
    proxy.allow(bytes);
    replica.follow(proxy.address);
    proxy.wait_until_paused();
    wait_until("the replica has begun the copy", || begun_copies() > before);
    proxy
}

/// A replica that is far behind needs a full copy. The first cuts hit the transfer of that copy. The later
/// ones come at random times, so they can also hit the handshake and the installation.
#[test]
fn links_can_end_at_any_moment_of_a_full_copy() {
    let site = Site::create();
    let options = site.options().option("sync-replicas", "0");
    let first = Node::primary(options.clone());
    let [mut second, replica] = [(); 2].map(|()| Node::replica(first.address, options.clone()));
    assert_eq!(first.ask("SET k v"), "OK");
    [&second, &replica].iter().for_each(|node| node.catch_up(&first));
    // The first primary stays at the replica's position, and the second one leaves it behind.
    second.promote();
    second.remove_replicaof();
    outrun_the_log(&second);

    // A copy begins with 256 KiB of snapshot, and the log follows. The keys of `write_kib` and this one have 512 KiB
    // together, so no later snapshot can make the copy shorter than that.
    let filler = vec![b'x'; 256 << 10];
    let reply = second.client().call(&[b"SET", b"filler", &filler]);
    assert_eq!(text(&reply.unwrap()), "OK");
    for kib in [32, 200, 300, 500] {
        for is_ended_by_replica in [true, false] {
            let proxy = stall_a_copy(&replica, &second, kib << 10);
            if !is_ended_by_replica {
                drop(proxy);
                wait_until("the link has failed", || {
                    !replica.info("master_link_error").is_empty()
                });
            }
            replica.follow(first.address);
            replica.catch_up(&first);
            assert_eq!(
                replica.ask("DBSIZE"),
                ":1",
                "the cut after {kib} KiB has missed the copy"
            );
        }
    }

    let follow = |address: SocketAddr| {
        let command = format!("REPLICAOF 127.0.0.1 {}", address.port());
        wait_until("the replica accepts REPLICAOF", || {
            replica
                .try_ask(&command)
                .is_some_and(|reply| reply.starts_with("OK"))
        });
    };
    let ((_reservation, nowhere), mut rng) = (reserve_port(), Rng::new(site.dir.seed()));
    let is_long = idem_testsuite::env::is_long();
    for _ in 0..if is_long { 1000 } else { 8 } {
        follow(second.address);
        std::thread::sleep(Duration::from_millis(rng.below(60)));
        if rng.chance(25) {
            second.kill_and_start();
        }
        follow(nowhere);
        follow(second.address);
        leave_behind(&replica, &second);
    }
    assert_eq!(second.ask("SET last v"), "OK");
    follow(second.address);
    stop_and_compare(&second, &replica);
}
