//! Golden files pin the output of `idemctl status` for every problem. `IDEM_BLESS=1` rewrites them.

mod cases;
mod nodes;

use std::path::Path;
use std::time::{Duration, Instant};

use idem_cluster::role::ClusterState;
use idem_harness::docs::check_table;
use idem_protocol::horizon::HorizonCause;

use self::cases::cases;
use self::nodes::{CLUSTER, DELETED, DOWN, PRIMARY, REPLICA, SERVER, WITHOUT_C, status};
use super::{Kind, Problem, Severity};
use crate::cmd::status_progress::Progress;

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

/// `walctl init` is the only command that connects to no server.
#[test]
fn each_suggested_command_has_the_login() {
    for (name, status) in cases() {
        let text = status.to_string();
        for command in text.lines().filter_map(|line| line.trim().strip_prefix("$ ")) {
            let has_login = command.contains(" --user operator");
            assert_eq!(
                has_login,
                !command.starts_with("walctl init"),
                "{name}: {command}"
            );
        }
    }
}

#[test]
fn an_asynchronous_primary_without_its_replica_is_healthy_but_says_what_was_not_checked() {
    assert!(status("", &["role:master"]).remarks().is_empty());
    let alone = status("", &["role:master data_option_sync-replicas:0"]);
    let text = alone.to_string();
    assert!(alone.is_healthy() && text.contains("No replica is connected to this primary"));
    assert!(text.ends_with("$ idemctl status a:1,REPLICA --user operator"));
    // The replica is connected, or a problem names it.
    let with_replica = format!("{WITHOUT_C} data_option_sync-replicas:0");
    for nodes in [
        &[&*with_replica][..],
        &["role:master data_option_sync-replicas:0", DOWN],
    ] {
        assert!(status("", nodes).remarks().is_empty(), "{nodes:?}");
    }
    assert!(!status("", &["role:master", DOWN]).is_healthy());
}

#[test]
fn a_node_without_any_one_field_is_not_healthy_and_the_field_is_named() {
    let replica = format!("{REPLICA} master_link_status:up");
    let name = |field: &'static str| field.split_once(':').unwrap().0;
    // Only a forming node has the last two, and a server without a name has none.
    let optional = ["cluster_name", "cluster_listed_nodes", "cluster_auto_init"];
    for (base, fields) in [("", SERVER), (CLUSTER, CLUSTER)] {
        assert!(status(base, &[PRIMARY, &replica, &replica]).is_healthy());
        for name in fields
            .split(' ')
            .map(name)
            .filter(|name| !optional.contains(name))
        {
            let [primary, replica] = [PRIMARY, &replica].map(|fields| format!("{fields} -{name}"));
            let status = status(base, &[&primary, &replica, &replica]);
            let is_named = |problem: &Problem| problem.kind == Kind::Unknown && problem.cause.contains(name);
            assert!(
                !status.is_healthy() && status.problems.iter().any(is_named),
                "{name}: {status}"
            );
        }
    }
}

/// The alert looks at every node, for ten minutes.
#[test]
fn a_deletion_is_critical_for_as_long_as_its_alert_fires() {
    let alerts = include_str!("../../../../packaging/monitoring/alerts.yml");
    assert!(alerts.contains("increase(idem_destroyed_records_total[10m]) > 0"));
    for (age_ms, lsns, expected) in [
        (599_999, "first=1,last=2", Some(Severity::Critical)),
        (599_999, "none", Some(Severity::Critical)),
        (600_000, "first=1,last=2", Some(Severity::Notice)),
        (600_000, "none", None),
    ] {
        let time_ms = 1_800_000_000_000u64 - age_ms;
        let deleted = format!(
            "{DELETED} idem_last_destruction_ms:{time_ms} idem_logged_deletion_ms:{time_ms} wal_deletions_to_undo:{lsns}"
        );
        for nodes in [[&format!("{PRIMARY} {deleted}"), "", ""], [PRIMARY, "", &deleted]] {
            let severity = status(CLUSTER, &nodes)
                .problems
                .first()
                .map(|problem| problem.severity);
            assert_eq!(severity, expected, "{nodes:?}");
        }
    }
}

#[test]
fn a_backup_is_a_warning_ten_minutes_after_its_last_confirmation_to_any_node() {
    for (of_primary, of_former_primary, expected) in [
        (-1, -1, None),
        (299_999, -1, None),
        (599_999, -1, Some(Severity::Notice)),
        (600_000, -1, Some(Severity::Warning)),
        (-1, 600_000, Some(Severity::Warning)),
        (1000, 600_000, None),
        (600_000, 1000, None),
    ] {
        let primary = format!("{PRIMARY} backup_age_ms:{of_primary}");
        let status = status(
            CLUSTER,
            &[&primary, &format!("backup_age_ms:{of_former_primary}"), ""],
        );
        let found = status
            .problems
            .first()
            .map(|problem| (problem.kind, problem.severity));
        assert_eq!(
            found,
            expected.map(|severity| (Kind::Backup, severity)),
            "{status}"
        );
    }
}

#[test]
fn a_new_primary_that_has_seen_only_the_running_backup_does_not_hide_the_stopped_one() {
    for (seen, problems) in [(1, vec![Kind::Backup]), (2, vec![])] {
        let primary = format!("{PRIMARY} backups:{seen} backup_age_ms:100");
        let status = status(CLUSTER, &[&primary, "backups:2 backup_age_ms:600000", ""]);
        assert_eq!(
            Vec::from_iter(status.problems.iter().map(|problem| problem.kind)),
            problems
        );
    }
}

#[test]
fn a_keyspace_at_its_capacity_is_critical_without_maxmemory() {
    let status = status("", &["role:master maxmemory:0 memory_at_capacity:1"]);
    assert!(status.to_string().contains("critical: memory"), "{status}");
}

#[test]
fn each_operation_is_counted_once() {
    // The second count of abandoned operations is out of date.
    for (abandoned, shown) in [(50, [2, 50]), (60, [0, 52])] {
        let fields = format!(
            "role:master idem_abandoned_records:{abandoned} idem_forgotten_records:4 idem_released_records:8 \
             idem_prefix0:name=mail:,pending_records=52,abandoned_records={abandoned},pending_operations=48,forgotten_operations=4,pending_limit=0,\
             memory_records=0,memory_bytes=0,written_bytes=0,acquired=0,replayed=0,pending=0,conflict=0,abandoned=0,limited=0,\
             completed=0,aborted=0"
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

const EMPTY: &str =
    "cluster_state:forming cluster_epoch:0 cluster_version:0 master_repl_offset:0 cluster_auto_init:0";

#[test]
fn a_cluster_whose_nodes_start_or_enter_one_by_one_gets_no_advice_to_restore() {
    let founder = "cluster_state:electing cluster_epoch:1";
    for nodes in [
        [DOWN, DOWN, EMPTY],
        [DOWN, EMPTY, EMPTY],
        ["loading:1", EMPTY, EMPTY],
        [founder, EMPTY, EMPTY],
    ] {
        let text = status(CLUSTER, &nodes).to_string();
        assert!(!text.contains("walctl") && !text.contains("restore.md"), "{text}");
    }
}

#[test]
fn a_wait_gives_advice_only_for_a_problem_that_lasts_or_needs_an_operator() {
    let (start, mut progress) = (Instant::now(), Progress::default());
    let mut at = |seconds, nodes: [&str; 3]| {
        let reasons = progress.reasons(
            &status(CLUSTER, &nodes).problems,
            start + Duration::from_secs(seconds),
        );
        Vec::from_iter(reasons.into_iter().map(|(_, text)| text)).join("\n")
    };
    let cause =
        "no-primary: The running nodes belong to no cluster yet, and wait for all nodes in cluster-nodes.";
    assert_eq!(at(0, [DOWN, DOWN, EMPTY]), cause);
    assert_eq!(at(9, [DOWN, EMPTY, EMPTY]), "");
    assert_eq!(
        at(10, [DOWN, EMPTY, EMPTY]),
        format!(
            "{cause} Start a:1, and keep every directory. Once all nodes run, status says whether their data is missing."
        )
    );
    assert!(at(11, [EMPTY; 3]).contains("Waiting does not end this. If their data still exists"));
    assert_eq!(at(12, [PRIMARY, "", "cluster_state:syncing"]), "");
    assert!(at(22, [PRIMARY, "", "cluster_state:syncing"]).starts_with("syncing on c:1"));
}

/// Each state and health of a cluster node is a problem, and the manual has its cause and next step.
#[test]
fn the_manual_lists_every_unhealthy_state() {
    let table = include_str!("../../../../docs/internals/failover.md")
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
