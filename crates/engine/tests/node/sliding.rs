//! SLIDING: when a failed request expires, and which names its limit refuses. The contract's cases have the replies.

use idem_engine::EvictionPolicy;
use idem_engine::counters::IdemMetric;
use proptest::prelude::*;

use crate::memory::{full, limit};
use crate::support::{Mode, World, check_in, seeded};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;

const FAILED: &str = r#"IDEM k BEGIN f a 500 HOLD 10 KEEP SLIDING NAME n NOTE t => ["acquired"]"#;
const RETRY: &str = "IDEM k BEGIN f b 500 HOLD 10 KEEP SLIDING";
const ABANDONED: &str = r#"["abandoned" "a" "10"]"#;

fn remove_expired(world: &mut World) {
    for _ in 0..3 {
        world.sync();
        while world.tick().0 > 0 {}
    }
}

/// Begins a request as an adapter does, and returns whether the server has granted it.
fn request(world: &mut World, name: &str, number: u64) -> bool {
    let (key, fingerprint) = (format!("idem:http:v1:{number:064}"), [b'f'; 64]);
    let owner = format!("idemd1:http-{number:032}@payments-7d9f8b6c5d-x2x4q:4711");
    let note = format!("trace={number:032}");
    let options = "86400000 HOLD 120000 KEEP SLIDING RETRYABLE NAME".split(' ');
    let words = [b"IDEM", key.as_bytes(), b"BEGIN", &fingerprint, owner.as_bytes()];
    let rest = options.chain([name, "NOTE", &note]).map(str::as_bytes);
    let reply = world.run(&Vec::from_iter(words.into_iter().chain(rest))).text();
    let is_granted = reply == r#"["acquired"]"#;
    assert!(is_granted || reply.starts_with("-OOM failed requests"), "{reply}");
    is_granted
}

/// Lets requests of one name fail until the server refuses it, and returns their number.
fn fill(world: &mut World, name: &str, first: u64) -> usize {
    (first..)
        .take_while(|number| request(world, name, *number))
        .count()
}

#[test]
fn only_a_retry_with_the_same_fingerprint_postpones_and_at_most_hourly() {
    let (first, second) = (WEEK + HOUR, WEEK + 2 * HOUR + 1);
    check_in(
        &mut World::new(),
        &format!(
            r#"
            {FAILED} ~ idem k {first} pending
            @{HOUR}
            {RETRY} => {ABANDONED} ~ clock
            @3600001
            IDEM k BEGIN g b 500 HOLD 10 KEEP SLIDING => ["conflict"] ~ nothing
            IDEM k EXTEND f a TTL 600 => 1 ~ nothing
            IDEM k BEGIN f b 500 NAME other => ["pending"] ~ idem k {second} pending
            {RETRY} => {ABANDONED} ~ nothing
            !restart
            IDEM k INSPECT => ["state" "pending" "fingerprint" "f" "owner" "a" "deadline_ms" {second} "ttl_ms" {first} "result_bytes" 0 "hold_until_ms" 10 "created_ms" 0 "name" "n" "note" "t"]
            "#
        ),
    );
}

#[test]
fn a_longer_retention_counts_and_other_records_never_expire() {
    let mut world = World::new();
    world.node.set_ttl_ms_max(90 * DAY);
    let (month, year) = (30 * DAY, 365 * DAY);
    check_in(
        &mut world,
        &format!(
            r#"
            IDEM long BEGIN f a {month} HOLD 10 KEEP SLIDING => ["acquired"] ~ idem long {} pending
            IDEM doubt BEGIN f a 500 HOLD 10 KEEP SLIDING AGE 500 => ["abandoned" "a-forgotten" "0"]
            IDEM k BEGIN f a 500 HOLD 10 KEEP => ["acquired"]
            @{year}
            {RETRY} => {ABANDONED} ~ clock
            "#,
            month + HOUR
        ),
    );
    remove_expired(&mut world);
    let expired = world.node.take_expired_pending();
    assert_eq!((expired.sliding.count, expired.without_keep.count), (1, 0));
    assert_eq!(expired.sliding.keys[0].bytes, b"long");
    assert_eq!(world.node.counters().idem_expired_sliding, 1);
    assert_eq!(world.node.keyspace().sliding_usage(), Default::default());
}

#[test]
fn a_retry_is_answered_while_the_disk_is_full() {
    for reports_stall in [false, true] {
        let mut world = World::new();
        check_in(&mut world, &format!("{FAILED}\n@10\n{RETRY} => {ABANDONED}"));
        (world.log.mode, world.log.reports_stall) = (Mode::NoSpace, reports_stall);
        check_in(&mut world, &format!("@{DAY}\n{RETRY} => {ABANDONED} ~ nothing"));
        world.log.mode = Mode::Granted;
        let deadline = DAY + WEEK + HOUR;
        check_in(
            &mut world,
            &format!("{RETRY} => {ABANDONED} ~ idem k {deadline} pending"),
        );
    }
}

#[test]
fn a_retry_postpones_while_the_memory_is_full() {
    let mut world = full(FAILED, EvictionPolicy::VolatileTtl);
    let deadline = DAY + WEEK + HOUR;
    check_in(
        &mut world,
        &format!("@{DAY}\n{RETRY} => {ABANDONED} ~ idem k {deadline} pending"),
    );
}

/// The record has the stored owner and label, which the transaction's arguments do not bound.
#[test]
fn a_retry_in_a_transaction_postpones_too() {
    let (text, deadline) = ("t".repeat(128), DAY + WEEK + HOUR);
    check_in(
        &mut World::new(),
        &format!(
            r#"
            IDEM k BEGIN f {text} 500 HOLD 10 KEEP SLIDING NAME {text} NOTE {text} => ["acquired"]
            @{DAY}
            MULTI => OK
            IDEM k BEGIN f b 500 => QUEUED
            EXEC => [["pending"]]
            PEXPIRETIME k => {deadline}
            "#
        ),
    );
}

#[test]
fn broken_routes_stop_no_other_route_and_no_worker() {
    let mut world = World::new();
    limit(&mut world, 4 << 20, EvictionPolicy::NoEviction);
    let first = fill(&mut world, "first", 0);
    let usage = world.node.keyspace().sliding_usage();
    assert!(((2 << 20)..(2 << 20) + 400).contains(&usage.bytes), "{usage:?}");
    assert_eq!(usage.largest.unwrap().1.name, b"first");
    // The second broken route has four fifths of the margin, and the third four fifths of the rest.
    let counts = [("route", 100_000), ("other", 200_000)].map(|(name, at)| fill(&mut world, name, at));
    assert!(
        counts[0].abs_diff(first / 10) < 3 && counts[1].abs_diff(first / 50) < 3,
        "{first} {counts:?}"
    );
    assert!(request(&mut world, "healthy", 300_000));
    let used_bytes = world.node.keyspace().memory_bytes();
    assert!(
        used_bytes < 3 << 20,
        "{used_bytes} bytes leave no quarter for results"
    );
    check_in(
        &mut world,
        r#"
        IDEM job BEGIN f a 500 HOLD 10 KEEP NAME first => ["acquired"]
        IDEM doubt BEGIN f a 500 HOLD 10 KEEP SLIDING AGE 500 NAME first => ["abandoned" "a-forgotten" "0"]
        IDEM doubt ABORT f a-forgotten => 1
        IDEM doubt BEGIN f a 500 HOLD 10 KEEP SLIDING NAME first => ["acquired"]
        "#,
    );
    let counters = world.node.counters();
    assert_eq!(
        (
            counters.idem(IdemMetric::SlidingLimited),
            counters.memory_refusals()
        ),
        (3, 0)
    );

    check_in(&mut world, "!restart");
    limit(&mut world, 4 << 20, EvictionPolicy::NoEviction);
    assert!(!request(&mut world, "first", 400_000));
    check_in(&mut world, "FLUSHALL => OK");
    assert!(request(&mut world, "first", 400_000));
}

#[test]
fn at_the_limit_only_the_largest_name_is_refused() {
    let mut world = World::new();
    limit(&mut world, 1 << 20, EvictionPolicy::NoEviction);
    assert!((0..500).all(|number| request(&mut world, "small", number)));
    let count = fill(&mut world, "large", 1000);
    assert!((501..1200).contains(&count), "{count}");
    assert!(request(&mut world, "small", 500));
}

/// A month at 200 requests per second with `maxmemory 1gb`, both divided by `scale`. One request in a thousand fails, and all
/// do for one hour. The successful ones are left out, because their results move to the disk.
fn refuses_no_request_for_a_month(scale: u64) {
    let mut world = World::new();
    limit(&mut world, (1 << 30) / scale, EvictionPolicy::NoEviction);
    let outage = 20 * DAY..20 * DAY + HOUR;
    let (mut number, mut peak_bytes) = (0, 0);
    while world.now < 30 * DAY {
        world.now += scale * if outage.contains(&world.now) { 5 } else { 5000 };
        number += 1;
        assert!(
            request(&mut world, "shop POST /payments", number),
            "request {number}"
        );
        if number % 100 == 0 {
            remove_expired(&mut world);
            peak_bytes = peak_bytes.max(world.node.keyspace().sliding_usage().bytes);
        }
    }
    let expired = world.node.take_expired_pending().sliding.count;
    println!("{number} requests failed, {expired} expired, and the peak was {peak_bytes} bytes");
    assert!(number * scale > 1_200_000 && expired * scale > 1_100_000);
    assert!(peak_bytes * scale > 250 << 20);
}

#[test]
fn a_small_month_refuses_no_request() {
    refuses_no_request_for_a_month(40);
}

#[test]
#[ignore = "slow"]
fn gate_a_month_refuses_no_request() {
    refuses_no_request_for_a_month(1);
}

proptest! {
    #![proptest_config(seeded(64))]

    #[test]
    fn a_client_that_keeps_retrying_never_runs_twice(
        pauses in prop::collection::vec(prop_oneof![10..2 * HOUR, WEEK - 2 * HOUR..WEEK], 1..30),
    ) {
        let mut world = World::new();
        check_in(&mut world, FAILED);
        for pause in pauses {
            world.now += pause;
            remove_expired(&mut world);
            prop_assert_eq!(world.line(RETRY).text(), ABANDONED);
        }
        world.now += WEEK + HOUR + 1;
        prop_assert_eq!(world.line(RETRY).text(), r#"["acquired"]"#);
        prop_assert_eq!(world.node.take_expired_pending().sliding.count, 1);
    }
}
