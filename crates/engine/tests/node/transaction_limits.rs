//! Transactions at the limits of log space, memory, record size and reply size.

use idem_engine::digest::digest;
use idem_engine::{EvictionPolicy, Retry};

use crate::memory::{full, limit};
use crate::support::{Mode, World, check_in};

fn digest_of(world: &World) -> String {
    format!("{:?}", digest(world.node.keyspace(), world.node.log_time()))
}

#[test]
fn a_busy_or_full_log_runs_no_command_of_a_transaction() {
    let mut world = World::new();
    check_in(
        &mut world,
        "SET k 1 => OK\n MULTI => OK\n SET k 2 => QUEUED\n INCR k => QUEUED",
    );
    let before = (digest_of(&world), world.node.appended(), world.session.clone());
    world.log.mode = Mode::Wait;
    assert_eq!(world.line("EXEC").outcome, Err(Retry::Later));
    assert_eq!(
        before,
        (digest_of(&world), world.node.appended(), world.session.clone())
    );
    world.log.mode = Mode::Granted;
    check_in(&mut world, "EXEC => [OK 3] ~ all of (put k 0 2, put k 0 3)");

    check_in(&mut world, "MULTI => OK\n SET k 5 => QUEUED");
    let before = (digest_of(&world), world.node.appended());
    world.log.mode = Mode::NoSpace;
    check_in(
        &mut world,
        "EXEC => -EXECABORT Transaction discarded because of: MISCONF ~ nothing",
    );
    assert_eq!(before, (digest_of(&world), world.node.appended()));
    // A transaction that writes nothing still runs.
    world.log.reports_stall = false;
    check_in(
        &mut world,
        "MULTI => OK\n GET k => QUEUED\n EXEC => [\"3\"]\n MULTI => OK\n DEL none => QUEUED\n EXEC => [0]",
    );
    world.log.reports_stall = true;
    check_in(
        &mut world,
        "MULTI => OK\n SET k 5 => -MISCONF\n EXEC => -EXECABORT\n GET k => \"3\"",
    );
}

/// Reads and deletions still run.
#[test]
fn full_memory_refuses_a_transaction_as_a_whole() {
    const KEYS: &str = "SET s value => OK\n IDEM p BEGIN f A 100000 => [\"acquired\"]";
    check_in(
        &mut full(KEYS, EvictionPolicy::NoEviction),
        r#"
        MULTI => OK
        SET s 1 => -OOM command not allowed when used memory > 'maxmemory'.
        DEL s => QUEUED
        EXEC => -EXECABORT Transaction discarded because of previous errors. ~ nothing
        GET s => "value"
        MULTI => OK
        GET s => QUEUED
        IDEM p ABORT f A => QUEUED
        DEL s => QUEUED
        EXEC => ["value" 1 1]
        "#,
    );
    // Memory fills up between queueing and EXEC.
    let mut world = World::new();
    check_in(&mut world, "SET s value PX 100000 => OK");
    check_in(&mut world, "MULTI => OK\n SET s 1 => QUEUED\n SET t 1 => QUEUED");
    world.sync();
    let used = world.node.used_bytes();
    limit(&mut world, used - 1, EvictionPolicy::NoEviction);
    check_in(
        &mut world,
        "EXEC => -EXECABORT Transaction discarded because of: OOM ~ nothing\n GET s => \"value\"\n GET t => nil",
    );
    // An eviction is a separate record before the transaction's.
    limit(&mut world, used - 1, EvictionPolicy::VolatileTtl);
    check_in(&mut world, "MULTI => OK\n SET t 1 => QUEUED\n GET s => QUEUED");
    let result = world.line("EXEC");
    assert_eq!(
        (result.text().as_str(), result.written.len()),
        ("[OK nil]", 2),
        "{result:?}"
    );
}

#[test]
fn queued_commands_and_watches_are_bounded() {
    let mut world = World::new();
    world.node.limit_transactions(10_000);
    check_in(&mut world, "MULTI => OK");
    let value = vec![b'v'; 3000];
    for _ in 0..2 {
        assert_eq!(world.run(&[b"SET", b"k", &value]).text(), "QUEUED");
    }
    assert!(world.session.memory_bytes() >= 6000);
    let refused = world.run(&[b"SET", b"k", &vec![b'v'; 9000]]).text();
    assert!(
        refused.starts_with("-ERR the transaction has more than 10000 bytes"),
        "{refused}"
    );
    assert_eq!(
        world.session.memory_bytes(),
        0,
        "a failed transaction frees its queue"
    );
    check_in(&mut world, "EXEC => -EXECABORT\n GET k => nil");

    let keys: Vec<Vec<u8>> = (0..70_000)
        .map(|number| format!("k{number}").into_bytes())
        .collect();
    let watch: Vec<&[u8]> = std::iter::once(&b"WATCH"[..])
        .chain(keys.iter().map(Vec::as_slice))
        .collect();
    assert!(
        world
            .run(&watch)
            .text()
            .starts_with("-ERR a connection can watch")
    );
    assert_eq!(world.run(&watch[..60_000]).text(), "OK");
    assert!(world.session.memory_bytes() > 1_000_000);
    assert_eq!(world.line("UNWATCH").text(), "OK");
    assert_eq!(world.session.memory_bytes(), 0);
}

/// The bound counts an overhead for each key, so a few million short keys exceed it.
#[test]
fn a_bound_over_the_record_limit_aborts_before_the_first_command() {
    let mut world = World::new();
    world.node.limit_transactions(1 << 30);
    check_in(&mut world, "MULTI => OK\n SET done 1 => QUEUED");
    let mut delete: Vec<&[u8]> = vec![b"k"; 1_000_000];
    delete[0] = b"DEL";
    for _ in 0..8 {
        assert_eq!(world.run(&delete).text(), "QUEUED");
    }
    let result = world.line("EXEC");
    assert!(
        result.text().starts_with("-EXECABORT") && result.text().contains("bytes of the log"),
        "{result:?}"
    );
    assert!(result.written.is_empty());
    check_in(&mut world, "EXEC => -ERR EXEC without MULTI\n GET done => nil");
}

/// A node in MULTI whose queued replies leave less than 1 MiB of the 48 MiB limit.
fn near_the_reply_limit() -> World {
    let mut world = World::new();
    world.run(&[b"SET", b"big", &vec![b'v'; 1 << 20]]);
    world.line("MULTI");
    for _ in 0..47 {
        world.line("GET big");
    }
    world
}

#[test]
fn a_command_over_the_reply_limit_fails_and_is_not_applied() {
    let mut world = near_the_reply_limit();
    for line in ["SET big small GET", "INCR after", "EXISTS big"] {
        world.line(line);
    }
    let result = world.line("EXEC");
    assert_eq!(result.written, ["all of (put after 0 1)"]);
    let replies = result.reply.as_ref().unwrap().as_items().unwrap();
    assert_eq!(replies[46].as_bytes().unwrap().len(), 1 << 20);
    assert!(replies[47].as_error().unwrap().contains("replies too large"));
    assert_eq!((replies[48].as_int(), replies[49].as_int()), (Some(1), Some(1)));
}

#[test]
fn too_many_oversized_replies_fail_the_remaining_commands() {
    let mut world = near_the_reply_limit();
    for _ in 0..1024 {
        world.line("GET big");
    }
    world.line("INCR after");
    let result = world.line("EXEC");
    assert_eq!(
        (result.depends_on, result.written.len()),
        (world.node.appended(), 0)
    );
    assert_eq!(world.node.counters().errors.total(), 1025);
}

#[test]
fn a_replay_inside_a_transaction_needs_no_memory_or_log_space() {
    let mut world = World::new();
    for line in [
        "SELECT 1",
        "IDEM k BEGIN f a 1000",
        "SELECT 0",
        "MULTI",
        "SELECT 1",
        "IDEM k BEGIN f b 1000",
    ] {
        world.line(line);
    }
    limit(&mut world, 1, EvictionPolicy::NoEviction);
    world.log.mode = Mode::NoSpace;
    world.now = 5000;
    check_in(&mut world, r#"EXEC => [OK ["pending"]] ~ nothing"#);
}
