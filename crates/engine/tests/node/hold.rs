//! An `abandoned` reply reveals that time has passed. No restart or failover may take it back.

use idem_engine::counters::IdemMetric;
use idem_protocol::{Epoch, NodeId, UnixMs};

use crate::support::{Mode, World, check_in};

const RETRY: &str = "IDEM k BEGIN f b 5000 HOLD 50";
const ABANDONED: &str = r#"["abandoned" "a" "1010"]"#;

/// The hold of `k` has just ended, and the log does not show that yet.
fn at_end_of_hold() -> World {
    let mut world = World::new();
    world.now = 1000;
    world.line("IDEM k BEGIN f a 5000 HOLD 10");
    world.sync();
    world.now = 1010;
    world
}

#[test]
fn only_the_first_abandoned_reply_writes_a_clock_record() {
    let mut world = at_end_of_hold();
    check_in(
        &mut world,
        r#"
        @1009
        IDEM k BEGIN f b 5 HOLD 1 => ["pending"] ~ nothing
        @1010
        IDEM k BEGIN f b 5 => ["pending"] ~ nothing
        IDEM k BEGIN g b 5 HOLD 1 => ["conflict"] ~ nothing
        IDEM k BEGIN f b 5 HOLD 1 => ["abandoned" "a" "1010"] ~ clock
        @5999
        IDEM k BEGIN f b 5 HOLD 1 => ["abandoned" "a" "1010"] ~ nothing
        IDEM k COMPLETE f a r => 1 ~ idem k 6000 completed
        "#,
    );
    let counters = world.node.counters();
    assert_eq!(
        (
            counters.idem(IdemMetric::Pending),
            counters.idem(IdemMetric::Abandoned)
        ),
        (2, 2)
    );
}

#[test]
fn a_repeat_with_retryable_writes_nothing_and_is_not_counted() {
    let mut world = at_end_of_hold();
    check_in(
        &mut world,
        r#"
        @1009
        IDEM k BEGIN f a 5 HOLD 1 RETRYABLE => ["acquired"] ~ nothing
        @1010
        IDEM k BEGIN f a 5 RETRYABLE => ["pending"] ~ clock
        "#,
    );
    assert_eq!(world.node.counters().idem(IdemMetric::Acquired), 1);
}

/// Keeps only the log that the reply waited for, and sets the wall clock back to zero.
#[test]
fn the_reply_survives_a_restart_and_a_promotion() {
    for lines in [
        &[RETRY][..],
        &[RETRY, RETRY],
        &["SET other v", RETRY],
        &["MULTI", RETRY, "EXEC"],
        &["SET other v", "MULTI", RETRY, "EXEC"],
        &["MULTI", RETRY, "SET other v", "EXEC"],
    ] {
        let mut world = at_end_of_hold();
        let replies: Vec<_> = lines.iter().map(|line| world.line(line)).collect();
        let reply = replies.last().unwrap();
        assert!(reply.text().contains(ABANDONED), "{lines:?}");

        let mut restarted = World::open(world.log.prefix(reply.depends_on), 0);
        assert_eq!(restarted.line(RETRY).text(), ABANDONED, "{lines:?}");

        let mut replica = world.state_at(reply.depends_on);
        replica.now = 0;
        replica.node.demote();
        assert!(replica.line(RETRY).text().starts_with("-READONLY"));
        let epoch = Epoch { number: 2, nonce: 0 };
        assert!(
            replica
                .node
                .promote(epoch, NodeId::default(), None, UnixMs::ZERO, &mut replica.log)
        );
        assert_eq!(replica.line(RETRY).text(), ABANDONED, "{lines:?}");
    }
}

#[test]
fn on_a_full_disk_a_hold_ends_by_the_log_time() {
    for reports_stall in [true, false] {
        for (earlier, expected) in [("EXISTS k", r#"["pending"]"#), (RETRY, ABANDONED)] {
            let mut world = at_end_of_hold();
            world.line(earlier);
            world.line("MULTI");
            world.line(RETRY);
            world.log.mode = Mode::NoSpace;
            world.log.reports_stall = reports_stall;
            let script = format!("@2000\nEXEC => [{expected}] ~ nothing\n{RETRY} => {expected} ~ nothing");
            check_in(&mut world, &script);
        }
    }
}
