//! Metrics and readiness follow real events.

use idem_testsuite::cluster::{Cluster, WITNESS};
use idem_testsuite::nodes::{Node, write_kib};
use idem_testsuite::process::Timeouts;

use super::probe::{Probe, options, parse};

#[test]
fn each_outcome_has_its_own_count_and_no_key_appears() {
    let node = Node::primary(options());
    let probe = Probe::of(&node);
    node.ask("IDEM secret-held BEGIN f o 600000 HOLD 1; SET secret-timer v PX 2");
    probe.wait_for_value("idem_expired_keys_total", |count| count == 1.0);
    for (times, command) in [
        (
            1,
            "IDEM secret-aborted BEGIN f o 600000; IDEM secret-aborted ABORT f o",
        ),
        (
            1,
            "IDEM secret-other BEGIN f o 600000; IDEM secret-other COMPLETE f o r",
        ),
        (1, "IDEM secret BEGIN f o 600000; SET secret-plain v"),
        (3, "IDEM secret BEGIN f other 600000"),
        (5, "IDEM secret BEGIN g other 600000"),
        (6, "IDEM secret COMPLETE f other r"),
        (1, "IDEM secret COMPLETE f o r"),
        (7, "IDEM secret BEGIN f other 600000"),
        (8, "IDEM secret-held BEGIN f other 600000 HOLD 1"),
        (2, "AUTH secret-user secret-password"),
        (1, "HGET secret-plain field; SAVE"),
    ] {
        node.ask(&vec![command; times].join("; "));
    }
    let text = probe.text();
    assert!(!text.contains("secret"), "{text}");
    let values = parse(&text);
    for (series, expected) in [
        (r#"idem_begins_total{outcome="acquired"}"#, 4),
        (r#"idem_begins_total{outcome="pending"}"#, 3),
        (r#"idem_begins_total{outcome="conflict"}"#, 5),
        (r#"idem_begins_total{outcome="replayed"}"#, 7),
        (r#"idem_begins_total{outcome="abandoned"}"#, 8),
        (r#"idem_completes_total{outcome="stored"}"#, 2),
        (r#"idem_completes_total{outcome="refused"}"#, 6),
        (r#"idem_error_replies_total{code="WRONGTYPE"}"#, 1),
        (r#"idem_error_replies_total{code="OOM"}"#, 0),
        (r#"idem_acl_denials_total{reason="auth"}"#, 2),
        ("idem_aborts_total", 1),
        ("idem_keys", 4),
        ("idem_records", 3),
        ("idem_pending_records", 1),
        ("idem_snapshots_total", 1),
        ("idem_ready", 1),
    ] {
        assert_eq!(values[series], f64::from(expected), "{series}");
    }
    assert!(values["idem_wal_sync_duration_seconds_count"] >= 5.0);
    assert!(values["idem_wal_commit_group_records_sum"] >= 9.0);
    let _clients = [node.client(), node.client()];
    probe.wait_for_value("idem_clients", |count| count == 2.0);
}

#[test]
fn lag_shows_a_stopped_replica_and_a_silent_primary() {
    let primary = Node::primary(options().option("sync-replicas", "0"));
    let replica = Node::replica(
        primary.address,
        options()
            .option("sync-replicas", "0")
            .option("ready-max-lag-ms", "500"),
    );
    let (on_primary, on_replica) = (Probe::of(&primary), Probe::of(&replica));
    let lag = format!("idem_replica_lag_bytes{{address=\"{}\"}}", replica.address);
    replica.catch_up(&primary);
    replica.pause();
    write_kib(&primary, 64);
    assert!(on_primary.value(&lag) >= 60_000.0);
    replica.resume();
    on_primary.wait_for_value(&lag, |bytes| bytes == 0.0);
    on_replica.wait_for("/readyz?role=replica", "200 ok: replica");
    on_replica.wait_for("/readyz?role=primary", "503 role:");

    primary.pause();
    on_replica.wait_for("/readyz", "503 lagging:");
    on_replica.wait_for_value("idem_replica_lag_seconds", |seconds| seconds > 0.5);
    primary.resume();
    // The last record is now older than the limit, but an idle replica is current.
    on_replica.wait_for("/readyz", "200");

    primary.kill();
    on_replica.wait_for("/readyz", "503 disconnected:");
    assert_eq!(on_replica.value("idem_replica_link_up"), 0.0);
    replica.promote();
    on_replica.wait_for("/readyz?role=primary", "200 ok: primary");
}

#[test]
fn a_cluster_forms_elects_and_loses_its_majority() {
    let mut cluster = Cluster::of(Cluster::nodes(&options())).witness();
    cluster[WITNESS].start();
    let witness = Probe::of(&cluster[WITNESS]);
    witness.wait_for("/readyz", "503 forming:");
    cluster.nodes[..WITNESS].iter_mut().for_each(Node::start);
    let old = cluster.wait_until_whole();
    let successor = Probe::of(&cluster[1 - old]);
    witness.wait_for("/readyz", "200 ok: witness");
    successor.wait_for("/readyz", "200 ok: replica");
    let (epoch, won) = (
        witness.value("idem_cluster_epoch"),
        successor.value("idem_cluster_elections_won_total"),
    );

    cluster[old].kill();
    cluster.set_timeouts(Timeouts::REAL);
    successor.wait_for("/readyz", "200 ok: primary");
    assert!(successor.value("idem_cluster_elections_won_total") > won);
    witness.wait_for_value("idem_cluster_epoch", |new| new > epoch);
    witness.wait_for_value("idem_cluster_voters_down", |count| count == 1.0);

    cluster[1 - old].kill();
    witness.wait_for("/readyz", "503 electing:");
    witness.wait_for_value(r#"idem_cluster_state{state="electing"}"#, |value| value == 1.0);
    assert_eq!(witness.get("/healthz"), "200 ok\n");
}

#[test]
fn a_primary_without_members_is_not_ready() {
    let cluster = Cluster::three(&options());
    let primary = cluster.primary();
    for other in cluster.others(primary) {
        cluster[other].kill();
    }
    cluster.set_timeouts(Timeouts::REAL);
    Probe::of(&cluster[primary]).wait_for("/readyz", "503 noreplicas:");
}
