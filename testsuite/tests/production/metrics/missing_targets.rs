//! promtool evaluates `IdemTargetsMissing`. A target that leaves service discovery has no `up` of 0: its series just end.

use std::fs;

use idem_testsuite::require;
use idem_testsuite::testdir::TestDir;
use serde_json::{Value, json};

use super::files::{ALERTS, promtool};

/// The jobs of the Helm chart.
const SHARD_0: &str = "idemd/default/payments-idemd-0";
const SHARD_1: &str = "idemd/default/payments-idemd-1";
const GATEWAY: &str = "idem-gateway/default/payments-idemd";
const BACKUP: &str = "idem-backup/default/payments-idemd-0";

/// With one sample a minute, a target that is there throughout, and one that is gone from minute 10 on.
const STAYS: &str = "1x30";
const LEAVES: &str = "1x9 stale";

/// A time, and the cause and the job of each alert that fires then.
type Firing<'a> = (&'a str, &'a [(&'a str, &'a str)]);

/// Each target has its job and its samples of `up`. The rules run once for each sample.
fn check(interval: &str, targets: &[(&str, &str)], expected: &[Firing<'_>]) {
    require::program("promtool");
    let series = targets.iter().enumerate().map(|(instance, (job, values))| {
        json!({ "series": format!(r#"up{{job="{job}",instance="{instance}"}}"#), "values": values })
    });
    let checks = expected.iter().map(|(time, alerts)| {
        let samples = alerts.iter().map(|(cause, job)| {
            let labels = format!(r#"{{cause="{cause}",job="{job}"}}"#).replace(r#",job="""#, "");
            json!({ "labels": labels, "value": 1 })
        });
        let expr = r#"count by (cause, job) (ALERTS{alertname="IdemTargetsMissing",alertstate="firing"})"#;
        json!({ "expr": expr, "eval_time": time, "exp_samples": Value::from_iter(samples) })
    });
    let test = json!({ "interval": interval, "input_series": Value::from_iter(series), "promql_expr_test": Value::from_iter(checks) });
    let file = json!({ "rule_files": ["alerts.yml"], "evaluation_interval": interval, "tests": [test] });
    let dir = TestDir::new("missing-targets", 1);
    let path = dir.path().join("tests.yml");
    fs::write(dir.path().join("alerts.yml"), ALERTS).unwrap();
    fs::write(&path, file.to_string()).unwrap();
    promtool(&["test", "rules", path.to_str().unwrap()], "");
}

#[test]
#[ignore = "needs promtool"]
fn each_job_that_loses_its_last_target_alerts_by_itself() {
    let jobs = [SHARD_0, SHARD_1, GATEWAY, BACKUP];
    for (lost, cause, before, at) in [
        (SHARD_1, "service", "11m", "12m"),
        (GATEWAY, "service", "11m", "12m"),
        (BACKUP, "backup", "19m", "20m"),
    ] {
        let targets = jobs.map(|job| (job, if job == lost { LEAVES } else { STAYS }));
        check("1m", &targets, &[(before, &[]), (at, &[(cause, lost)])]);
    }
}

#[test]
#[ignore = "needs promtool"]
fn a_target_with_a_new_address_ends_the_alert() {
    check(
        "1m",
        &[(SHARD_0, LEAVES), (SHARD_0, "_x20 1x10")],
        &[("19m", &[("service", SHARD_0)]), ("20m", &[])],
    );
}

#[test]
#[ignore = "needs promtool"]
fn routine_changes_and_the_faults_of_other_alerts_are_quiet() {
    let cases: [&[(&str, &str)]; 5] = [
        // The user runs neither a gateway nor a backup.
        &[(SHARD_0, STAYS)],
        // Kubernetes replaces the only pod within a minute.
        &[(SHARD_0, LEAVES), (SHARD_0, "_x11 1x20")],
        // The gateway is scaled down.
        &[(SHARD_0, STAYS), (GATEWAY, STAYS), (GATEWAY, LEAVES)],
        // IdemDown reports a target that does not answer.
        &[(SHARD_0, "1x9 0x20")],
        // The job belongs to another program.
        &[(SHARD_0, STAYS), ("shop", LEAVES)],
    ];
    for targets in cases {
        check("1m", targets, &[("11m", &[]), ("12m", &[]), ("30m", &[])]);
    }
}

#[test]
#[ignore = "needs promtool"]
fn a_removed_shard_alerts_for_seven_days() {
    check(
        "1h",
        &[(SHARD_0, "1x200"), (SHARD_1, "1 1 stale")],
        &[("7d", &[("service", SHARD_1)]), ("7d2h", &[])],
    );
}

#[test]
#[ignore = "needs promtool"]
fn a_prometheus_without_any_server_alerts_without_a_time_limit() {
    check(
        "1h",
        &[(SHARD_0, "1 1 stale")],
        &[("7d", &[("service", SHARD_0)]), ("8d", &[("no-server", "")])],
    );
    // The first pod has never started, or the job has a wrong name.
    check(
        "1m",
        &[("payments", STAYS)],
        &[("9m", &[]), ("10m", &[("no-server", "")])],
    );
}
