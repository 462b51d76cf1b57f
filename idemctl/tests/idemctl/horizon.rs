//! `idemctl horizon`, and the horizon in `status`.

use std::process::Command;

use idem_cli::text::{Time, now_ms};
use idem_harness::nodes::{Node, options};
use idem_harness::process::program;
use idem_harness::require;
use idem_harness::shards::Shards;
use idem_harness::site::Site;
use idem_harness::walctl;
use idem_protocol::UnixMs;
use serde_json::{Value, json};

use crate::support::{HOUR_MS, IDEMCTL, abandon, check, idemctl, in_terminal, json_lines, run};

#[test]
fn only_a_lower_horizon_needs_a_confirmation() {
    let node = Node::primary(options());
    let horizon_ms = || node.number("idem_horizon_ms");
    let line = &json_lines(&idemctl(&node, "horizon ADDR --json"))[0];
    assert_eq!(
        (&line["horizon_ms"], &line["cause"]),
        (&json!(horizon_ms()), &json!("new_deployment"))
    );
    let status = idemctl(&node, "status ADDR");
    check(&status, 0, "Server: healthy");
    check(&status, 0, "ago (new_deployment)\n  This server is new");
    let advice = format!("\n  $ idemctl horizon {} --clear\n", node.address);
    check(&status, 0, &advice);
    check(&idemctl(&node, "horizon ADDR"), 0, &advice);

    let first_ms = horizon_ms();
    let hour_ago_ms = now_ms() - HOUR_MS;
    for (flags, text) in [
        ("--clear".to_owned(), "add --yes to clear"),
        (format!("--set {hour_ago_ms}"), "add --yes to lower"),
        (
            format!("--set {} --yes", hour_ago_ms / 1000),
            "milliseconds, not seconds",
        ),
        (
            format!("--set {} --yes", now_ms() + HOUR_MS),
            "future; expected `now`, or a time from 2001-09-09",
        ),
        ("--set 1970-01-01T00:00:00Z --yes".to_owned(), "too early"),
        ("--set yesterday --yes".to_owned(), "RFC 3339"),
        ("--set now --clear".to_owned(), "cannot be used with"),
        ("--force".to_owned(), "--clear"),
    ] {
        // Only the server knows that a valid time would lower the horizon.
        let code = if text.contains("--yes") { 1 } else { 64 };
        check(&idemctl(&node, &format!("horizon ADDR {flags}")), code, text);
        assert_eq!(horizon_ms(), first_ms, "{flags}");
    }

    for (time_ms, flag) in [(hour_ago_ms, "--yes"), (hour_ago_ms + HOUR_MS / 2, "")] {
        let time = Time::from(UnixMs::new(time_ms));
        let began_ms = now_ms();
        check(
            &idemctl(&node, &format!("horizon ADDR --set {time} {flag}")),
            0,
            "operator",
        );
        // The command's delay makes the horizon later. Both clocks round to milliseconds.
        assert!((time_ms - 2..=time_ms + 2 + now_ms() - began_ms).contains(&horizon_ms()));
    }
    check(&idemctl(&node, "horizon ADDR --set now"), 0, "operator");
    assert!(horizon_ms() >= first_ms);

    check(
        &idemctl(&node, "horizon ADDR --clear --force"),
        1,
        "add --yes to clear",
    );
    check(&idemctl(&node, "horizon ADDR --clear --force --yes"), 0, "none");
    assert_eq!(
        json_lines(&idemctl(&node, "horizon ADDR --clear --json")),
        [json!({ "primary": node.address.to_string(), "horizon_ms": null, "age_ms": null, "cause": null })]
    );
    assert!(!idemctl(&node, "status ADDR").stdout.contains("Horizon"));
}

/// The tutorial's command must leave the horizon, and only `--force` may clear it.
#[track_caller]
fn assert_needs_force(primary: &Node, addresses: &str, reason: &str) {
    let before = primary.info("idem_horizon_ms");
    let line = format!("horizon {addresses} --clear --yes");
    let refusal = idemctl(primary, &line);
    check(&refusal, 1, reason);
    check(&refusal, 1, "add --force");
    assert_eq!(primary.info("idem_horizon_ms"), before);
    assert!(
        !idemctl(primary, &format!("status {addresses}"))
            .stdout
            .contains("--clear")
    );
    check(&idemctl(primary, &format!("{line} --force")), 0, "none");
}

fn with_a_paid_order() -> Node {
    let node = Node::primary(options().option("sync-replicas", "0"));
    node.ask("IDEM order BEGIN f o 600000; IDEM order COMPLETE f o receipt");
    node
}

#[test]
fn a_new_deployment_needs_no_force() {
    let mut single = with_a_paid_order();
    single.kill_and_start();
    check(&idemctl(&single, "horizon ADDR --clear --yes"), 0, "none");

    let primary = with_a_paid_order();
    let replica = Node::replica(primary.address, options());
    replica.catch_up(&primary);
    let line = format!("horizon ADDR,{} --clear --yes", replica.address);
    check(&idemctl(&primary, &line), 0, "none");

    Shards::created(&[3, 1], &options()).run("horizon @0 --clear --yes");
}

#[test]
fn after_each_kind_of_loss_the_horizon_is_cleared_only_by_force() {
    for (commands, reason) in [
        ("FLUSHALL", "cause flush"),
        ("FLUSHALL; HORIZON SET 0", "cause operator"),
        ("DEL order", "such as DEL"),
        // A merge has found the records of the log that this one has replaced.
        ("HORIZON RAISE 1000000000000", "an earlier log"),
    ] {
        let node = with_a_paid_order();
        node.ask(commands);
        assert_needs_force(&node, "ADDR", reason);
    }

    let old = with_a_paid_order();
    let promoted = Node::replica(old.address, options());
    promoted.catch_up(&old);
    old.kill();
    promoted.promote_to_single();
    assert_needs_force(&promoted, "ADDR", "cause promotion");

    let mut restored = Node::new("restored", options());
    let into = restored.data.to_str().unwrap();
    assert_eq!(
        walctl::run("restore", &old.data, &["--into", into, "--yes"]).code,
        0
    );
    restored.start();
    assert_needs_force(&restored, "ADDR", "cause restore");
}

#[test]
fn a_primary_that_looks_new_needs_force_while_its_replica_may_have_records() {
    let primary = with_a_paid_order();
    let replica = Node::replica(primary.address, options());
    replica.catch_up(&primary);
    replica.kill();
    let both = format!("ADDR,{}", replica.address);
    assert_needs_force(&primary, &both, "does not follow the primary");
}

#[test]
#[ignore = "needs the program `script`"]
fn a_confirmation_covers_only_the_horizon_that_it_has_shown() {
    require::program("script");
    let node = Node::primary(options());
    abandon(&node, ["k"]);
    for (answer, meanwhile, code, text, cause) in [
        ("n", "PING", 1, "cancelled", "new_deployment"),
        ("y", "FLUSHALL", 2, "a new horizon meanwhile (flush)", "flush"),
        ("y", "PING", 0, "may have lost records before", "none"),
    ] {
        check(
            &in_terminal(&node, "horizon ADDR --clear --force", meanwhile, answer),
            code,
            text,
        );
        assert_eq!(node.info("idem_horizon_cause"), cause);
    }
}

#[test]
fn the_command_covers_all_shards_or_changes_none() {
    let shards = Shards::created(&[3, 1], &options());
    let causes = |arguments: &str| {
        let lines = json_lines(&shards.idemctl(&format!("horizon {arguments} --json")));
        Value::from_iter(lines.iter().map(|line| json!([line["shard"], line["cause"]])))
    };
    let [first, second] = [0, 1].map(|index| shards[index].id().to_string());
    assert_eq!(
        causes("@1 --set now"),
        json!([[first, "operator"], [second, "operator"]])
    );
    assert_eq!(
        causes("@0, --clear --force --yes"),
        json!([[first, null], [second, null]])
    );
    shards[0].primary().ask("HORIZON SET 7200000");
    shards[1].primary().ask("HORIZON SET 3600000");
    assert!(shards.idemctl("status @0").stdout.contains("Horizon: 1h "));

    shards[1].primary().kill();
    let output = shards.idemctl("horizon @0 --timeout 500ms");
    check(&output, 2, "incomplete");
    check(&output, 2, "operator");
    check(
        &shards.idemctl("horizon @0 --clear --force --yes --timeout 500ms"),
        2,
        "Nothing was changed",
    );
    assert_eq!(shards[0].primary().info("idem_horizon_cause"), "operator");
}

#[test]
fn of_the_documented_users_only_the_operator_changes_the_horizon() {
    let site = Site::create();
    let node = Node::primary(site.with_users_only(options()));
    let as_user = |user: &str, flags: &str| -> program::Output {
        run(Command::new(IDEMCTL)
            .env("REDISCLI_AUTH", format!("CHANGE-{user}"))
            .args(["horizon", &node.address.to_string(), "--yes", "--user", user])
            .args(flags.split_whitespace()))
    };
    for flags in ["--clear", "--set now"] {
        for user in ["payments", "gateway", "monitoring"] {
            check(&as_user(user, flags), 1, "NOPERM");
        }
    }
    check(&as_user("monitoring", ""), 0, "new_deployment");
    check(&as_user("operator", ""), 0, " --user operator --clear");
    check(&as_user("operator", "--set now"), 0, "operator");
    check(&as_user("operator", "--clear --force"), 0, "none");
}
