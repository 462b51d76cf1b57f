//! The dashboard, the alert rules and the manual agree with the output of a real cluster. promtool checks the syntax.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use idem_testsuite::certificates::Authority;
use idem_testsuite::cluster::Cluster;
use idem_testsuite::docs::check_table;
use idem_testsuite::nodes::Node;
use idem_testsuite::process::program;
use idem_testsuite::require;
use idem_testsuite::shards::Shards;
use idem_testsuite::testdir::TestDir;
use serde_json::{Value, json};

use super::probe::{Probe, options, parse, with_certificate};

pub(super) const ALERTS: &str = include_str!("../../../../packaging/monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../../packaging/monitoring/dashboard.json");

/// The words of PromQL, of templates and of Prometheus itself. Any other word must be a metric or one of its labels.
const BUILT_IN: &str = "and or unless on ignoring by sum min max rate increase min_over_time avg_over_time histogram_quantile time label_values \
                        max_over_time count absent __rate_interval up job instance";

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
        .filter(|word| word.starts_with(|letter: char| !letter.is_numeric()))
}

/// The first metric, label or label value in `query` that no series has.
fn unknown_name(query: &str, series: &BTreeSet<String>) -> Option<String> {
    let parts: Vec<&str> = query.split('"').collect();
    let names: Vec<&str> = parts.iter().copied().step_by(2).flat_map(words).collect();
    let selected: Vec<&String> = series
        .iter()
        .filter(|one| words(one).next().is_some_and(|name| names.contains(&name)))
        .collect();
    let is_built_in = |name: &str| words(BUILT_IN).any(|word| word == name);
    // The parts between quotes are label values.
    let exists = |name: &str| {
        selected
            .iter()
            .any(|one| one.split('"').step_by(2).flat_map(words).any(|word| word == name))
    };
    if let Some(name) = names.iter().find(|name| !is_built_in(name) && !exists(name)) {
        return Some((*name).to_owned());
    }
    parts.as_chunks::<2>().0.iter().find_map(|pair| {
        let label = words(pair[0]).last().filter(|label| !is_built_in(label))?;
        let matcher = format!("{label}=\"{}\"", pair[1]);
        (!selected.iter().any(|one| one.contains(&matcher))).then_some(matcher)
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn string(value: &Value) -> &str {
    value.as_str().expect("the field is a string")
}

fn targets(dashboard: &Value) -> impl Iterator<Item = &Value> {
    items(&dashboard["panels"]).flat_map(|panel| items(&panel["targets"]))
}

/// All expressions. The labels of a legend follow its expression.
fn queries(dashboard: &Value) -> Vec<String> {
    let mut queries = Vec::new();
    // The tests of the gateway and of the backup check their alerts.
    for alert in ALERTS
        .split("- alert: ")
        .skip(1)
        .filter(|alert| !alert.starts_with("IdemGateway") && !alert.starts_with("IdemUpload"))
    {
        let expression = alert.lines().find_map(|line| line.trim().strip_prefix("expr: "));
        queries.push(expression.expect("an alert has an expression").to_owned());
    }
    for target in targets(dashboard) {
        let legend = string(&target["legendFormat"]).split("{{").skip(1);
        let labels: Vec<&str> = legend.filter_map(|rest| words(rest).next()).collect();
        queries.push(format!("{} {}", string(&target["expr"]), labels.join(" ")));
    }
    let variables = items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query");
    queries.extend(variables.map(|variable| string(&variable["query"]).to_owned()));
    queries
}

pub(super) fn promtool(args: &[&str], input: &str) {
    let output = program::run(Command::new("promtool").args(args), input.as_bytes());
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[test]
#[ignore = "needs promtool"]
fn the_files_name_only_what_a_cluster_exports() {
    let dir = TestDir::new("metrics-files", 1);
    let identity = Authority::new(dir.path(), "ca").issue("node");
    let cluster = Cluster::with_witness(&with_certificate(&identity).option("tls-port", "0"));
    let primary = &cluster[cluster.primary()];
    primary.ask("IDEM k BEGIN f o 600000 HOLD 1");
    primary.settle();
    assert_eq!(primary.number("idem_abandoned_records"), 1);
    let shards = Shards::created(&[1], &options().option("key-prefixes", "payments:=10"));
    let nodes = cluster.nodes.iter().chain(shards[0].nodes());
    let pages = Vec::from_iter(nodes.map(|node| Probe::of(node).text()));
    let series: BTreeSet<String> = pages.iter().flat_map(|page| parse(page).into_keys()).collect();
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    assert!(targets(&dashboard).count() > 30);
    for query in queries(&dashboard) {
        assert_eq!(unknown_name(&query, &series), None, "{query}");
    }
    for wrong in [
        "idem_key",
        "sum by (role) (idem_keys)",
        r#"idem_role{role="master"}"#,
    ] {
        assert!(unknown_name(wrong, &series).is_some(), "{wrong}");
    }

    let helps = pages
        .iter()
        .flat_map(|page| page.lines())
        .filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '));
    let rows = helps
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|(name, help)| describe(name, help, &series));
    check_table("reference/metrics.md", "metrics", ["metric", "meaning"], rows);
    check_syntax(&pages, &dashboard);
}

/// A metric's row in the manual, with the values of its labels if they are fixed.
fn describe(name: &str, help: &str, series: &BTreeSet<String>) -> [String; 2] {
    let opening = format!("{name}{{");
    let pairs = series
        .iter()
        .filter_map(|one| one.strip_prefix(&opening)?.strip_suffix('}'))
        .flat_map(|labels| labels.split(','))
        .filter_map(|pair| pair.split_once('='));
    let mut labels = BTreeSet::new();
    let mut values = BTreeSet::new();
    for (label, value) in pairs {
        labels.insert(label);
        if !matches!(label, "address" | "version" | "prefix") {
            values.insert(value);
        }
    }
    let labels = Vec::from_iter(labels).join(",");
    let values = Vec::from_iter(values).join(", ").replace('"', "`");
    [
        if labels.is_empty() {
            format!("`{name}`")
        } else {
            format!("`{name}{{{labels}}}`")
        },
        if values.is_empty() {
            help.to_owned()
        } else {
            format!("{}: {values}.", help.trim_end_matches('.'))
        },
    ]
}

fn check_syntax(pages: &[String], dashboard: &Value) {
    require::program("promtool");
    for page in pages {
        promtool(&["check", "metrics"], page);
    }
    let rule = |(index, target): (usize, &Value)| {
        let expression = string(&target["expr"]).replace("$__rate_interval", "1m");
        json!({ "record": format!("query_{index}"), "expr": expression })
    };
    let rules: Vec<Value> = targets(dashboard).enumerate().map(rule).collect();
    let panels = json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    for rules in [ALERTS, &panels.to_string()] {
        promtool(&["check", "rules", "/dev/stdin"], rules);
    }
}

/// Each series has a sample every 15 seconds, or `_` for none. The fault begins at minute 30, and is over by minute 60.
/// The alert for abandoned operations waits 15 minutes, and the others fire at once. A cause follows its alert's name.
#[test]
#[ignore = "needs promtool"]
fn the_alerts_about_stuck_operations_fire() {
    require::program("promtool");
    let dir = TestDir::new("alert-rules", 1);
    fs::write(dir.path().join("alerts.yml"), ALERTS).unwrap();
    let (expired, uptime) = ("idem_expired_pending_records_total", "idem_uptime_seconds");
    let cases: [(&[(&str, &str)], &str); 11] = [
        (
            &[
                ("idem_sliding_bytes", "199x119 200x79 199x40"),
                ("idem_sliding_limit_bytes", "300x240"),
            ],
            "IdemFailedRequests near",
        ),
        (
            &[("idem_sliding_refusals_total", "0x119 3x120")],
            "IdemFailedRequests reached",
        ),
        // Failed requests wait all the time, and only the workers' operations count.
        (
            &[
                ("idem_abandoned_records", "900x119 901x79 900x40"),
                ("idem_abandoned_sliding_records", "900x240"),
                ("idem_forgotten_records", "0x240"),
            ],
            "IdemAbandonedOperations waiting",
        ),
        (
            &[("idem_forgotten_records", "0x119 50x79 0x40")],
            "IdemOperationsInDoubt",
        ),
        (
            &[
                ("idem_abandoned_records", "9x119 50x79 9x40"),
                ("idem_abandoned_sliding_records", "0x240"),
                ("idem_forgotten_records", "9x240"),
            ],
            "IdemAbandonedOperations waiting",
        ),
        (
            &[
                ("idem_begins_in_doubt_total", "0x119 3x120"),
                (uptime, "900+15x240"),
            ],
            "IdemOperationsInDoubt",
        ),
        (
            &[
                ("idem_destroyed_records_total", "0x119 1x120"),
                (uptime, "900+15x240"),
            ],
            "IdemOperationsDestroyed",
        ),
        // Retries heal the operations of minutes 15 to 28, which therefore do not shorten the wait.
        (
            &[("idem_abandoned_records", "0x59 3x55 0x3 50x79 0x40")],
            "IdemAbandonedOperations waiting",
        ),
        (
            &[("idem_abandoned_time_left_seconds", "5385-15x199")],
            "IdemAbandonedOperations expiring",
        ),
        (
            &[(expired, "0x119 3x120"), (uptime, "900+15x240")],
            "IdemPossibleDuplicates expired",
        ),
        (
            &[(expired, "_x120 3x120"), (uptime, "_x120 0+15x120")],
            "IdemPossibleDuplicates expired",
        ),
    ];
    let tests = cases.map(|(series, alert)| {
        let series = series.iter().map(|(name, values)| json!({ "series": format!("{name}{{job=\"idemd\"}}"), "values": values }));
        let times = match alert {
            "IdemAbandonedOperations waiting" => ["44m45s", "45m", "60m"],
            _ => ["29m", "30m", "60m"],
        };
        let (alert, cause) = alert.split_once(' ').unwrap_or((alert, ""));
        let checks = times.into_iter().zip([0, 1, 0]).map(|(time, count)| {
            let expr = format!("count(ALERTS{{alertname=\"{alert}\",cause=\"{cause}\",alertstate=\"firing\"}}) or vector(0)");
            json!({ "expr": expr, "eval_time": time, "exp_samples": [{ "labels": "{}", "value": count }] })
        });
        json!({ "interval": "15s", "input_series": series.collect::<Vec<_>>(), "promql_expr_test": checks.collect::<Vec<_>>() })
    });
    let path = dir.path().join("tests.yml");
    let file = json!({ "rule_files": ["alerts.yml"], "evaluation_interval": "15s", "tests": tests });
    fs::write(&path, file.to_string()).unwrap();
    promtool(&["test", "rules", path.to_str().unwrap()], "");
}

#[test]
#[ignore = "needs promtool"]
fn a_prefix_at_its_limit_alerts_only_its_own_team() {
    require::program("promtool");
    let node = Node::primary(options().option("key-prefixes", "mail:=1,payments:=1,tips:"));
    let before = parse(&Probe::of(&node).text());
    node.ask("IDEM mail:1 BEGIN f o 600000 HOLD 1 KEEP; IDEM mail:2 BEGIN f o 600000");
    // A forgotten operation is neither pending nor abandoned for the alerts of its team.
    node.ask("IDEM payments:late BEGIN f o 600000 HOLD 1 KEEP AGE 600000");
    // Nor does a failed request count as abandoned.
    node.ask("IDEM tips:failed BEGIN f o 600000 HOLD 1 KEEP SLIDING");
    node.settle();
    assert_eq!(node.number("idem_abandoned_records"), 3);
    let after = parse(&Probe::of(&node).text());

    assert_eq!(node.ask("CONFIG SET maxmemory 1"), "OK");
    assert!(node.ask("IDEM payments:1 BEGIN f o 600000").contains("maxmemory"));
    assert_eq!(parse(&Probe::of(&node).text())["idem_memory_refusals_total"], 1.0);

    let series = after.iter().map(|(name, value)| {
        let values = format!("{} {value}", before.get(name).unwrap_or(&0.0));
        json!({ "series": name, "values": values })
    });
    let expected = [
        ("IdemAbandonedOperations", "waiting"),
        ("IdemPrefixLimit", "near"),
        ("IdemPrefixLimit", "reached"),
    ]
    .map(|(alert, cause)| {
        let labels = format!("{{alertname=\"{alert}\",cause=\"{cause}\",prefix=\"mail:\"}}");
        json!({ "labels": labels, "value": 1 })
    });
    let expr = r#"count by (alertname, cause, prefix) (ALERTS{alertname=~"Idem(Abandoned|Prefix).*"} or ALERTS{cause="full"})"#;
    let check = json!({ "expr": expr, "eval_time": "1m", "exp_samples": expected });
    let test =
        json!({ "interval": "1m", "input_series": Vec::from_iter(series), "promql_expr_test": [check] });
    let dir = node.dir.path();
    let path = dir.join("tests.yml");
    fs::write(dir.join("alerts.yml"), ALERTS).unwrap();
    fs::write(
        &path,
        json!({ "rule_files": ["alerts.yml"], "tests": [test] }).to_string(),
    )
    .unwrap();
    promtool(&["test", "rules", path.to_str().unwrap()], "");
}
