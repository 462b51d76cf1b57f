//! The exact times of KEEP and AGE, and their effect on the memory limit and the reports. The contract's cases have the replies.

use idem_engine::counters::IdemMetric;
use idem_engine::{EvictionPolicy, MemoryLimit};

use crate::memory::{OOM, evicted, full};
use crate::support::{World, check_in};

const KEPT: u64 = (1 << 48) - 1;

fn check(script: &str) -> World {
    let mut world = World::new();
    check_in(&mut world, script);
    world
}

#[test]
fn the_ttl_counts_from_the_end_of_the_attempt() {
    check(&format!(
        r#"
        @1000
        IDEM done BEGIN f a 500 HOLD 10 KEEP => ["acquired"] ~ idem done {KEPT} pending
        IDEM early BEGIN f a 500 HOLD 10 KEEP => ["acquired"]
        IDEM late BEGIN f a 500 HOLD 10 KEEP => ["acquired"]
        IDEM done EXTEND f a TTL 600 => 1 ~ nothing
        @1009
        IDEM early ABORT f a => 1 ~ idem early {KEPT} aborted
        @1010
        IDEM late ABORT f a => 1 ~ idem late 1510 released
        @9000
        IDEM done COMPLETE f a r => 1 ~ idem done 9500 completed
        "#
    ));
}

#[test]
fn the_abort_of_a_takeover_releases_the_key_although_the_first_attempt_had_no_keep() {
    check(
        r#"
        @1000
        IDEM k BEGIN f a 500 HOLD 10 => ["acquired"]
        @1010
        IDEM k BEGIN f b 500 HOLD 10 KEEP REPEAT 500 => ["acquired"]
        IDEM k ABORT f b => 1 ~ idem k 1510 released
        "#,
    );
}

#[test]
fn a_forgotten_record_is_held_until_one_hold_after_the_horizon() {
    let world = check(
        r#"
        @1000
        HORIZON SET 0 => OK
        @1049
        HORIZON => 49 ~ nothing
        IDEM new BEGIN f a 5000 HOLD 50 KEEP AGE 49 => ["acquired"]
        IDEM k BEGIN f a 5000 HOLD 50 KEEP AGE 50 => ["pending"] ~ idem k 6049 pending
        @1050
        IDEM k BEGIN f b 5000 HOLD 50 KEEP AGE 51 => ["abandoned" "a-forgotten" "1050"] ~ clock
        @2000
        IDEM j BEGIN f a 5000 HOLD 50 KEEP AGE 1001 => ["abandoned" "a-forgotten" "2000"] ~ idem j 7000 pending
        "#,
    );
    let counters = world.node.counters();
    assert_eq!(counters.idem(IdemMetric::InDoubt), 2);
    assert_eq!(counters.idem(IdemMetric::Pending), 1);
    assert_eq!(counters.idem(IdemMetric::Abandoned), 2);
}

/// A restore brings an abandoned record back, and loses the attempt that had taken it over.
#[test]
fn repeat_waits_one_hold_after_the_horizon() {
    check(
        r#"
        @1000
        IDEM old BEGIN f a 5000 HOLD 10 KEEP => ["acquired"]
        @1100
        HORIZON SET 0 => OK
        IDEM new BEGIN f a 5000 HOLD 10 KEEP => ["acquired"]
        @1149
        IDEM new BEGIN f b 5000 HOLD 50 KEEP REPEAT 5000 => ["acquired"]
        IDEM old BEGIN f b 5000 HOLD 50 KEEP REPEAT 5000 => ["pending"]
        @1150
        IDEM old BEGIN f b 5000 HOLD 50 KEEP REPEAT 5000 => ["acquired"]
        "#,
    );
}

#[test]
fn a_doubt_ends_only_if_neither_the_stored_age_nor_the_new_one_raises_it() {
    check(
        r#"
        @10000
        HORIZON SET 0 => OK
        IDEM lost BEGIN f a 5000 HOLD 50 KEEP AGE 501 => ["pending"]
        IDEM k BEGIN f a 5000 HOLD 50 KEEP AGE 500 => ["pending"]
        IDEM aging BEGIN f a 1000 HOLD 50 KEEP AGE 500 => ["pending"]
        HORIZON SET 500 => OK
        IDEM lost BEGIN f b 5000 HOLD 50 KEEP AGE 0 => ["pending"] ~ nothing
        IDEM k BEGIN f b 5000 HOLD 50 KEEP AGE 501 => ["pending"] ~ nothing
        IDEM k BEGIN f b 5000 HOLD 50 KEEP => ["pending"] ~ nothing
        IDEM k BEGIN f b 555 HOLD 50 KEEP AGE 0 => ["pending"] ~ nothing
        IDEM k BEGIN g b 5000 HOLD 50 KEEP AGE 500 => ["conflict"] ~ nothing
        IDEM k BEGIN f b 5000 HOLD 50 KEEP AGE 0 FENCE => ["acquired" "10000"]
        IDEM k INSPECT => ["state" "pending" "fingerprint" "f" "owner" "b" "deadline_ms" 281474976710655 "ttl_ms" 281474976700655 "result_bytes" 0 "hold_until_ms" 10050 "created_ms" 9500]
        IDEM k BEGIN f c 5000 HOLD 50 KEEP AGE 500 => ["pending"] ~ nothing
        IDEM k ABORT f a-forgotten => 0
        @10401
        IDEM aging BEGIN f b 5000 HOLD 50 KEEP AGE 0 => ["abandoned" "a-forgotten" "10050"]
        "#,
    );
}

#[test]
fn the_limits_of_doubt_and_of_repeat_are_exact() {
    check(
        r#"
        @10000
        IDEM young BEGIN f a 1000 HOLD 10 KEEP AGE 900 => ["acquired"]
        IDEM old BEGIN f a 1000 HOLD 10 KEEP AGE 901 => ["abandoned" "a-forgotten" "10000"]
        @10010
        IDEM young BEGIN f b 1000 HOLD 10 KEEP REPEAT 910 => ["abandoned" "a" "10010"]
        IDEM young BEGIN f b 1000 HOLD 10 KEEP REPEAT 911 => ["acquired"]
        IDEM young ABORT f b => 1 ~ idem young 11010 released
        "#,
    );
}

#[test]
fn only_a_release_of_the_same_request_since_the_horizon_lifts_a_doubt() {
    check(
        r#"
        @9999
        IDEM early BEGIN f a 1000 HOLD 1 KEEP => ["acquired"]
        @10000
        HORIZON SET 0 => OK
        IDEM same BEGIN f a 1000 HOLD 1 KEEP => ["acquired"]
        IDEM other BEGIN f a 1000 HOLD 1 KEEP => ["acquired"]
        @10001
        IDEM early ABORT f a => 1
        IDEM same ABORT f a => 1
        IDEM other ABORT f a => 1
        IDEM early BEGIN f b 1000 HOLD 1 KEEP AGE 5 => ["abandoned" "b-forgotten" "10001"]
        IDEM other BEGIN g b 1000 HOLD 1 KEEP AGE 5 => ["abandoned" "b-forgotten" "10001"]
        IDEM same BEGIN f b 1000 HOLD 1 KEEP AGE 5 => ["acquired"]
        "#,
    );
}

#[test]
fn a_repeated_raise_writes_nothing() {
    check(
        r#"
        @10000
        HORIZON RAISE 9000 => OK
        HORIZON RAISE 9000 => OK ~ nothing
        HORIZON RAISE 8000 => OK ~ nothing
        HORIZON DOWNSINCE 0 => OK ~ nothing
        HORIZON => 1000
        "#,
    );
}

#[test]
fn the_age_counts_from_the_first_attempt_across_a_release() {
    let world = &mut World::new();
    for (script, created_ms) in [
        (
            r#"
            @1000
            IDEM k BEGIN f a 5000 HOLD 10 KEEP AGE 300 FENCE => ["acquired" "1000"]
            "#,
            700,
        ),
        (
            r#"
            @1005
            IDEM k BEGIN f a 5000 HOLD 10 KEEP FENCE RETRYABLE => ["acquired" "1000"] ~ nothing
            "#,
            700,
        ),
        (
            r#"
            @2000
            IDEM k ABORT f a => 1
            IDEM k BEGIN g b 5000 HOLD 10 KEEP FENCE => ["acquired" "2000"]
            "#,
            700,
        ),
        (
            r#"
            IDEM k ABORT g b => 1 ~ idem k 7000 released
            IDEM k BEGIN f c 5000 HOLD 10 KEEP AGE 1500 FENCE => ["acquired" "2000"]
            "#,
            500,
        ),
    ] {
        check_in(world, script);
        let record = world.line("IDEM k INSPECT").text();
        assert!(
            record.ends_with(&format!(r#""created_ms" {created_ms}]"#)),
            "{script}{record}"
        );
    }
}

#[test]
fn a_flush_and_its_horizon_are_one_record() {
    check(
        r#"
        @1000
        IDEM k BEGIN f a 5000 => ["acquired"]
        FLUSHALL => OK ~ all of (flushall, Horizon)
        FLUSHALL => OK ~ flushall
        "#,
    );
}

const EACH_KIND: &str = r#"
    @1000
    IDEM kept BEGIN f a 5000 HOLD 10 KEEP => ["acquired"]
    IDEM forgotten BEGIN f a 500 HOLD 10 KEEP AGE 500 => ["abandoned" "a-forgotten" "1000"]
    IDEM released BEGIN f a 5000 HOLD 10 KEEP => ["acquired"]
    @1010
    IDEM released ABORT f a => 1
"#;

#[test]
fn a_full_server_evicts_none_of_them_and_resumes_a_released_operation() {
    let mut world = full(EACH_KIND, EvictionPolicy::VolatileTtl);
    world.node.limit_memory(MemoryLimit {
        bytes: 1,
        policy: EvictionPolicy::VolatileTtl,
        idem_evictable: true,
    });
    check_in(
        &mut world,
        &format!(
            r#"
            IDEM new BEGIN f b 5000 HOLD 10 KEEP => {OOM} ~ nothing
            IDEM new BEGIN f b 500 HOLD 10 KEEP AGE 500 => {OOM} ~ nothing
            IDEM released BEGIN f b 5000 HOLD 10 => {OOM} ~ nothing
            IDEM released BEGIN g b 5000 HOLD 10 KEEP => ["acquired"]
            "#
        ),
    );
    assert_eq!(evicted(&world, 0), []);
}

#[test]
fn the_reports_count_each_kind_and_warn_of_no_expiry() {
    let mut world = check(EACH_KIND);
    world.tick();
    let keyspace = world.node.keyspace();
    assert_eq!(keyspace.idem_records(), 3);
    assert_eq!(keyspace.idem_pending_records(), 2);
    assert_eq!(keyspace.idem_released_records(), 1);
    let abandoned = world.node.abandoned();
    assert_eq!(
        (
            abandoned.count,
            abandoned.forgotten,
            abandoned.nearest_deadline_ms
        ),
        (2, 1, None)
    );

    world.now = 60_000;
    for _ in 0..3 {
        world.tick();
        world.sync();
    }
    let keyspace = world.node.keyspace();
    assert_eq!(keyspace.idem_records(), 1);
    assert_eq!(keyspace.idem_pending_records(), 1);
    assert_eq!(keyspace.idem_released_records(), 0);
    assert_eq!(world.node.take_expired_pending().without_keep.count, 0);
}
