//! A pair whose role is only in its directories, and whose clients have both addresses.

use std::process::Command;

use idem_testsuite::pair::Pair;
use idem_testsuite::process::{ClientError, Timeouts, binaries};
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use crate::replication::fixture::{
    Node, Proxy, Report, asynchronous, options, receive, stop_and_compare, text,
};
use crate::replication::sync_replicas::synchronous;
use crate::results::support::shrink_disk;

const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME idem";

fn named(node: &Node) -> String {
    format!("[127.0.0.1 {}]", node.address.port())
}

#[track_caller]
fn wait_for_answer(node: &Node, answer: &str) {
    wait_until(&format!("the server answers {answer}"), || {
        node.try_ask(ASK).as_deref() == Some(answer)
    });
}

#[test]
fn a_prepared_directory_only_copies_its_primary_and_its_address_can_be_corrected() {
    for auto_init in ["no", "yes"] {
        let primary = Node::primary(options());
        assert_eq!(primary.ask("SET k v"), "OK");
        let mut replica = Node::new("replica", options().option("auto-init", auto_init));
        let data = replica.data.clone();
        let prepare =
            |primary: &Node| walctl::run("init", &data, &["--replicaof", &primary.address.to_string()]);
        let wrong = Node::new("wrong", options());
        assert_eq!(prepare(&wrong).code, 0);
        assert_eq!(walctl::verify(&data).verdict(), "NEW");
        let as_primary = walctl::run("init", &data, &[]);
        assert!(as_primary.code != 0 && as_primary.stderr.contains("prepared as a replica"));

        let process = replica.start_without_waiting();
        process.logged("cannot copy the primary");
        let mut client = replica.client();
        for command in ["GET k", "REPLICAOF NO ONE"] {
            assert!(text(&client.ask(command)).starts_with("-LOADING"), "{command}");
        }
        assert!(text(&client.ask("INFO replication")).contains("role:slave"));
        drop(process);

        assert_eq!(prepare(&primary).code, 0);
        replica.start();
        assert_eq!(replica.ask("GET k"), "v");
        assert!(replica.diverged().is_empty());
        stop_and_compare(&primary, &replica);
        let before = files::tree(&data);
        assert_ne!(prepare(&wrong).code, 0);
        assert!(files::tree(&data) == before);
    }
}

#[test]
fn a_server_without_its_volume_starts_nothing_and_status_says_how_it_returns() {
    let mut pair = Pair::start(options());
    pair.switch();
    pair.replica.kill();
    pair.replica.wipe();
    let refusal = pair.replica.refused_start().stderr;
    let position = |words| refusal.find(words).unwrap_or_else(|| panic!("{refusal}"));
    assert!(position("idemctl status") < position("walctl restore"));
    pair.primary.wait_for("sync_replicas_missing", "1");
    let init = format!("walctl init DIR --replicaof {}", pair.primary.address);
    // The primary could be an outdated one, and the lost disk may have had more.
    let steps = [
        "mounted",
        "served clients without",
        "If it has,",
        "empty",
        "If it has not",
        "no better source",
        &init,
    ];
    Report::of([&pair.replica, &pair.primary]).assert_steps("down", &steps);
    let alone = Report::of([&pair.primary]);
    alone.assert_steps("noreplicas", &["addresses of all servers"]);
    assert!(!alone.text().contains("walctl init"));
}

#[test]
fn a_primary_names_itself_only_while_it_can_serve_and_a_replica_only_the_primary_that_it_follows() {
    let mut pair = Pair::start(options());
    let first = named(&pair.primary);
    for node in [&pair.primary, &pair.replica] {
        wait_for_answer(node, &first);
        assert_eq!(node.ask("SENTINEL GET-MASTER-ADDR-BY-NAME other"), "nil");
        assert!(node.ask("SENTINEL MASTER idem").contains("num-other-sentinels 1"));
    }
    pair.promote();
    for node in [&pair.primary, &pair.replica] {
        wait_for_answer(node, "nil");
    }
    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 0"), "OK");
    assert_eq!(pair.primary.ask(ASK), named(&pair.primary));
    assert_eq!(pair.replica.ask(ASK), "nil");
    pair.start_replica_empty();
    wait_for_answer(&pair.replica, &named(&pair.primary));
    pair.primary.kill();
    wait_for_answer(&pair.replica, "nil");
}

#[test]
fn a_server_answers_discovery_only_with_an_address_and_a_name_and_not_if_it_is_asynchronous() {
    let everywhere = || {
        synchronous()
            .option("bind", "0.0.0.0")
            .option("protected-mode", "no")
    };
    let elsewhere = || everywhere().option("announce", "a.example:7379");
    for (options, missing) in [
        (asynchronous(), "with sync-replicas 0"),
        (everywhere().option("cluster-name", "idem"), "announce"),
        (
            everywhere()
                .option("announce", "0.0.0.0:7379")
                .option("cluster-name", "idem"),
            "announce",
        ),
        (elsewhere(), "cluster-name"),
    ] {
        let node = Node::primary(options);
        for count in [1, 0] {
            assert_eq!(node.ask(&format!("CONFIG SET sync-replicas {count}")), "OK");
            let reply = node.ask(ASK);
            assert!(reply.starts_with("-ERR") && reply.contains(missing), "{reply}");
        }
    }
    // The replica passes on the primary's own name, and not the address of its link.
    let primary = Node::primary(elsewhere().option("cluster-name", "idem"));
    let replica = Node::replica(primary.address, synchronous());
    for node in [&primary, &replica] {
        wait_for_answer(node, "[a.example 7379]");
    }
}

#[test]
fn subscribers_learn_of_a_switch_and_the_clients_of_a_replaced_primary_lose_their_connections() {
    let mut pair = Pair::start(options());
    let subscribers = [&pair.primary, &pair.replica].map(|node| {
        wait_for_answer(node, &named(&pair.primary));
        let mut client = node.client();
        client.ask("SUBSCRIBE +switch-master");
        client
    });
    let [old, new] = pair.addresses().map(|address| address.port());
    pair.switch();
    for mut subscriber in subscribers {
        let event = format!("[message +switch-master idem 127.0.0.1 {old} 127.0.0.1 {new}]");
        assert_eq!(receive(&mut subscriber, 1), event);
    }

    let mut stranded = pair.primary.client();
    assert_eq!(text(&stranded.ask("SET k v")), "OK");
    pair.promote();
    pair.replica.set_timeouts(Timeouts::REAL);
    assert!(matches!(stranded.receive(), Err(ClientError::Closed)));
}

#[test]
fn status_warns_while_more_replicas_follow_than_the_option_counts() {
    let pair = Pair::start(synchronous());
    assert_eq!(Report::of([&pair.primary, &pair.replica]).code, 0);
    let extra = Node::replica(pair.primary.address, synchronous());
    extra.catch_up(&pair.primary);
    let status = Report::of([&pair.primary, &pair.replica]);
    status.assert_steps("extra-replica", &["sync-replicas to 2"]);
    assert_eq!(status.code, 2);
    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 2"), "OK");
    pair.wait_until_whole();
    assert_eq!(Report::of([&pair.primary, &pair.replica]).code, 0);
}

#[test]
fn a_copy_of_the_replica_is_refused_until_the_replica_stops_acknowledging() {
    let mut pair = Pair::start(options());
    let mut copy = Node::new("copy", options());
    pair.replica.stop();
    files::copy(&pair.replica.data, &copy.data);
    pair.replica.start();
    pair.wait_until_whole();
    copy.start();
    copy.wait_for_link_error("one directory is a copy of the other");
    assert_eq!(pair.primary.ask("SET k v"), "OK");
    assert_eq!([&pair.replica, &copy].map(|node| node.ask("GET k")), ["v", "nil"]);
    wait_until("status names both", || {
        let status = Report::of([&pair.primary, &pair.replica]);
        status.health() == "critical" && status.text().contains("same-id")
    });

    // The link of a frozen replica stays open, like that of a machine that has lost its power.
    pair.replica.pause();
    pair.primary.set_timeouts(Timeouts::REAL);
    copy.catch_up(&pair.primary);
    pair.replica.kill();
    pair.primary.set_timeouts(Timeouts::PATIENT);
    wait_until("status is healthy", || {
        Report::of([&pair.primary, &copy]).code == 0
    });
}

#[test]
fn a_replica_replaces_its_own_half_open_link() {
    let primary = Node::primary(synchronous());
    let proxy = Proxy::to(primary.address);
    let replica = Node::replica(proxy.address, synchronous());
    replica.catch_up(&primary);
    proxy.silence();
    // The primary has then read the last ack of the old link.
    wait_until("the old link is silent", || {
        !primary.info("slave0").ends_with("lag=0")
    });
    replica.follow(primary.address);
    replica.wait_for_link_error("another replica has the node id");
    assert!(!Report::of([&primary, &replica]).text().contains("same-id"));
    primary.set_timeouts(Timeouts::REAL);
    wait_until("the primary serves", || {
        primary.try_ask("SET k v").as_deref() == Some("OK")
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_replica_stops_new_grants_before_its_disk_is_full_so_that_running_operations_complete() {
    let primary = Node::primary(synchronous());
    let mut replica = Node::new(
        "replica",
        synchronous().option("replicaof", primary.address.to_string()),
    );
    let disk = shrink_disk(&mut replica, 48);
    replica.start();
    primary.wait_for("sync_replicas_missing", "0");
    let mut client = primary.client();
    for running in 0..20 {
        assert_eq!(
            text(&client.ask(&format!("IDEM running:{running} BEGIN f o 600000"))),
            "[acquired]"
        );
    }

    let filler = disk.host_path().join("filler");
    std::fs::write(&filler, vec![0; 48 << 20]).unwrap_err();
    let result = "r".repeat(2000);
    let refusal = (0..).find_map(|order| {
        let reply = text(&client.ask(&format!("IDEM order:{order} BEGIN f o 600000")));
        if reply != "[acquired]" {
            return Some(reply);
        }
        assert_eq!(
            text(&client.ask(&format!("IDEM order:{order} COMPLETE f o {result}"))),
            ":1"
        );
        None
    });
    assert!(refusal.as_ref().unwrap().starts_with("-MISCONF"), "{refusal:?}");
    for running in 0..20 {
        assert_eq!(
            text(&client.ask(&format!("IDEM running:{running} COMPLETE f o {result}"))),
            ":1"
        );
    }
    Report::of([&primary, &replica]).assert_only_full(&[&replica]);

    // The limit ends with the need for that replica, and with its lack of space.
    primary.with_config("sync-replicas 0", || assert_eq!(primary.ask("SET alone v"), "OK"));
    std::fs::remove_file(filler).unwrap();
    wait_until("the primary grants again", || {
        primary.ask("IDEM new BEGIN f o 600000") == "[acquired]"
    });
}

#[test]
fn status_warns_and_a_switch_is_refused_if_clients_would_not_find_the_other_server() {
    let primary = Node::primary(synchronous());
    for (options, reason) in [
        (asynchronous(), "does not name"),
        (synchronous().option("cluster-name", "other"), "cluster-name"),
        (
            synchronous().option("announce", primary.address.to_string()),
            "announce",
        ),
    ] {
        // A server refuses to copy the address that it announces.
        let alias = format!("localhost:{}", primary.address.port());
        let mut replica = Node::new("replica", options.option("replicaof", alias));
        replica.start();
        assert_eq!(replica.ask("CONFIG SET sync-replicas 1"), "OK");
        replica.wait_for("master_link_status", "up");
        let status = Report::of([&primary, &replica]);
        assert!(
            status.code == 2 && status.text().contains(reason),
            "{}",
            status.text()
        );
        assert_switch_is_refused(&primary, &replica, reason);
    }
}

#[test]
fn a_switch_is_refused_if_the_old_primary_could_not_log_in_to_the_new_one() {
    let primary = Node::primary(synchronous());
    assert_eq!(primary.ask("ACL SETUSER link on >secret +idemrepl"), "OK");
    let login = synchronous()
        .option("primaryuser", "link")
        .option("primaryauth", "secret");
    let replica = Node::replica(primary.address, login);
    replica.catch_up(&primary);
    assert_switch_is_refused(&primary, &replica, "primaryauth");
}

#[track_caller]
fn assert_switch_is_refused(primary: &Node, replica: &Node, reason: &str) {
    let [old, new] = [primary, replica].map(|node| node.address.to_string());
    let output = walctl::output(Command::new(binaries::idemctl()).args(["failover", &old, "--to", &new]));
    assert!(output.code == 2 && output.stderr.contains(reason), "{output:?}");
    assert_eq!(primary.info("role"), "master");
}
