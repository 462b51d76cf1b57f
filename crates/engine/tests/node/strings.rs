//! The records and barrier dependencies of string commands. `protocol/testdata/commands` compares their replies with
//! Redis.

use idem_engine::digest::digest;

use crate::support::{World, check, check_in};

#[test]
fn counters_log_the_resulting_value() {
    check(
        r#"
        @1000
        INCR n => 1 ~ put n 0 1
        INCRBY n 41 => 42 ~ put n 0 42
        INCRBY n 0 => 42 ~ nothing
        DECRBY n 0 => 42 ~ nothing
        DECRBY fresh 0 => 0 ~ put fresh 0 0
        PEXPIRE n 500 => 1
        DECR n => 41 ~ put n 1500 41
        INCRBY n 9223372036854775807 => -ERR increment or decrement would overflow ~ nothing
        INCRBY n x => -ERR value is not an integer or out of range ~ nothing
        @1500
        INCR n => 1 ~ put n 0 1
        "#,
    );
}

#[test]
fn older_forms_of_set() {
    check(
        r#"
        @1000
        SETNX k v => 1 ~ put k 0 v
        SETNX k w => 0 ~ nothing
        SETEX k 5 w => OK ~ put k 6000 w
        PSETEX k 5 w => OK ~ put k 1005 w
        SET k x GET => "w" ~ put k 0 x
        SETEX k 0 y => -ERR invalid expire time in 'setex' command ~ nothing
        PSETEX k -1 y => -ERR invalid expire time in 'psetex' command ~ nothing
        HSET h f v => 1
        SET h x GET => -WRONGTYPE ~ nothing
        SETNX h x => 0 ~ nothing
        "#,
    );
}

/// Two or more changed keys form a Transaction record. Missing keys are not logged.
#[test]
fn several_keys_are_one_record() {
    check(
        r#"
        @1000
        SET a 5 => OK
        SET b 3 => OK
        SET c 1 => OK
        SET d 1 => OK
        SET e 2 => OK
        MGET a b none => ["5" "3" nil] ~ nothing
        DEL none a none => 1 ~ delete a
        DEL b b c b => 2 ~ all of (delete b, delete c)
        UNLINK d e d => 2 ~ all of (delete d, delete e)
        UNLINK d e => 0 ~ nothing
        SET a 1 PX 10 => OK
        SET b 1 PX 10 => OK
        SET c 1 => OK
        @1010
        DEL a c => 1 ~ delete c
        DEL a b => 0 ~ nothing
        "#,
    );
}

/// A multi-key reply waits for the newest change among its keys, even if the command writes nothing.
#[test]
fn several_keys_depend_on_the_newest() {
    let mut world = World::new();
    world.line("SET a 1");
    world.sync();
    let stable = world.node.appended();
    world.line("SET b 1");
    let newest = world.node.appended();
    for (line, depends_on) in [
        ("MGET a b", newest),
        ("MGET a none", stable),
        ("EXISTS c b", newest),
        ("EXISTS a c", stable),
        ("DEL none nowhere", stable),
    ] {
        let result = world.line(line);
        assert_eq!(
            (result.depends_on, result.written.len()),
            (depends_on, 0),
            "{line}"
        );
    }
    assert_eq!(world.line("DEL a b").depends_on, world.node.appended());
}

#[test]
fn transactions_are_recovered() {
    let mut world = World::new();
    check_in(
        &mut world,
        r#"
        @1000
        SET a 1 => OK
        SET b 2 => OK
        SET c 3 => OK
        SET d 4 => OK
        PEXPIRE a 5000 => 1
        IDEM i BEGIN f o 5000 => ["acquired"]
        MULTI => OK
        SET a 5 => QUEUED
        SET e 6 => QUEUED
        EXEC => [OK OK]
        DEL b c i => 3
        "#,
    );
    let before = digest(world.node.keyspace(), world.node.log_time());
    check_in(&mut world, "!restart");
    assert_eq!(digest(world.node.keyspace(), world.node.log_time()), before);
    check_in(
        &mut world,
        r#"
        MGET a b c d e => ["5" nil nil "4" "6"]
        TTL a => -1
        IDEM i BEGIN f o 5000 => ["acquired"]
        "#,
    );
}

/// Repeating one key must not produce an unbounded reply.
#[test]
fn a_reply_of_mget_is_bounded() {
    let mut world = World::new();
    let value = vec![b'v'; 1 << 20];
    world.run(&[b"SET", b"k", &value]);
    let mut arguments: Vec<&[u8]> = vec![b"MGET"];
    arguments.extend(std::iter::repeat_n(b"k".as_slice(), 64));
    assert_eq!(world.run(&arguments).reply.unwrap().as_items().unwrap().len(), 64);
    arguments.push(b"k");
    assert!(
        world
            .run(&arguments)
            .text()
            .starts_with("-ERR the values have more than 67108864 bytes")
    );
}

/// The barrier tracks a large transaction per database. All readers of that database wait, but not those of other
/// databases.
#[test]
fn readers_wait_for_a_large_transaction() {
    let mut world = World::new();
    world.line("SET other 1");
    world.line("SELECT 1");
    world.line("SET other 1");
    world.sync();
    let stable = world.node.appended();
    let keys: Vec<Vec<u8>> = (0..1001)
        .map(|index| format!("key{index}").into_bytes())
        .collect();
    world.line("MULTI");
    for key in &keys {
        world.run(&[b"SET", key, b"v"]);
    }
    world.line("EXEC");
    let end = world.node.appended();
    for (line, depends_on) in [
        ("GET key0", end),
        ("GET key1000", end),
        ("GET other", end),
        ("SELECT 0", Default::default()),
        ("GET other", stable),
        ("GET key0", stable),
    ] {
        assert_eq!(world.line(line).depends_on, depends_on, "{line}");
    }
    world.sync();
    world.line("SELECT 1");
    assert_eq!(
        world.line("GET other").depends_on,
        end,
        "the transaction is stable now"
    );
    let mut arguments: Vec<&[u8]> = vec![b"DEL"];
    arguments.extend(keys.iter().map(Vec::as_slice));
    assert_eq!(world.run(&arguments).text(), "1001");
    arguments.extend(keys.iter().map(Vec::as_slice));
    assert_eq!(world.run(&arguments).text(), "0");
    assert_eq!(world.line("DBSIZE").text(), "1");
}
