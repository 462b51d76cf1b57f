//! promtool evaluates the gateway's alerts on the series of a real gateway.

use std::process::Command;

use idem_harness::process::program;
use idem_harness::require;
use idem_harness::site::Site;
use idem_harness::wait::wait_until;
use serde_json::json;

use crate::support::{Gateway, store};
use crate::tls::tls_flags;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/monitoring/alerts.yml");

/// Each fault changes one series that a healthy gateway exports, from minute 5 on. A cause follows its alert's name.
#[test]
#[ignore = "needs promtool"]
fn each_fault_fires_its_alert_and_no_other() {
    require::program("promtool");
    let (store, site) = (store(), Site::create());
    let gateway = Gateway::start(&store, store.address, &tls_flags(&site));
    wait_until("the gateway is ready", || gateway.page("/readyz").status() == 200);
    let page = gateway.page("/metrics").body + "up 1\n";
    let healthy = Vec::from_iter(
        page.lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.split_once(' ')),
    );
    // A Prometheus without a server would fire an alert of its own.
    let server = [
        r#"up{job="idemd"}"#,
        r#"idem_ready{job="idemd"}"#,
        r#"idem_role{job="idemd",role="primary"}"#,
        r#"idem_backup_age_seconds{job="idemd"}"#,
    ]
    .map(|series| json!({"series": series, "values": "1x14"}));
    let faults = [
        ("up", "0x9", "IdemGatewayDown"),
        ("idem_gateway_ready", "0x9", "IdemGatewayFailing not-ready"),
        ("\"unavailable", "1+1x9", "IdemGatewayFailing idemd"),
        ("\"unreachable", "1+1x9", "IdemGatewayFailing backend"),
        ("\"auth_failed", "1+1x9", "IdemGatewayFailing auth"),
        ("\"overloaded", "1+1x9", "IdemGatewayFailing overloaded"),
        ("\"failed", "1x9", "IdemGatewayUnknownOutcomes"),
        ("idem_reload_failed", "1x9", "IdemReloadFailed"),
        ("idem_tls_certificate", "86400x9", "IdemCertificateExpiring"),
    ];
    let tests = faults.map(|(part, faulty, alert)| {
        let (alert, cause) = alert.split_once(' ').unwrap_or((alert, ""));
        let series = healthy.iter().map(|(series, value)| {
            let is_faulty = series.split(['{', '=']).any(|word| word.starts_with(part));
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let later = if is_faulty { faulty.to_owned() } else { format!("{value}x9") };
            json!({"series": format!("{name}{{job=\"idem-gateway\",{labels}"), "values": format!("{value}x4 {later}")})
        });
        let labels = format!("{{alertname=\"{alert}\",cause=\"{cause}\"}}").replace(",cause=\"\"", "");
        let fired = json!([{"labels": labels, "value": 1}]);
        let checks = [("4m", json!([])), ("10m", fired)].map(|(time, samples)| {
            json!({"expr": "count by (alertname, cause) (ALERTS{alertstate=\"firing\"})", "eval_time": time, "exp_samples": samples})
        });
        json!({"interval": "1m", "input_series": Vec::from_iter(series.chain(server.clone())), "promql_expr_test": checks})
    });
    let path = site.dir.path().join("tests.yml");
    std::fs::write(&path, json!({"rule_files": [RULES], "tests": tests}).to_string()).unwrap();
    let output = program::run(Command::new("promtool").args(["test", "rules"]).arg(path), b"");
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
}
