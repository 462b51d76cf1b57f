//! One status for each problem, with the name of its golden file.

use super::nodes::{AHEAD, CLUSTER, DELETED, DOWN, HIDDEN, PRIMARY, REPLICA, RESTARTED, WITHOUT_C, status};
use crate::health::Status;

pub(super) fn cases() -> Vec<(String, Status)> {
    let on_c = |fields: &str| status(CLUSTER, &[PRIMARY, "", fields]);
    let on_primary = |fields: &str| status(CLUSTER, &[&format!("{PRIMARY} {fields}"), "", ""]);
    let forming = "cluster_state:forming cluster_epoch:0";
    let electing = "cluster_state:electing";
    let empty =
        &format!("{forming} cluster_version:0 master_repl_offset:0 cluster_auto_init:0 cluster_node_id:new");
    let abandoned = |left_ms: u64| {
        on_primary(&format!(
            "idem_abandoned_records:50 idem_abandoned_nearest_deadline_ms:{}",
            1_800_000_000_000 + left_ms
        ))
    };
    let failed_requests = |count: u64, mib: u64| {
        on_primary(&format!(
            "idem_abandoned_records:50 idem_sliding_records:52 idem_abandoned_sliding_records:{count} idem_sliding_bytes:{} \
             idem_sliding_limit_bytes:314572800 idem_sliding_largest_name:shop~POST~/payments idem_sliding_largest_bytes:157286400",
            mib << 20
        ))
    };
    let cases = [
        ("healthy", on_c("")),
        ("witness", status(CLUSTER, &[WITHOUT_C, "", "witness"])),
        ("abandoned", abandoned(86_000_000)),
        ("abandoned-soon", abandoned(125_000)),
        ("failed-requests", failed_requests(50, 199)),
        ("failed-requests-and-abandoned", failed_requests(48, 199)),
        ("failed-requests-near-limit", failed_requests(50, 200)),
        ("failed-requests-at-limit", failed_requests(50, 300)),
        ("abandoned-kept", on_primary("idem_abandoned_records:50")),
        (
            "forgotten",
            on_primary(
                "idem_abandoned_records:50 idem_forgotten_records:12 idem_horizon_ms:1799992500000 idem_horizon_cause:restore idem_horizon_survived_ms:1799990000000",
            ),
        ),
        (
            "horizon",
            on_primary("idem_horizon_ms:1799395200001 idem_horizon_cause:flush"),
        ),
        (
            "deleted",
            on_primary(&format!("{DELETED} wal_deletions_to_undo:first=1,last=2")),
        ),
        (
            "deleted-and-undone",
            on_primary(&format!("{DELETED} idem_last_merge_ms:1799999940000")),
        ),
        (
            "full-members",
            status(
                CLUSTER,
                &[
                    &format!("{PRIMARY} replicas_lack_space:1"),
                    "cluster_health:full disk_available_bytes:0 rdb_last_bgsave_status:err",
                    "cluster_health:unwritable aof_last_write_status:err disk_available_bytes:0 cluster_state:syncing",
                ],
            ),
        ),
        (
            "full-inodes",
            status(
                CLUSTER,
                &[
                    PRIMARY,
                    "",
                    "cluster_health:unwritable aof_last_write_status:err disk_available_inodes:0 disk_total_inodes:65536",
                ],
            ),
        ),
        (
            "full-replica",
            status(
                "",
                &[
                    "role:master sync_replicas:1 sync_replicas_missing:1",
                    &format!(
                        "{REPLICA} aof_last_write_status:err master_link_error:full disk_available_bytes:0"
                    ),
                ],
            ),
        ),
        ("unknown", on_primary("-idem_abandoned_records -used_memory")),
        (
            "unknown-logs",
            status("", &["role:master -wal_promotions", AHEAD]),
        ),
        (
            "promoted",
            on_primary(
                "idem_horizon_ms:1799999700000 idem_horizon_cause:promotion idem_horizon_survived_ms:1799999600000 idem_last_merge_ms:1799999940000",
            ),
        ),
        // A horizon of seven days is no longer shown.
        (
            "healthy",
            on_primary("idem_horizon_ms:1799395200000 idem_horizon_cause:flush"),
        ),
        (
            "notices",
            on_primary(
                "idem_expired_pending_records:3 used_memory:3000000000 disk_available_bytes:9000000000 cluster_ack_delay_ms:450 backup_age_ms:400000 tls_cert_expiry_time:1800090000",
            ),
        ),
        ("out-of-memory", on_primary("used_memory:3221225472")),
        (
            "full-primary",
            on_primary("cluster_health:full result_disk_full:1 rdb_last_bgsave_status:err"),
        ),
        ("down", status(CLUSTER, &[WITHOUT_C, "", DOWN])),
        ("unreachable", on_c(HIDDEN)),
        ("loading", status(CLUSTER, &[WITHOUT_C, "", "loading:1"])),
        (
            "unreadable",
            status(CLUSTER, &[WITHOUT_C, "", "loading:1 cluster_health:unreadable"]),
        ),
        (
            "foreign",
            status(CLUSTER, &[WITHOUT_C, "", "cluster_name:orders"]),
        ),
        ("forming", status(CLUSTER, &[forming, forming])),
        ("forming-without-one", status(CLUSTER, &[DOWN, empty, empty])),
        ("empty-all", status(CLUSTER, &[empty, empty, empty])),
        ("empty-two", status(CLUSTER, &[empty, empty, electing])),
        (
            "empty-beside-witness",
            status(CLUSTER, &[empty, empty, "cluster_state:electing witness"]),
        ),
        ("empty-one", status(CLUSTER, &[DOWN, empty, electing])),
        ("electing", status(CLUSTER, &[DOWN, DOWN, electing])),
        (
            "waits-for-member",
            status(
                CLUSTER,
                &[
                    DOWN,
                    "cluster_state:electing cluster_waits_for_member:1",
                    "cluster_state:electing witness",
                ],
            ),
        ),
        (
            "noreplicas",
            status(CLUSTER, &["role:master cluster_state:noreplicas", DOWN, DOWN]),
        ),
        (
            "wrong-clocks",
            on_primary("cluster_wrong_clocks:a:1=172800000,c:1=-3600000"),
        ),
        ("paused", on_primary("cluster_state:paused")),
        (
            "removed-as-slow",
            status(
                CLUSTER,
                &[
                    &format!("{WITHOUT_C} cluster_former_members:c:1=slow"),
                    "",
                    "cluster_state:syncing",
                ],
            ),
        ),
        (
            "removed-as-late",
            status(
                CLUSTER,
                &[
                    &format!("{WITHOUT_C} cluster_former_members:c:1=late cluster_rejoin_waits:c:1=72000"),
                    "",
                    "cluster_state:syncing",
                ],
            ),
        ),
        (
            "syncing",
            status(CLUSTER, &[WITHOUT_C, "", "cluster_state:syncing"]),
        ),
        (
            "syncing-without-link",
            status(
                CLUSTER,
                &[
                    WITHOUT_C,
                    "",
                    "cluster_state:syncing master_link_error:the~primary~refuses~\x1b[2J",
                ],
            ),
        ),
        (
            "conflict",
            status(
                CLUSTER,
                &[WITHOUT_C, "", "cluster_state:conflict cluster_health:conflict"],
            ),
        ),
        (
            "removed",
            status(CLUSTER, &[WITHOUT_C, "", "cluster_state:removed"]),
        ),
        (
            "replica-silent",
            status("", &[&WITHOUT_C.replace("lag=0", "lag=7")]),
        ),
        ("single", status("", &[WITHOUT_C])),
        (
            "single-new",
            status(
                "",
                &["role:master idem_horizon_ms:1799999996000 idem_horizon_cause:new_deployment"],
            ),
        ),
        (
            "single-stalled",
            status("", &["role:master wal_write_wait_ms:7000 damaged_files:1"]),
        ),
        (
            "replica-lagging",
            status("", &[WITHOUT_C, &format!("{REPLICA} replica_lag_ms:9000")]),
        ),
        (
            "replica-counted-alone",
            status(
                "",
                &[
                    DOWN,
                    &format!("{REPLICA} master_link_error:refused replica_is_counted:1"),
                ],
            ),
        ),
        (
            "pair-serving-alone",
            status(
                "",
                &["role:master sync_replicas_stored:1 replicas_caught_up:0", DOWN],
            ),
        ),
        (
            "pair-without-replica",
            status(
                "",
                &["role:master sync_replicas:1 sync_replicas_missing:1 sync_replicas_stored:1"],
            ),
        ),
        (
            "pair-with-uncounted-replica",
            status(
                "",
                &[
                    &format!("{WITHOUT_C} sync_replicas_stored:1 replicas_caught_up:1"),
                    &format!("{REPLICA} promotion_needs_force:1"),
                ],
            ),
        ),
        (
            "replica-alone",
            status(
                "",
                &[
                    DOWN,
                    &format!("{REPLICA} master_link_error:connection~refused promotion_needs_force:1"),
                ],
            ),
        ),
        (
            "primary-unreachable",
            status(
                CLUSTER,
                &[HIDDEN, &format!("{REPLICA} master_link_status:up"), HIDDEN],
            ),
        ),
        (
            "replica-loading",
            status("", &[DOWN, &format!("{REPLICA} loading:1")]),
        ),
        (
            "replica-without-copy",
            status(
                "",
                &[DOWN, &format!("{REPLICA} loading:1 master_sync_in_progress:1")],
            ),
        ),
        (
            "replica-ahead",
            status("", &[&format!("role:master {RESTARTED}"), AHEAD]),
        ),
        (
            "replica-ahead-of-a-refusing-primary",
            status(
                "",
                &[
                    &format!("role:master {RESTARTED} sync_replicas:1 sync_replicas_missing:1"),
                    AHEAD,
                ],
            ),
        ),
        (
            "replica-ahead-of-a-promoted-primary",
            status(
                "",
                &[&format!("role:master {RESTARTED} wal_promotions:2/b"), AHEAD],
            ),
        ),
        (
            "replicas-ahead",
            status(
                "",
                &[
                    &format!("role:master {RESTARTED}"),
                    &format!("{AHEAD} wal_epoch_ends:1/a=990"),
                    AHEAD,
                ],
            ),
        ),
        (
            "replica-ahead-and-locked-out",
            status(
                "",
                &[
                    &format!("role:master {RESTARTED}"),
                    &format!("{AHEAD} master_link_error:NOAUTH master_link_refusal:none"),
                ],
            ),
        ),
        (
            "replica-too-old",
            status(
                "",
                &[
                    "role:master",
                    &format!("{REPLICA} master_link_error:too~old master_link_refusal:old_epoch"),
                ],
            ),
        ),
        (
            "replica-demoted-alone",
            status(
                "",
                &[
                    DOWN,
                    &format!("{REPLICA} master_link_error:refused wal_epoch_is_own:1"),
                ],
            ),
        ),
        (
            "replica-of-an-old-address",
            status(
                "",
                &[
                    DOWN,
                    &format!("{REPLICA} master_link_error:refused"),
                    "role:master sync_replicas:1 sync_replicas_missing:1",
                ],
            ),
        ),
        (
            "replica-prepared-for-a-wrong-address",
            status(
                "",
                &[
                    DOWN,
                    &format!("{REPLICA} loading:1 master_sync_in_progress:1 master_link_error:loading"),
                    "role:master",
                ],
            ),
        ),
        (
            "replica-of-a-lost-cluster",
            status(
                "",
                &[
                    DOWN,
                    &format!(
                        "{REPLICA} master_link_error:refused master_is_cluster:1 data_option_sync-replicas:1"
                    ),
                ],
            ),
        ),
        (
            "replica-alone-after-a-copy-has-followed",
            status(
                "",
                &[
                    DOWN,
                    &format!(
                        "{REPLICA} master_link_error:refused master_link_refusal:same_id data_option_sync-replicas:1"
                    ),
                ],
            ),
        ),
        (
            "replica-ahead-of-a-reverted-primary",
            status(
                "",
                &[
                    "role:master wal_epoch_ends:1/a=700 sync_replicas:1 sync_replicas_missing:1",
                    AHEAD,
                ],
            ),
        ),
        ("replica-ahead-alone", status("", &[DOWN, AHEAD])),
        (
            "replicas-diverged",
            status("", &[&format!("master_host:b master_port:1 {RESTARTED}"), AHEAD]),
        ),
        ("two-primaries", status("", &["role:master", "role:master"])),
        (
            "two-primaries-both-promoted",
            status(
                "",
                &[
                    "role:master wal_promotions:9/a1 idem_horizon_ms:1799000000000 idem_horizon_cause:promotion",
                    "role:master wal_promotions:10/b2 idem_horizon_ms:1799999000000 idem_horizon_cause:merge",
                ],
            ),
        ),
    ];
    let healths = [
        "recovering",
        "damaged",
        "full",
        "stopping",
        "unwritable",
        "stalled",
        "slow",
    ];
    let healths = healths.map(|health| (health, on_c(&format!("cluster_health:{health}"))));
    cases
        .into_iter()
        .chain(healths)
        .map(|(name, status)| (name.to_owned(), status))
        .collect()
}
