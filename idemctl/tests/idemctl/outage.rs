//! `idemctl horizon --down-since`. The old primary's clock is two hours behind, so its restore follows a long outage.

use idem_cli::text::{Time, now_ms};
use idem_harness::nodes::{Node, options, with_shifted_clock};
use idem_harness::shards::{Shard, Shards, key_in};
use idem_harness::walctl;
use idem_protocol::UnixMs;

use crate::support::{HOUR_MS, check, idemctl};

fn deliver(node: &Node, key: &str, created_ms: u64) -> String {
    let age_ms = now_ms().saturating_sub(created_ms);
    node.ask(&format!(
        "IDEM {key} BEGIN f o 86400000 HOLD 600000 KEEP AGE {age_ms}"
    ))
}

fn restore(old: &Node, new: &Node) {
    let restored = walctl::run("restore", &old.data, &["--into", new.data.to_str().unwrap()]);
    assert_eq!(restored.code, 0, "{restored:?}");
}

/// Kills the old primary, and returns the start of the outage.
fn fail(old: &Node) -> u64 {
    old.kill();
    now_ms() - 2 * HOUR_MS + 1000
}

#[test]
#[ignore = "needs faketime"]
fn the_start_of_an_outage_frees_the_backlog_and_no_lost_operation() {
    let old = Node::primary(with_shifted_clock(options(), "-7200"));
    old.ask("IDEM saved BEGIN f o 86400000");
    let mut new = Node::new("restored", options());
    restore(&old, &new);
    let down_ms = fail(&old);
    new.start();
    let backlog = Vec::from_iter((0..20).map(|number| format!("waiting-{number}")));
    for key in &backlog {
        assert_eq!(deliver(&new, key, down_ms + HOUR_MS), "[pending]");
    }
    assert_eq!(deliver(&new, "lost", down_ms), "[pending]");
    new.save();
    new.kill_and_start();

    let lower =
        |time_ms: u64, flags: &str| idemctl(&new, &format!("horizon ADDR --down-since {time_ms} {flags}"));
    let horizon_ms = new.number("idem_horizon_ms");
    let survived_ms = new.number("idem_horizon_survived_ms");
    let survived = Time::from(UnixMs::new(survived_ms)).to_string();
    check(&lower(down_ms - HOUR_MS, "--yes"), 1, "still served at");
    assert!(
        new.ask(&format!("HORIZON DOWNSINCE {}", 3 * HOUR_MS))
            .starts_with("-ERR")
    );
    for text in ["add --yes", "end of a backup is not", &survived[..19]] {
        check(&lower(down_ms, ""), 1, text);
    }
    check(&lower(now_ms(), ""), 0, "keeps its horizon");
    assert_eq!(new.number("idem_horizon_ms"), horizon_ms);

    // A merge has found records from the first ten minutes of the supposed outage.
    new.ask(&format!("HORIZON RAISE {}", down_ms + 600_000));
    check(&lower(down_ms, "--yes"), 1, "still served at");
    check(&lower(down_ms + 601_000, "--yes"), 0, "restore");
    new.wait_for_log(r#"action="HORIZON DOWNSINCE""#);
    assert!(new.number("idem_horizon_ms") >= down_ms + 660_000);
    for key in &backlog {
        assert_eq!(deliver(&new, key, down_ms + HOUR_MS), "[acquired]");
    }
    assert_eq!(deliver(&new, "lost", down_ms), "[pending]");
    assert!(deliver(&new, "in-the-margin", down_ms + 630_000).starts_with("[abandoned"));
    new.stop();
    assert_eq!(walctl::run("verify", &new.data, &["--deep"]).code, 0);
}

#[test]
fn a_horizon_without_an_outage_is_refused() {
    let node = Node::primary(options());
    for (commands, cause) in [
        ("IDEM k BEGIN f o 600000; FLUSHALL", "(flush)"),
        ("HORIZON SET 0", "(operator)"),
        ("HORIZON CLEAR; HORIZON RAISE 281474976710655", "(merge)"),
    ] {
        node.ask(commands);
        let horizon_ms = node.number("idem_horizon_ms");
        for time_ms in [now_ms() - HOUR_MS, now_ms()] {
            check(
                &idemctl(&node, &format!("horizon ADDR --down-since {time_ms} --yes")),
                1,
                cause,
            );
        }
        assert_eq!(node.number("idem_horizon_ms"), horizon_ms);
    }
}

#[test]
#[ignore = "needs faketime"]
fn only_the_restored_shard_changes() {
    let mut shards = Shards::created(&[1, 1], &with_shifted_clock(options(), "-7200"));
    shards[1].primary().ask(&format!("HORIZON SET {}", 5 * HOUR_MS));
    let dead = shards[0].id();
    let restored = Shard::new(1, &options(), None);
    restore(shards[0].primary(), &restored.nodes()[0]);
    let down_ms = fail(shards[0].primary());
    shards.all.push(restored);
    shards[2].start();
    shards.run(&format!("shards adopt @2 --replaces {dead} --to @1"));

    let lower = |time_ms: u64| shards.idemctl(&format!("horizon @1 --down-since {time_ms} --yes"));
    let healthy = shards[1].primary();
    let restored = shards[2].primary();
    let healthy_ms = healthy.number("idem_horizon_ms");
    let key = key_in("waiting", "1");
    assert_eq!(deliver(restored, &key, down_ms + HOUR_MS), "[pending]");
    check(&lower(down_ms - HOUR_MS), 1, "Nothing was changed");
    check(&lower(down_ms), 0, "adoption");
    assert_eq!(deliver(restored, &key, down_ms + HOUR_MS), "[acquired]");
    assert_eq!(healthy.number("idem_horizon_ms"), healthy_ms);
}
