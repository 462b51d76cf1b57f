//! A busy log delays writes without side effects. A full log refuses writes, and reads continue at the log time.

use idem_engine::Retry;
use idem_protocol::Lsn;

use crate::support::{Mode, World, check_in};

fn snapshot_of(
    world: &World,
) -> (
    usize,
    Lsn,
    String,
    u64,
    idem_engine::Session,
    idem_engine::Counters,
) {
    let digest = format!(
        "{:?}",
        idem_engine::digest::digest(world.node.keyspace(), world.node.log_time())
    );
    let node = &world.node;
    (
        world.log.len(),
        node.appended(),
        digest,
        node.log_time().get(),
        world.session.clone(),
        *node.counters(),
    )
}

/// A delayed command is not written or counted. Its retry uses the time of the retry.
#[test]
fn waiting_leaves_no_trace() {
    let mut world = World::new();
    check_in(
        &mut world,
        r#"
        @1000
        SET s v PX 100 => OK
        HSET h f v => 1
        IDEM p BEGIN f a 5000 => ["acquired"]
        SET dead v PX 5 => OK
        "#,
    );
    world.now = 1050;
    world.log.mode = Mode::Wait;
    let before = snapshot_of(&world);
    let writes = [
        "SET x 1",
        "SET s 1 GET",
        "DEL s h",
        "PEXPIRE s 1000",
        "PERSIST s",
        "HSET h g 1",
        "FLUSHDB",
        "FLUSHALL",
        "IDEM n BEGIN f a 10",
        "IDEM p COMPLETE f a r",
        "IDEM p ABORT f a",
        // These reads find an expired key and need a Clock record.
        "GET dead",
        "KEYS *",
    ];
    for line in writes {
        let result = world.line(line);
        assert_eq!(result.outcome, Err(Retry::Later), "{line}");
        assert_eq!(result.reply, None, "{line}");
        assert!(snapshot_of(&world) == before, "{line} left a trace");
    }
    // Commands that write nothing are not delayed.
    check_in(
        &mut world,
        r#"
        GET s => "v"
        IDEM p BEGIN f b 10 => ["pending"]
        IDEM p COMPLETE f b r => 0
        "#,
    );
    world.now = 1060;
    world.log.mode = Mode::Granted;
    check_in(
        &mut world,
        "IDEM n BEGIN f a 10 => [\"acquired\"] ~ idem n 1070 pending\nGET dead => nil ~ nothing",
    );
}

/// Covers a log that reports its stall through `can_write`, and one that only refuses reservations.
#[test]
fn without_space_the_log_time_is_now() {
    for reports_stall in [true, false] {
        let mut world = World::new();
        check_in(
            &mut world,
            r#"
            @1000
            IDEM p BEGIN f a 100 => ["acquired"]
            IDEM c BEGIN f a 100 => ["acquired"]
            IDEM c COMPLETE f a r => 1
            HSET h f v => 1
            PEXPIRE h 100 => 1
            SET s v => OK
            "#,
        );
        world.log.mode = Mode::NoSpace;
        world.log.reports_stall = reports_stall;
        // The deadlines have passed, but no reply may reveal that without a record.
        check_in(
            &mut world,
            r#"
            @9000
            IDEM p BEGIN f b 100 => ["pending"] ~ nothing
            IDEM p BEGIN g b 100 => ["conflict"]
            IDEM c BEGIN f b 100 => ["completed" "r"]
            IDEM c COMPLETE f a r => 1 ~ nothing
            IDEM p COMPLETE f b r => 0
            IDEM p COMPLETE f a r => -MISCONF
            IDEM p ABORT f a => -MISCONF ~ nothing
            IDEM n BEGIN f a 100 => -MISCONF ~ nothing
            IDEM n INSPECT => nil
            HGET h f => "v"
            EXISTS p c h s n => 4
            PTTL h => 100
            SET s w => -MISCONF ~ nothing
            SET s w NX => nil
            DEL s => -MISCONF
            DEL n => 0
            FLUSHALL => -MISCONF
            GET s => "v"
            !sync
            !tick
            DBSIZE => 4
            SET s v EX 0 => -ERR invalid expire time
            "#,
        );
        assert_eq!(world.node.log_time().get(), 1000);
        world.log.mode = Mode::Granted;
        check_in(
            &mut world,
            r#"
            GET h => nil ~ clock
            IDEM p BEGIN g b 100 => ["acquired"] ~ idem p 9100 pending
            IDEM c COMPLETE f a r => 0 ~ nothing
            SET s w => OK
            "#,
        );
    }
}

/// MISCONF reveals that the command would have written.
#[test]
fn misconf_waits_like_a_read() {
    let mut world = World::new();
    world.line("SET k v");
    let end = world.node.appended();
    world.log.mode = Mode::NoSpace;
    let refused = world.line("SET k v XX");
    assert!(refused.text().starts_with("-MISCONF"));
    assert_eq!(refused.depends_on, end);
}

/// A multi-key command reserves once. A record over the size limit is refused without effects.
#[test]
fn one_reservation_for_one_command() {
    let mut world = World::new();
    check_in(
        &mut world,
        r#"
        SET a 1 => OK
        SET b 1 => OK
        SET c 1 => OK
        DEL a b x c => 3 ~ all of (delete a, delete b, delete c)
        "#,
    );
    let half = vec![0; 256 << 20];
    let result = world.run(&[b"SET", &half, &half]);
    assert!(
        result.text().starts_with("-ERR the command needs 536870952"),
        "{}",
        result.text()
    );
    assert!(result.written.is_empty());
    check_in(&mut world, "EXISTS h => 0");
}
