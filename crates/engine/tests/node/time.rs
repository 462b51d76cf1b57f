//! Expiry writes no records except an occasional Clock record.

use crate::support::{World, check, check_in};

#[test]
fn misses_write_at_most_one_clock_record_per_millisecond() {
    let mut world = World::new();
    check_in(
        &mut world,
        r#"
        @1000
        SET a v PX 10 => OK
        SET b v PX 10 => OK
        SET c v PX 11 => OK
        HSET h f v => 1
        PEXPIRE h 10 => 1
        @1009
        GET a => "v" ~ nothing
        @1010
        GET a => nil ~ clock
        GET a => nil ~ nothing
        GET b => nil ~ nothing
        HGETALL h => [] ~ nothing
        GET c => "v" ~ nothing
        @1011
        GET a => nil ~ nothing
        EXISTS a b c => 0 ~ clock
        TTL c => -2 ~ nothing
        @1012
        GET missing => nil ~ nothing
        GET a => nil ~ nothing
        "#,
    );
}

#[test]
fn a_write_needs_no_separate_clock_record() {
    check(
        r#"
        @1000
        SET a v PX 10 => OK
        HSET h f v => 1
        PEXPIRE h 10 => 1
        IDEM i BEGIN f a 10 => ["acquired"]
        @1010
        SET a w NX => OK ~ put a 0 w
        HSET h g w => 1 ~ hash h 0 g=w
        IDEM i BEGIN g b 10 => ["acquired"] ~ idem i 1020 pending
        HGETALL h => ["g" "w"]
        "#,
    );
}

/// Restarts from the log truncated at each reply's lsn, with the wall clock at zero.
#[test]
fn an_older_wall_clock_revives_nothing() {
    let gone = [
        "GET a",
        "IDEM i COMPLETE f o r",
        "IDEM i INSPECT",
        "EXISTS a",
        "TTL a",
        "SCAN 0 MATCH a",
        "HGET h f",
    ];
    for line in gone {
        let mut world = World::new();
        check_in(
            &mut world,
            r#"
            @1000
            SET a v PX 10 => OK
            HSET h f v => 1
            PEXPIRE h 10 => 1
            IDEM i BEGIN f o 10 => ["acquired"]
            @1010
            "#,
        );
        let reply = world.line(line);
        assert!(
            reply.depends_on == world.node.appended(),
            "{line} depends on the Clock record"
        );
        let mut restarted = World::open(world.log.prefix(reply.depends_on), 0);
        assert_eq!(restarted.now, 1010, "the clock starts at the log's time");
        assert_eq!(restarted.line(line).text(), reply.text(), "{line}");
        // Without the last record the key is live again, so the dependency is necessary.
        let shorter = world.log.ends()[world.log.len() - 2];
        let mut revived = World::open(world.log.prefix(shorter), 0);
        assert_ne!(revived.line(line).text(), reply.text(), "{line}");
    }
}

#[test]
fn a_later_miss_waits_for_an_earlier_clock_record() {
    let mut world = World::new();
    check_in(
        &mut world,
        "@1000\nSET a v PX 10 => OK\nSET b v PX 10 => OK\n!sync\n@1010\nGET a => nil ~ clock",
    );
    let clock = world.node.appended();
    world.now = 1020;
    world.line("SET other v");
    let miss = world.line("GET b");
    assert_eq!((miss.text().as_str(), miss.depends_on), ("nil", clock));
    world.sync();
    assert!(world.line("GET b").depends_on <= world.node.barrier());
}

#[test]
fn an_idle_node_frees_expired_keys_within_a_second() {
    let mut world = World::new();
    world.now = 1000;
    for index in 0..2000 {
        world.line(&format!("SET key{index} v PX 500"));
    }
    world.sync();
    let before = world.log.len();
    let mut freed_at = None;
    while world.now < 5000 {
        world.now += 100;
        // Like the server, tick again while work remains.
        loop {
            let expired = world.node.counters().expired_keys;
            let has_more = world.node.tick(world.now(), &mut world.log);
            if world.node.counters().expired_keys == expired || !has_more {
                break;
            }
        }
        if world.now < 1500 {
            assert_eq!(
                world.node.keyspace().len(0),
                2000,
                "no key is removed before its deadline"
            );
        }
        if world.node.keyspace().len(0) == 0 && freed_at.is_none() {
            freed_at = Some(world.now);
        }
        world.sync();
    }
    assert!(freed_at.unwrap() <= 2500, "{freed_at:?}");
    assert_eq!(world.node.counters().expired_keys, 2000);
    let clocks = world.log.len() - before;
    assert!((1..=3).contains(&clocks), "{clocks} Clock records");
}

/// Clock records also do not pile up while the disk is stalled.
#[test]
fn expired_keys_stay_until_the_clock_record_is_stable() {
    let mut world = World::new();
    check_in(&mut world, "@1000\nSET a v PX 10 => OK\n!sync");
    let before = world.log.len();
    for _ in 0..50 {
        world.now += 100;
        let (removed, _) = world.tick();
        assert_eq!(removed, 0);
    }
    assert_eq!(world.log.len(), before + 1, "one record waits");
    assert_eq!(world.node.keyspace().len(0), 1);
    world.sync();
    assert_eq!(world.tick().0, 1);
    assert_eq!(world.node.keyspace().len(0), 0);
}

/// One key expires every millisecond.
#[test]
fn ticks_write_at_most_one_clock_record_per_100_ms() {
    let mut world = World::new();
    world.now = 1000;
    for index in 1..3000 {
        world.line(&format!("SET key{index} v PX {index}"));
    }
    world.sync();
    let before = world.log.len();
    for _ in 0..3500 {
        world.now += 1;
        world.tick();
        world.sync();
    }
    let clocks = world.log.len() - before;
    assert!(clocks <= 36, "{clocks} Clock records in 3.5 s");
    assert_eq!(world.node.keyspace().len(0), 0);
}

#[test]
fn a_clock_behind_the_log_is_raised_to_the_log_time() {
    let mut world = World::new();
    check_in(
        &mut world,
        r#"
        @5000
        SET a v => OK
        @10
        SET b v PX 10 => OK ~ put b 5010 v
        PTTL b => 10
        IDEM i BEGIN f a 1 => ["acquired"] ~ idem i 5001 pending
        "#,
    );
    assert_eq!(world.node.log_time().get(), 5000);
}
