//! EXTEND at exact times, and when the node lacks memory, log space or the primary's role.

use idem_engine::EvictionPolicy;
use idem_engine::counters::IdemMetric;

use crate::memory::full;
use crate::support::{Mode, World, check_in};

const BEGUN: &str = "@1000\nIDEM k BEGIN f a 5000 HOLD 100 => [\"acquired\"]";
const RENEW: &str = "IDEM k EXTEND f a HOLD 100";

fn begun() -> World {
    let mut world = World::new();
    check_in(&mut world, BEGUN);
    world.sync();
    world
}

#[test]
fn only_a_later_time_is_written_and_the_record_expires_at_its_new_deadline() {
    let mut world = begun();
    check_in(
        &mut world,
        r#"
        @1099
        IDEM k EXTEND f a HOLD 1 => 1 ~ nothing
        IDEM k EXTEND f a HOLD 4902 => 0 ~ nothing
        IDEM k EXTEND f a HOLD 2 => 1 ~ idem k 6000 pending
        IDEM k EXTEND f a TTL 4901 => 1 ~ nothing
        IDEM k EXTEND f a TTL 7901 => 1 ~ idem k 9000 pending
        @1100
        IDEM k BEGIN f b 5 HOLD 1 => ["pending"] ~ nothing
        @1101
        IDEM k EXTEND f a HOLD 100 => 0 ~ clock
        IDEM k EXTEND f a HOLD 100 => 0 ~ nothing
        IDEM k BEGIN f b 5 HOLD 1 => ["abandoned" "a" "1101"] ~ nothing
        "#,
    );
    let count = |metric| world.node.counters().idem(metric);
    assert_eq!(
        (count(IdemMetric::Extended), count(IdemMetric::RefusedExtend)),
        (4, 3)
    );
    for (now, records) in [(8000, 1), (10_000, 0)] {
        check_in(
            &mut world,
            &format!("@{now}\n!tick\n!sync\n!tick\nDBSIZE => {records}"),
        );
        assert_eq!(world.node.take_expired_pending().without_keep.count, 1 - records);
    }
}

/// Keeps only the log that the reply waited for, and sets the wall clock back to zero.
#[test]
fn no_restart_revives_a_hold_that_was_reported_as_ended() {
    for lines in [
        &[RENEW][..],
        &[RENEW, RENEW],
        &["MULTI", RENEW, "EXEC"],
        &["SET other v", RENEW],
    ] {
        let mut world = begun();
        world.now = 1100;
        let replies: Vec<_> = lines.iter().map(|line| world.line(line)).collect();
        let log = world.log.prefix(replies.last().unwrap().depends_on);
        assert_eq!(World::open(log, 0).line(RENEW).text(), "0", "{lines:?}");
    }
}

/// The node decides at the log's time then, at which the hold would need no renewal.
#[test]
fn a_full_log_confirms_no_time_that_the_record_lacks() {
    for reports_stall in [true, false] {
        let mut world = begun();
        check_in(&mut world, &format!("MULTI => OK\n{RENEW} => QUEUED"));
        world.log.mode = Mode::NoSpace;
        world.log.reports_stall = reports_stall;
        check_in(
            &mut world,
            r#"
            @1050
            EXEC => -EXECABORT Transaction discarded because of: MISCONF
            IDEM k EXTEND f a HOLD 100 => -MISCONF
            IDEM k EXTEND f a TTL 5000 => -MISCONF
            IDEM k EXTEND f a HOLD 50 => 1 ~ nothing
            @1100
            IDEM k EXTEND f a HOLD 1 => -MISCONF
            "#,
        );
    }
}

#[test]
fn the_memory_limit_refuses_no_extension_but_a_replica_refuses_all() {
    let mut world = full(BEGUN, EvictionPolicy::default());
    check_in(
        &mut world,
        r#"
        IDEM j BEGIN f a 5000 => -OOM
        IDEM k EXTEND f a HOLD 200 => 1 ~ idem k 6000 pending
        MULTI => OK
        IDEM k EXTEND f a TTL 8000 => QUEUED
        EXEC => [1]
        "#,
    );
    world.node.demote();
    check_in(&mut world, "IDEM missing EXTEND f a HOLD 1 => -READONLY");
}
