//! The guide "Several teams on one cluster", with its configuration, its user and its commands.

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::shards::{Shards, key_in};
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use crate::support::{abandon, abandoned_before, check, idemctl, json_lines, run, shell};

const GUIDE: &str = include_str!("../../../docs/guides/teams.md");

fn block(language: &str) -> &'static str {
    let mut blocks = GUIDE.split("```");
    blocks
        .find_map(|block| block.strip_prefix(language))
        .unwrap()
        .trim()
}

/// The rest of the first line that begins with `start`.
fn line_after(start: &str) -> &'static str {
    GUIDE.lines().find_map(|line| line.strip_prefix(start)).unwrap()
}

fn prefixes() -> &'static str {
    block("toml").split('"').nth(1).unwrap()
}

fn begin(node: &Node, key: &str) -> String {
    node.ask(&format!("IDEM {key} BEGIN f o 600000 HOLD 600000 KEEP"))
}

fn status_of_mail(node: &Node) -> Value {
    let status = json_lines(&idemctl(node, "status ADDR --json")).remove(0);
    let mut rows = status["prefixes"].as_array().unwrap().iter();
    rows.find(|row| row["prefix"] == "mail:").unwrap().clone()
}

#[test]
fn a_team_at_its_limit_stops_only_itself_also_after_a_restart() {
    let mut node = Node::primary(options().option("key-prefixes", prefixes()));
    abandon(&node, (0..500).map(|number| format!("mail:{number}")));
    node.ask("SAVE");
    abandon(&node, (500..1000).map(|number| format!("mail:{number}")));
    node.kill_and_start();
    assert!(begin(&node, "mail:new").contains(line_after("(error) ")));
    assert!(begin(&node, "payments:1").contains("acquired"));
    check(
        &idemctl(&node, "status ADDR"),
        2,
        "The prefix 'mail:' has 1000 pending",
    );
    check(&idemctl(&node, "status ADDR --nodes-only"), 2, "1000 of 1000");
    assert_eq!(status_of_mail(&node)["outcomes"]["limited"], 1);
    assert_eq!(status_of_mail(&node)["memory_records"], 1000);

    assert!(
        node.ask("CONFIG SET key-prefixes mail:")
            .contains("only the limits")
    );
    let raised = line_after("$ redis-cli -p 7379 --user operator CONFIG SET ").replace('\'', "");
    assert_eq!(node.ask(&format!("CONFIG SET {raised}")), "OK");
    assert!(begin(&node, "mail:new").contains("acquired"));
    check(&idemctl(&node, "status ADDR --nodes-only"), 0, "healthy");
}

#[test]
fn the_check_of_the_nodes_fails_at_the_limit_of_forgotten_operations() {
    let node = Node::primary(options().option("key-prefixes", "mail:=2"));
    let late = |key| {
        node.ask(&format!(
            "IDEM mail:{key} BEGIN f o 6000000 HOLD 1 KEEP AGE 600000"
        ))
    };
    late(1);
    check(&idemctl(&node, "status ADDR --nodes-only"), 0, "healthy");
    late(2);
    assert!(late(3).starts_with("-OOM"));
    check(
        &idemctl(&node, "status ADDR --nodes-only"),
        2,
        "has 2 forgotten operations",
    );
}

#[test]
fn a_replica_takes_records_above_its_limit_and_counts_them_after_a_failover() {
    let cluster = Cluster::three(&options().option("key-prefixes", "mail:=1"));
    let old = &cluster[cluster.primary()];
    old.ask("CONFIG SET key-prefixes mail:=2");
    abandon(old, ["mail:1", "mail:2"]);
    check(&idemctl(old, "status ADDR --nodes-only"), 2, "key-prefixes");
    let new = &cluster[cluster.move_primary()];
    assert!(begin(new, "mail:3").contains("OOM"));
    assert_eq!(status_of_mail(new)["limit"], json!({ "used": 2, "max": 1 }));
}

#[test]
fn the_limit_holds_per_shard_and_the_count_follows_a_move() {
    let shards = Shards::created(&[1, 1], &options().option("key-prefixes", "mail:=1"));
    let [source, target] = [0, 1].map(|index| shards[index].primary());
    assert!(begin(source, &key_in("mail:", "0")).contains("acquired"));
    assert!(begin(target, &key_in("mail:", "16383")).contains("acquired"));
    let next = key_in("mail:", "1");
    assert!(begin(source, &next).contains("OOM"));
    shards.move_slots(0, 1, "0");
    wait_until("the source has room", || {
        begin(source, &next).contains("acquired")
    });
    let row = status_of_mail(source);
    assert_eq!(row["pending"], 3);
    assert_eq!(row["limit"], json!({ "used": 2, "max": 1 }));
}

#[test]
fn a_team_lists_and_resolves_only_its_own_operations() {
    let shards = Shards::created(&[3, 1], &options().option("key-prefixes", prefixes()));
    for node in shards[0].nodes().iter().chain(shards[1].nodes()) {
        assert_eq!(
            node.ask(&format!(
                "ACL SETUSER mail-oncall {}",
                line_after("user mail-oncall ")
            )),
            "OK"
        );
    }
    shards[0].cluster().wait_until_whole();
    let mut router = shards.router();
    for key in ["mail:17", "mail:18", "payments:secret"] {
        let begin = format!("IDEM {key} BEGIN f 7c4a8d09 600000 HOLD 1 KEEP");
        wait_until("the hold ends", || router.ask(&begin).contains("abandoned"));
    }
    let node = shards[1].primary();
    let as_team = |line: &str| {
        let line = line.replace("ADDR", &node.address.to_string());
        run(shell(node.dir.path())
            .env("REDISCLI_AUTH", "CHANGE-mail-oncall")
            .arg(line))
    };
    let commands = GUIDE.lines().filter_map(|line| line.strip_prefix("$ "));
    let commands = Vec::from_iter(commands.filter(|line| line.contains("--user mail-oncall")));
    assert_eq!(commands.len(), 3);
    for line in commands {
        let output = as_team(&line.replace("127.0.0.1:7379", "ADDR"));
        check(&output, 0, "mail:17");
        assert!(!output.stdout.contains("secret"), "{output:?}");
    }
    check(
        &as_team("idemctl inspect ADDR --user mail-oncall mail:18"),
        0,
        " --user mail-oncall mail:18 --owner 7c4a8d09 --abort",
    );
    let resolve = |arguments: &str| as_team(&format!("idemctl resolve ADDR --user mail-oncall {arguments}"));
    check(&resolve("payments:secret --owner 7c4a8d09 --abort"), 1, "NOPERM");
    let before = abandoned_before(shards[0].primary());
    check(&resolve(&format!("--prefix '' {before} --abort --yes")), 0, "");
    for (key, reply) in [
        ("mail:17", "sent"),
        ("mail:18", "acquired"),
        ("payments:secret", "abandoned"),
    ] {
        assert!(
            router
                .ask(&format!("IDEM {key} BEGIN f p 600000 HOLD 600000 RETRYABLE"))
                .contains(reply),
            "{key}"
        );
    }
}
