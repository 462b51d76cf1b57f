//! Incidents in which the operator has only the runbook.

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::require;
use idem_harness::site::Site;
use idem_harness::wait::wait_until;

use crate::support::{
    HOUR_MS, abandon, abandon_kept, abandoned_before, begin, begin_kept, check, install, run, shell,
    without_horizon,
};

/// The runbook's first command that contains `words`, with `$ADDR` in place of its address.
fn runbook_command(words: &str) -> String {
    let page = include_str!("../../../docs/guides/runbook.md").replace("\\\n", "");
    let mut commands = page.lines().map(|line| line.trim_start_matches("$ "));
    let found = commands.find(|line| line.starts_with("idemctl ") && line.contains(words));
    found.expect(words).replace("127.0.0.1:6379", "$ADDR")
}

/// Fifty workers die after BEGIN, and the primary dies while the operator resolves their operations.
#[test]
#[ignore = "slow"]
fn three_commands_of_the_runbook_resolve_fifty_operations_through_a_failover() {
    let site = Site::create();
    let cluster = Cluster::three(&site.options());
    let old = cluster.primary();
    abandon(
        &cluster[old],
        (0..50).map(|order| format!("payments:charge:{order}")),
    );
    for node in &cluster.nodes {
        node.wait_for("idem_abandoned_records", "50");
    }
    let provider = format!(
        "order=$(cat); [ -z \"$REDISCLI_AUTH\" ] || exit 1\n\
         [ $order != 25 ] || {{ kill -9 {}; touch killed; }}\n\
         [ $order != 48 ] || until [ -e killed ]; do sleep 0.02; done\n\
         if [ $((order % 2)) = 0 ]; then echo done; printf %s $order; else echo not-done; fi",
        cluster[old].server().pid()
    );
    install(&site.dir.path().join("ask-provider"), &provider);

    let [status, pending, resolve] =
        ["idemctl status", "idemctl pending", "./ask-provider --yes"].map(runbook_command);
    let operate = |line: &str, node: usize| {
        let target = format!(
            "{} --user operator --timeout 60s {}",
            cluster[node].address,
            site.client_flags().join(" ")
        );
        run(shell(site.dir.path())
            .env("REDISCLI_AUTH", "CHANGE-operator")
            .env("ADDR", target)
            .arg(line.replace("--name charge", "--unnamed --rate 1000")))
    };
    let [other, _] = cluster.others(old);
    // On a busy machine, a node can miss one survey.
    wait_until("status reports the operations", || {
        let output = operate(&status, other);
        output.code == Some(2)
            && ["0 running, 50 abandoned", "warning: abandoned"]
                .iter()
                .all(|text| output.stdout.contains(text))
    });
    check(
        &operate("idemctl status $ADDR --wait --nodes-only", other),
        0,
        "healthy",
    );
    check(
        &operate("idemctl resolve $ADDR payments:charge:7 --postpone 2d", other),
        0,
        "postponed",
    );
    check(&operate(&pending, other), 0, "50 abandoned operations");
    check(
        &operate(&resolve, old),
        0,
        "50 abandoned operations found, 25 aborted, 25 completed",
    );
    check(&operate(&pending, other), 0, "idemctl: 0 abandoned operations");

    let primary = &cluster[cluster.successor_of(old)];
    primary.settle();
    assert_eq!(primary.number("idem_abandoned_records"), 0);
    for order in 0..50 {
        let expected = if order % 2 == 0 {
            ("completed", order.to_string())
        } else {
            ("acquired", String::new())
        };
        let (word, result) = begin(primary, format!("payments:charge:{order}").as_bytes());
        assert_eq!((&*word, String::from_utf8(result).unwrap()), expected);
    }
    assert!(
        primary
            .server()
            .stderr()
            .contains("an abandoned operation was completed user=operator")
    );
}

#[test]
#[ignore = "needs Python"]
fn the_runbooks_program_and_commands_clean_up_after_a_providers_outage() {
    require::program("python3");
    let [ask, preview, abort] = ["--stream", "--abort --dry-run", "> aborted.txt"].map(runbook_command);
    let (_, program) = include_str!("../../../docs/reference/idemctl.md")
        .split_once("```python\n")
        .unwrap();
    let (program, _) = program.split_once("```").unwrap();

    let node = without_horizon(Node::primary(options()));
    let in_outage = 2 * HOUR_MS;
    let key = |order: &str| format!("payments:charge:{order}");
    let orders = [
        ("paid", in_outage),
        ("refused", in_outage),
        ("open", in_outage),
        ("earlier", 5 * HOUR_MS),
    ];
    let orders = orders.map(|(order, age_ms)| (key(order), age_ms));
    abandon_kept(&node, orders.iter().map(|(key, age_ms)| (&**key, *age_ms)));
    let dir = node.dir.path();
    std::fs::write(dir.join("ask.py"), program).unwrap();
    install(&dir.join("ask-provider-stream"), "exec python3 ask.py");
    let provider = "lookup = {'paid': ('charged', 'receipt 43'), 'refused': ('never-seen', None), 'open': ('busy', None), 'earlier': ('busy', None)}.get";
    std::fs::write(dir.join("my_provider.py"), provider).unwrap();

    let time = abandoned_before(&node);
    let operate = |line: &str| {
        let line = line
            .replace("--abandoned-before 2027-01-04T04:40:00Z", &time)
            .replace("--name charge", "--unnamed")
            .replace(" --yes", "")
            .replace("idemctl resolve", "idemctl resolve --yes");
        run(shell(dir).env("ADDR", node.address.to_string()).arg(line))
    };
    check(&operate(&preview), 0, "selected 3 abandoned operations");
    check(
        &operate(&preview),
        0,
        "exclude 1 abandoned operation with another creation time",
    );
    check(&operate(&ask), 2, "1 aborted, 1 completed, 2 unknown");
    check(&operate(&abort), 0, "1 aborted");
    let replies = orders.map(|(key, age_ms)| node.ask(&begin_kept(&key, age_ms)));
    assert_eq!(
        replies[..3],
        ["[completed \"receipt 43\"]", "[acquired]", "[acquired]"]
    );
    assert!(replies[3].starts_with("[abandoned"));
}
