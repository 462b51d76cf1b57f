//! Compaction erases deleted results, and frees the disk after slots have left.

use std::fs;

use idem_testsuite::cluster::{Cluster, Timeouts};
use idem_testsuite::env::quick_or_long;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::shards::Shards;
use idem_testsuite::wait::{wait_for_scrub, wait_until};

use crate::results::support::*;

/// Whether `results/` may hold the result. A file that has vanished may have a new name.
fn may_hold(node: &Node, number: u32) -> bool {
    let mut files = fs::read_dir(node.data.join("results"))
        .unwrap()
        .map(|entry| fs::read(entry.unwrap().path()).ok());
    files.any(|bytes| bytes.is_none_or(|bytes| String::from_utf8_lossy(&bytes).contains(&result(number))))
}

#[test]
fn compact_erases_a_deleted_result_on_all_nodes() {
    let cluster = Cluster::three(&Timeouts::PATIENT.add_to(options().option("result-memory-bytes", "1gb")));
    let primary = &cluster[cluster.primary()];
    // One result is in a sealed file, and one in the open span.
    complete(&mut primary.client(), 1..100, HOUR_MS);
    primary.save();
    complete(&mut primary.client(), 100..400, HOUR_MS);
    for node in &cluster.nodes {
        node.wait_for("idem_records", "399");
        assert_eq!(node.number("result_files"), 1);
        wait_until("the node has written both results", || {
            node.data.join("results").exists() && may_hold(node, 17) && may_hold(node, 123)
        });
        if node.address != primary.address {
            node.save();
        }
    }
    let deadline = primary.ask("PEXPIRETIME op:1");
    assert_eq!(primary.ask("DEL op:17 op:123; COMPACT"), ":2; OK");
    for node in &cluster.nodes {
        node.wait_for("tombstones", "0");
        wait_until("the results are erased", || {
            !may_hold(node, 17) && !may_hold(node, 123)
        });
    }
    primary.wait_for("compaction_running", "0");
    assert_eq!(
        primary.ask("DBSIZE; PEXPIRETIME op:1"),
        format!(":397; {deadline}")
    );
    for numbers in [1..17, 18..123, 124..400] {
        assert_replays(primary, numbers);
    }
    cluster.stop_and_compare();
}

#[test]
fn the_files_of_a_shard_shrink_by_half_when_it_grows_to_three() {
    let (shards, count) = (Shards::start(&[1, 1, 1], &options()), quick_or_long(900, 36_000));
    shards.create(&[0]);
    let first = shards[0].primary();
    fill(first, 0..count);
    save_twice(first);
    let before = disk_bytes(&first.data.join("results"));
    shards.add(1);
    shards.add(2);
    shards.rebalance(&[]);
    wait_for_scrub("half of the space is free", || {
        disk_bytes(&first.data.join("results")) <= before / 2
    });
    let mut router = shards.router();
    for n in 0..count {
        assert!(
            router
                .ask(&format!("IDEM op:{n} BEGIN f other 1000"))
                .contains(&result(n)),
            "op:{n}"
        );
    }
    shards.stop_and_verify();
}
