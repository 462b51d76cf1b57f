//! The value of the fencing token. The simulator and the tests of shards check it across failovers and moves.

use crate::support::{World, check, check_in};

#[test]
fn a_grant_has_its_own_time_and_a_repeat_has_the_time_of_the_log() {
    check(
        r#"
        @1000
        IDEM k BEGIN f a 5000 RETRYABLE FENCE => ["acquired" "1000"]
        @1500
        IDEM k BEGIN f a 5000 RETRYABLE FENCE => ["acquired" "1000"] ~ nothing
        MULTI => OK
        IDEM j BEGIN f a 5000 RETRYABLE FENCE => QUEUED
        IDEM j BEGIN f a 5000 RETRYABLE FENCE => QUEUED
        EXEC => [["acquired" "1500"] ["acquired" "1500"]]
        @6000
        IDEM k BEGIN f b 5000 FENCE => ["acquired" "6000"]
        "#,
    );
}

#[test]
fn a_repeat_waits_for_the_record_that_has_its_time() {
    let mut world = World::new();
    check_in(
        &mut world,
        "@1000\nIDEM k BEGIN f a 5000 => [\"acquired\"]\n!sync\n@1200\nSET other v => OK\n@1300",
    );
    let reply = world.line("IDEM k BEGIN f a 5000 RETRYABLE FENCE");
    assert_eq!(reply.text(), r#"["acquired" "1200"]"#);
    let mut restarted = World::open(world.log.prefix(reply.depends_on), 0);
    check_in(
        &mut restarted,
        "IDEM k ABORT f a => 1\nIDEM k BEGIN f b 5000 FENCE => [\"acquired\" \"1200\"]",
    );
}

#[test]
fn a_time_beyond_the_token_acquires_nothing() {
    check(
        r#"
        @4398046511103
        IDEM k BEGIN f a 5000 FENCE => ["acquired" "4398046511103"]
        @4398046511104
        IDEM j BEGIN f a 5000 FENCE => -ERR FENCE needs a time below 2^42 ms ~ nothing
        IDEM j BEGIN f a 5000 => ["acquired"]
        "#,
    );
}
