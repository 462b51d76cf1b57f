//! Golden files pin the output of `idemctl status` for every problem. `IDEM_BLESS=1` rewrites them.

use std::path::Path;

use idem_cluster::role::ClusterState;
use idem_harness::docs::check_table;
use idem_protocol::horizon::HorizonCause;

use super::Status;
use crate::survey::{Answer, Failure, FailureKind, Info, Survey, Voter};

const SERVER: &str = "server_name:idemd idemd_version:0.4.0 server_time_usec:1800000000000000 loading:0 used_memory:734003200 \
                      maxmemory:3221225472 disk_available_bytes:64424509440 disk_size_bytes:107374182400 idem_records:1200 \
                      idem_pending_records:52 master_repl_offset:9000 role:slave";
const CLUSTER: &str =
    "cluster_name:payments cluster_state:ok cluster_health:ok cluster_epoch:3 cluster_version:7";
const PRIMARY: &str =
    "role:master slave0:ip=b,port=1,state=online,offset=9000 slave1:ip=c,port=1,state=online,offset=6952";
const WITHOUT_C: &str = "role:master slave0:ip=b,port=1,state=online,offset=9000";
const REPLICA: &str = "master_host:a master_port:1";
/// A log that has left epoch 1 at lsn 500, and has only the record of a start since.
const RESTARTED: &str = "wal_epoch_ends:1/a=500,2/b=565";
const AHEAD: &str = "master_host:a master_port:1 master_link_error:ahead master_link_refusal:ahead replica_is_ahead:1 wal_epoch_ends:1/a=900";
/// Neither the cluster nor idemctl hears the node.
const DOWN: &str = "down";
/// Only idemctl does not hear it.
const HIDDEN: &str = "hidden";

/// The nodes a, b and c. Each has INFO fields, separated by spaces. `~` in a value is a space.
fn status(base: &str, nodes: &[&str]) -> Status {
    let names = ["a", "b", "c"].into_iter().zip(nodes);
    let info = |name, fields| {
        let text = format!("{SERVER} {base} run_id:{name} cluster_node_id:{name} {fields}");
        Info::parse(&text.replace(' ', "\n").replace('~', " "))
    };
    let voters = names
        .clone()
        .filter(|(_, fields)| !base.is_empty() && !fields.contains("state:removed"))
        .map(|(name, fields)| Voter {
            id: name.to_owned(),
            address: format!("{name}:1"),
            is_witness: fields.contains("witness"),
            is_down: *fields == DOWN,
            health: info(name, fields)
                .get("cluster_health")
                .unwrap_or_default()
                .to_owned(),
        });
    let voters: Vec<Voter> = voters.collect();
    let failure = |kind, text: &str| {
        Err(Failure {
            kind,
            text: text.to_owned(),
        })
    };
    let answers = names.map(|(name, fields)| Answer {
        address: format!("{name}:1"),
        info: match *fields {
            DOWN => failure(FailureKind::Down, "Connection refused (os error 111)"),
            HIDDEN => failure(FailureKind::TimedOut, "no reply in time"),
            _ => Ok(info(name, fields)),
        },
        voters: voters.clone(),
    });
    Status::of(&Survey::new(answers.collect()), "a:1 --user operator")
}

fn cases() -> Vec<(String, Status)> {
    let on_c = |fields: &str| status(CLUSTER, &[PRIMARY, "", fields]);
    let on_primary = |fields: &str| status(CLUSTER, &[&format!("{PRIMARY} {fields}"), "", ""]);
    let forming = "cluster_state:forming cluster_epoch:0";
    let electing = "cluster_state:electing";
    let empty = &format!("{forming} cluster_version:0 master_repl_offset:0 cluster_auto_init:0");
    let abandoned = |left_ms: u64| {
        on_primary(&format!(
            "idem_abandoned_records:50 idem_abandoned_nearest_deadline_ms:{}",
            1_800_000_000_000 + left_ms
        ))
    };
    let cases = [
        ("healthy", on_c("")),
        ("witness", status(CLUSTER, &[WITHOUT_C, "", "witness"])),
        ("abandoned", abandoned(86_000_000)),
        ("abandoned-soon", abandoned(125_000)),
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
            on_primary("idem_destroyed_records:20 idem_last_destruction_ms:1799999700000"),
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
        ("replica-silent", status("", &[&format!("{WITHOUT_C},lag=7")])),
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
            "replica-alone",
            status(
                "",
                &[DOWN, &format!("{REPLICA} master_link_error:connection~refused")],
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

fn check_golden(name: &str, actual: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    if std::env::var_os("IDEM_BLESS").is_some() {
        std::fs::write(&path, actual).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), actual, "{name}");
}

#[test]
fn the_output_matches_the_golden_files() {
    for (name, status) in cases() {
        check_golden(&format!("status-{name}.txt"), &format!("{status}\n"));
        if name == "abandoned" {
            check_golden(
                "status-abandoned.json",
                &(serde_json::to_string_pretty(&status).unwrap() + "\n"),
            );
        }
    }
}

#[test]
fn a_primary_without_its_replica_is_healthy_but_says_what_was_not_checked() {
    let alone = status("", &["role:master"]);
    let text = alone.to_string();
    assert!(alone.is_healthy() && text.contains("No replica is connected to this primary"));
    assert!(text.ends_with("$ idemctl status a:1,REPLICA --user operator"));
    // The replica is connected, or a problem names it.
    for nodes in [&[WITHOUT_C][..], &["role:master", DOWN]] {
        assert!(status("", nodes).remarks().is_empty(), "{nodes:?}");
    }
    assert!(!status("", &["role:master", DOWN]).is_healthy());
}

#[test]
fn each_operation_is_counted_once() {
    // The second count of abandoned operations is out of date.
    for (abandoned, shown) in [(50, [2, 50]), (60, [0, 52])] {
        let fields = format!(
            "role:master idem_abandoned_records:{abandoned} idem_forgotten_records:4 idem_released_records:8 \
             idem_prefix0:name=mail:,pending_records=52,abandoned_records={abandoned}"
        );
        let text = status("", &[&fields]).to_string();
        let [running, abandoned] = shown.map(|count| count.to_string());
        let totals =
            format!("1200 records: 1140 completed, {running} running, {abandoned} abandoned, 8 aborted\n");
        assert!(text.contains(&totals), "{text}");
        let row = text.lines().find(|line| line.starts_with("mail:")).unwrap();
        assert_eq!(Vec::from_iter(row.split_whitespace())[1..3], [running, abandoned]);
    }
}

#[test]
fn only_the_horizon_of_a_new_deployment_gets_the_advice_to_clear_it() {
    for cause in HorizonCause::ALL {
        let fields = format!(
            "role:master idem_horizon_ms:1799999996000 idem_horizon_survived_ms:0 idem_horizon_cause:{}",
            cause.word()
        );
        let text = status("", &[&fields]).to_string();
        assert_eq!(text.contains("--clear"), cause == HorizonCause::NewDeployment);
    }
}

#[test]
fn a_primary_that_looks_new_gets_no_advice_to_clear_the_horizon_while_another_node_may_have_records() {
    let new = "role:master idem_horizon_ms:1799999996000 idem_horizon_cause:new_deployment";
    assert!(status("", &[new]).to_string().contains("--clear"));
    assert!(!status("", &[new, DOWN]).to_string().contains("--clear"));
}

#[test]
fn a_new_shard_beside_a_restored_one_gets_no_advice_to_clear_the_horizon() {
    let shard = |horizon_ms: u64, cause: &str| {
        status(
            "",
            &[&format!(
                "role:master idem_horizon_ms:{horizon_ms} idem_horizon_cause:{cause}"
            )],
        )
    };
    // The second restore is too old to be mentioned.
    for restored_ms in [1_799_990_000_000, 1_700_000_000_000] {
        let mut all = shard(1_799_999_996_000, "new_deployment");
        assert!(all.to_string().contains("--clear"));
        all.absorb(shard(restored_ms, "restore"));
        assert!(!all.to_string().contains("--clear"));
    }
}

/// Each state and health of a cluster node is a problem, and the manual has its cause and next step.
#[test]
fn the_manual_lists_every_unhealthy_state() {
    let table = include_str!("../../../docs/internals/failover.md")
        .lines()
        .skip_while(|line| !line.starts_with("| health |"));
    let healths: Vec<&str> = table
        .skip(2)
        .map_while(|row| row.strip_prefix("| `")?.split('`').next())
        .collect();
    assert!(healths.len() >= 9, "{healths:?}");
    let states = ClusterState::ALL.map(ClusterState::name);
    let cases = cases();
    let row = |word: &str| {
        let (_, status) = cases.iter().find(|(name, _)| *name == word).expect(word);
        let kind = word.replace("waits-for-member", "electing");
        let problem = status
            .problems
            .iter()
            .find(|problem| crate::output::word(problem.kind) == kind)
            .expect(word);
        assert!(
            !status.is_healthy() && status.nodes.iter().any(|node| node.state == kind),
            "{word}"
        );
        [format!("`{kind}`"), problem.cause.clone(), problem.next.clone()]
    };
    // The manual leaves the next step of these to `status`.
    for health in healths.into_iter().filter(|word| *word != "ok") {
        row(health);
    }
    let words = states.into_iter().chain(["waits-for-member"]);
    let rows = words.filter(|word| *word != "ok").map(row);
    check_table(
        "guides/cluster.md",
        "problems",
        ["state", "cause", "next step"],
        rows,
    );
}
