//! Fifty workers die after BEGIN. The operator has only the runbook and its password, and the primary dies meanwhile.

use idem_harness::cluster::Cluster;
use idem_harness::site::Site;
use idem_harness::wait::wait_until;

use crate::support::{abandon, begin, check, install, run, shell};

#[test]
fn three_commands_of_the_runbook_resolve_fifty_operations_through_a_failover() {
    let site = Site::create();
    let cluster = Cluster::three(&site.options());
    let old = cluster.settle();
    abandon(&cluster[old], (0..50).map(|order| format!("payments:{order}")));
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

    let (_, block) = include_str!("../../../docs/guides/runbook.md")
        .split_once("```sh\n")
        .unwrap();
    let lines: Vec<&str> = block
        .lines()
        .take_while(|line| *line != "```")
        .filter(|line| line.starts_with("idemctl "))
        .collect();
    let [status, pending, resolve] = lines[..] else {
        panic!("{lines:?}")
    };
    let operate = |line: &str, node: usize| {
        let target = format!(
            "{} --user operator --timeout 60s {}",
            cluster[node].address,
            site.client_flags().join(" ")
        );
        run(shell(site.dir.path())
            .env("REDISCLI_AUTH", "CHANGE-operator")
            .env("ADDR", target)
            .arg(line))
    };
    let [other, _] = cluster.others(old);
    // On a busy machine, a node can miss one survey.
    wait_until("status reports the operations", || {
        let output = operate(status, other);
        output.code == Some(2)
            && ["50 pending, 50 abandoned", "warning: abandoned"]
                .iter()
                .all(|text| output.stdout.contains(text))
    });
    check(
        &operate("idemctl status $ADDR --wait --nodes-only", other),
        0,
        "healthy",
    );
    check(
        &operate("idemctl resolve $ADDR payments:7 --keep 2d", other),
        0,
        "kept",
    );
    check(&operate(pending, other), 0, "50 abandoned operations");
    check(
        &operate(resolve, old),
        0,
        "50 abandoned operations with this prefix, 25 aborted, 25 completed",
    );
    check(&operate(pending, other), 0, "idemctl: 0 abandoned operations");

    let primary = &cluster[cluster.successor_of(old)];
    primary.wait_for("idem_abandoned_records", "0");
    for order in 0..50 {
        let expected = if order % 2 == 0 {
            ("completed", order.to_string())
        } else {
            ("acquired", String::new())
        };
        let (word, result) = begin(primary, format!("payments:{order}").as_bytes());
        assert_eq!((&*word, String::from_utf8(result).unwrap()), expected);
    }
    assert!(
        primary
            .server()
            .stderr()
            .contains("an abandoned operation was completed user=operator")
    );
}
