//! The time without writes after a fault, as the writers see it. `--nocapture` shows the measurements.

use std::time::{Duration, Instant};

use idem_testsuite::cluster::{Cluster, Outcome, Writers, is_long};
use idem_testsuite::nodes::{options, receive, send};

use crate::cluster::support::{patient, switches_in_time};

const ATTEMPTS: usize = 5;

/// Asserts that the best attempt meets the limit, so that an overloaded machine passes. The long tier uses the median.
#[track_caller]
fn assert_within(name: &str, limit_ms: u64, mut attempt: impl FnMut() -> Duration) {
    let (limit, mut gaps) = (Duration::from_millis(limit_ms), Vec::new());
    while gaps.len() < ATTEMPTS && (is_long() || gaps.iter().all(|gap| *gap > limit)) {
        gaps.push(attempt());
    }
    gaps.sort();
    println!("{name}: no writes for {gaps:.2?}; the limit is {limit:?}");
    assert!(gaps[if is_long() { ATTEMPTS / 2 } else { 0 }] <= limit);
}

/// The longest time without a write from the start of `fault` until the writers advance again.
fn gap_after(writers: &Writers, fault: impl FnOnce()) -> Duration {
    let start = Instant::now();
    fault();
    writers.advance();
    writers.since(start).longest_gap(start)
}

#[test]
fn timing_writes_resume_within_three_seconds_of_a_kill() {
    let mut cluster = Cluster::three(&options());
    let writers = Writers::start(&cluster);
    assert_within("kill -9 of the primary", 3000, || {
        let old = cluster.wait_until_whole();
        let gap = gap_after(&writers, || cluster[old].kill());
        cluster[old].start();
        gap
    });
    writers.finish(&cluster);
}

#[test]
fn timing_a_stalled_replica_costs_the_member_timeout_and_a_register_change() {
    let mut cluster = Cluster::three(&options());
    let writers = Writers::start(&cluster);
    assert_within("a stalled replica", 1000 + 300, || {
        let [replica, _] = cluster.others(cluster.wait_until_whole());
        let gap = gap_after(&writers, || cluster.pause(replica));
        cluster.resume(replica);
        gap
    });
    writers.finish(&cluster);
}

/// Runs FAILOVER and asserts that the writers saw no error but READONLY and no closed connection.
fn switch_over(cluster: &Cluster, writers: &Writers) -> Duration {
    let (old, start, mut is_done) = (cluster.wait_until_whole(), Instant::now(), false);
    let gap = gap_after(writers, || is_done = switches_in_time(&cluster[old], "FAILOVER"));
    if !is_done {
        return Duration::MAX;
    }
    assert_ne!(cluster.wait_until_whole(), old);
    for call in writers.since(start).calls {
        assert!(
            matches!(call.outcome, Outcome::Acknowledged(_)) || call.was_refused_with("READONLY"),
            "{call:?}"
        );
    }
    gap
}

#[test]
fn timing_a_switchover_takes_less_than_a_second() {
    let cluster = Cluster::three(&patient());
    let writers = Writers::start(&cluster);
    assert_within("a switchover", 1000, || switch_over(&cluster, &writers));
    writers.finish(&cluster);
}

/// Each expiry appends a Clock record, which the old primary would have to truncate.
#[test]
fn timing_a_switchover_takes_less_than_a_second_while_keys_expire() {
    let cluster = Cluster::three(&patient());
    let writers = Writers::start(&cluster);
    let commands: Vec<_> = (1..2000).map(|n| format!("SET short:{n} v PX {n}")).collect();
    assert_within("a switchover while keys expire", 1000, || {
        let mut client = cluster[cluster.primary()].client();
        let count = send(&mut client, &format!("SELECT 1; {}", commands.join("; ")));
        assert!(!receive(&mut client, count).contains('-'));
        switch_over(&cluster, &writers).max(switch_over(&cluster, &writers))
    });
    assert_eq!(cluster[cluster.primary()].ask("SELECT 1; FLUSHDB"), "OK; OK");
    writers.finish(&cluster);
}
