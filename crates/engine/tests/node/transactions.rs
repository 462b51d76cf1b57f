//! Queueing, WATCH, and the equivalence of a transaction with its commands run one by one.

use idem_engine::Session;
use proptest::prelude::*;

use crate::support::{World, check, check_in};

#[test]
fn queueing() {
    check(
        r#"
        EXEC => -ERR EXEC without MULTI
        DISCARD => -ERR DISCARD without MULTI
        MULTI => OK ~ nothing
        MULTI => -ERR MULTI calls can not be nested
        WATCH k => -ERR WATCH inside MULTI is not allowed
        SET k 1 => QUEUED ~ nothing
        INCR k => QUEUED
        GET k => QUEUED
        EXEC => [OK 2 "2"] ~ all of (put k 0 1, put k 0 2)
        EXEC => -ERR EXEC without MULTI
        MULTI => OK
        EXEC => [] ~ nothing
        MULTI => OK
        SET k 9 => QUEUED
        DISCARD => OK ~ nothing
        MULTI => OK
        SET k 9 => QUEUED
        EXEC now => -EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command ~ nothing
        EXEC => -ERR EXEC without MULTI
        GET k => "2"
        "#,
    );
}

/// An error while queueing aborts the transaction. An error during EXEC affects only its command.
#[test]
fn errors() {
    for refused in ["NOSUCH", "GET", "SET k", "CLIENT NOSUCH", "IDEM k NOSUCH"] {
        let mut world = World::new();
        check_in(&mut world, "MULTI => OK\n SET a 1 => QUEUED");
        assert!(world.line(refused).text().starts_with('-'), "{refused}");
        check_in(
            &mut world,
            r#"
            SET b 1 => QUEUED
            EXEC => -EXECABORT Transaction discarded because of previous errors. ~ nothing
            GET a => nil
            MULTI => OK
            SET a 1 => QUEUED
            EXEC => [OK]
            "#,
        );
    }
    check(
        r#"
        MULTI => OK
        SET k text => QUEUED
        INCR k => QUEUED
        HSET k f v => QUEUED
        IDEM k BEGIN f a 1000 => QUEUED
        SELECT 99 => QUEUED
        SET k2 v => QUEUED
        EXEC => [OK -ERR value is not an integer or out of range -WRONGTYPE Operation against a key holding the wrong kind of value -WRONGTYPE Operation against a key holding the wrong kind of value -ERR DB index is out of range OK] ~ all of (put k 0 text, put k2 0 v)
        "#,
    );
}

#[test]
fn idem_once_and_limit_inside() {
    check(
        r#"
        @1000
        MULTI => OK
        IDEM k BEGIN f a 5000 => QUEUED
        IDEM k BEGIN f a 5000 => QUEUED
        IDEM k COMPLETE f a done => QUEUED
        IDEM k BEGIN f b 9000 => QUEUED
        IDEM k BEGIN g b 9000 => QUEUED
        IDEM k INSPECT => QUEUED
        IDEM p BEGIN f a 10 => QUEUED
        IDEM p ABORT f a => QUEUED
        IDEM p INSPECT => QUEUED
        ONCE o 100 => QUEUED
        ONCE o 100 => QUEUED
        LIMIT l 2 1000 => QUEUED
        LIMIT l 2 1000 => QUEUED
        LIMIT l 2 1000 => QUEUED
        PTTL k => QUEUED
        DBSIZE => QUEUED
        EXEC => [["acquired"] ["pending"] 1 ["completed" "done"] ["conflict"] ["state" "completed" "fingerprint" "f" "owner" "a" "deadline_ms" 6000 "ttl_ms" 5000 "result_bytes" 4] ["acquired"] 1 nil 1 0 1 0 nil 5000 3]
        IDEM k BEGIN f x 1 => ["completed" "done"]
        !restart
        IDEM k BEGIN f x 1 => ["completed" "done"]
        "#,
    );
}

#[test]
fn session_changes_apply_during_and_after_a_transaction() {
    check(
        r#"
        SET k zero => OK
        MULTI => OK
        SELECT 3 => QUEUED
        SET k three => QUEUED
        FLUSHDB => QUEUED
        DBSIZE => QUEUED
        SET k again => QUEUED
        KEYS * => QUEUED
        SELECT 0 => QUEUED
        GET k => QUEUED
        SELECT 3 => QUEUED
        EXEC => [OK OK OK 0 OK ["k"] OK "zero" OK] ~ all of (put k 0 three, flushdb, put k 0 again)
        GET k => "again"
        "#,
    );
}

#[test]
fn hashes_inside() {
    check(
        r#"
        HSET h a 1 b 2 c 3 => 3
        SET s x => OK
        MULTI => OK
        HSET h b two d 4 => QUEUED
        HSET h a again => QUEUED
        HGET h e => QUEUED
        PEXPIRE h 1000 => QUEUED
        HGETALL h => QUEUED
        TYPE h => QUEUED
        DEL h => QUEUED
        EXISTS h => QUEUED
        HSET h z 1 => QUEUED
        PTTL h => QUEUED
        HGETALL h => QUEUED
        DEL s => QUEUED
        HSET s f v => QUEUED
        SCAN 0 MATCH h => QUEUED
        SCAN 0 MATCH s => QUEUED
        DBSIZE => QUEUED
        EXEC => [1 0 nil 1 ["a" "again" "b" "two" "c" "3" "d" "4"] hash 1 0 1 -1 ["z" "1"] 1 1 ["0" ["h"]] ["0" ["s"]] 2]
        HGETALL h => ["z" "1"]
        TYPE s => hash
        "#,
    );
}

#[test]
fn watching() {
    // (command before WATCH, another client's command before EXEC, whether EXEC runs)
    let cases = [
        ("SET k 1", "GET k", true),
        ("SET k 1", "SET k 1", false),
        ("SET k 1", "SET other 1", true),
        ("SET k 1", "DEL k", false),
        ("SET k 1", "EXPIRE k 100", false),
        ("SET k 1", "SET k 2 NX", true),
        ("SET k 1", "FLUSHALL", false),
        ("SET k 1", "FLUSHDB", false),
        ("DEL k", "FLUSHALL", true),
        ("DEL k", "SET k 1", false),
        ("DEL k", "DEL k", true),
        ("HSET k f v", "HSET k f v", false),
        ("HSET k f v", "HGET k f", true),
        ("HSET k f v", "HSET k f w", false),
        ("IDEM k BEGIN f a 1000", "IDEM k BEGIN f b 1000", true),
        ("IDEM k BEGIN f a 1000", "IDEM k COMPLETE f a r", false),
        ("IDEM k BEGIN f a 1000", "IDEM k ABORT f a", false),
        ("SET k 1", "DEL x k", false),
        ("SET k 1", "LATER", true),
        ("SET k 1 PX 50", "LATER", false),
        ("SET k 1 PX 5", "LATER", false),
        ("DEL k", "LATER", true),
    ];
    for (before, between, runs) in cases {
        let mut world = World::new();
        world.now = 1000;
        world.line(before);
        let mut other = Session::default();
        check_in(&mut world, "WATCH none k k => OK ~ nothing");
        if between == "LATER" {
            world.now += 50;
        } else {
            std::mem::swap(&mut world.session, &mut other);
            world.line(between);
            std::mem::swap(&mut world.session, &mut other);
        }
        check_in(&mut world, "MULTI => OK\n SET done 1 => QUEUED");
        let expected = if runs { "[OK]" } else { "nil" };
        let result = world.line("EXEC");
        assert_eq!(result.text(), expected, "{before}; {between}");
        if !runs {
            assert_eq!(result.depends_on, world.node.appended(), "{before}; {between}");
        }
        // EXEC always removes the watches.
        check_in(&mut world, "SET k 5 => OK\n MULTI => OK\n EXEC => []");
    }
    for forget in ["UNWATCH", "DISCARD"] {
        let mut world = World::new();
        check_in(&mut world, "SET k 1 => OK\n WATCH k => OK");
        if forget == "DISCARD" {
            world.line("MULTI");
        }
        world.line(forget);
        check_in(&mut world, "SET k 2 => OK\n MULTI => OK\n EXEC => []");
    }
}

#[test]
fn a_key_that_expired_before_watch_does_not_abort() {
    let mut world = World::new();
    world.now = 1000;
    check_in(&mut world, "SET k 1 PX 10 => OK\n @1010\n WATCH k => OK");
    world.sync();
    world.now = 5000;
    world.tick();
    check_in(&mut world, "MULTI => OK\n SET a 1 => QUEUED\n EXEC => [OK]");
}

#[test]
fn discarding_frees_the_queue_and_the_watches() {
    let mut world = World::new();
    check_in(&mut world, "WATCH a b => OK\n MULTI => OK\n SET a 1 => QUEUED");
    let mut session = std::mem::take(&mut world.session);
    world.node.discard_transaction(&mut session);
    assert_eq!((session.queued(), session.memory_bytes()), (None, 0));
}

#[test]
fn readers_and_watchers_see_the_transaction_record() {
    let mut world = World::new();
    check_in(&mut world, "SET short v PX 5 => OK\n !sync\n WATCH b => OK");
    let watcher = std::mem::take(&mut world.session);
    check_in(&mut world, "MULTI => OK\n SET a 1 => QUEUED\n SET b 1 => QUEUED");
    let end = world.line("EXEC").depends_on;
    assert_eq!(
        (world.node.appended(), world.line("GET a").depends_on),
        (end, end)
    );
    world.session = watcher;
    check_in(
        &mut world,
        "MULTI => OK\n EXEC => nil\n MULTI => OK\n GET b => QUEUED",
    );
    assert_eq!(world.line("EXEC").depends_on, end);
    check_in(
        &mut world,
        "@10\n MULTI => OK\n GET short => QUEUED\n EXEC => [nil] ~ clock",
    );
}

/// Commands on a few keys of all types, with deadlines that pass during the run.
fn command() -> impl Strategy<Value = String> {
    let key = || prop_oneof![Just("a"), Just("b"), Just("c")];
    let field = || prop_oneof![Just("f"), Just("g"), Just("h")];
    prop_oneof![
        (key(), 0..20_u8).prop_map(|(k, v)| format!("SET {k} {v}")),
        (key(), 1..60_u8).prop_map(|(k, ms)| format!("SET {k} {ms} PX {ms}")),
        key().prop_map(|k| format!("SET {k} x GET")),
        key().prop_map(|k| format!("SET {k} y KEEPTTL")),
        key().prop_map(|k| format!("GET {k}")),
        key().prop_map(|k| format!("INCR {k}")),
        (key(), key()).prop_map(|(k, l)| format!("DEL {k} {l}")),
        (key(), key()).prop_map(|(k, l)| format!("MGET {k} {l}")),
        (key(), 1..60_u8).prop_map(|(k, ms)| format!("PEXPIRE {k} {ms}")),
        key().prop_map(|k| format!("PEXPIRE {k} -1")),
        key().prop_map(|k| format!("PERSIST {k}")),
        key().prop_map(|k| format!("PTTL {k}")),
        key().prop_map(|k| format!("TYPE {k}")),
        (key(), field(), 0..9_u8).prop_map(|(k, f, v)| format!("HSET {k} {f} {v}")),
        (key(), field(), field()).prop_map(|(k, f, g)| format!("HSET {k} {f} 1 {g} 2")),
        (key(), field()).prop_map(|(k, f)| format!("HGET {k} {f}")),
        (key(), 1..60_u8).prop_map(|(k, ms)| format!("IDEM {k} BEGIN f a {ms}")),
        key().prop_map(|k| format!("IDEM {k} COMPLETE f a r")),
        key().prop_map(|k| format!("IDEM {k} ABORT f a")),
        key().prop_map(|k| format!("IDEM {k} INSPECT")),
        (key(), 1..60_u8).prop_map(|(k, ms)| format!("ONCE {k} {ms}")),
        (key(), 1..60_u8).prop_map(|(k, ms)| format!("LIMIT {k} 2 {ms} SLIDING WITHRETRY")),
        Just("DBSIZE".to_owned()),
        Just("FLUSHDB".to_owned()),
        (0..2_u8).prop_map(|db| format!("SELECT {db}")),
        Just("FLUSHALL".to_owned()),
    ]
}

/// Runs a command. Unordered replies are sorted.
fn normalized_reply(command: &str, world: &mut World) -> String {
    let text = world.line(command).text();
    if command.starts_with("KEYS") || command.starts_with("HGETALL") {
        let mut words: Vec<&str> = text.split([' ', '[', ']']).collect();
        words.sort_unstable();
        return words.join(" ");
    }
    text
}

/// The observable state of all keys.
fn state(world: &mut World) -> Vec<String> {
    let mut found = Vec::new();
    for db in ["0", "1"] {
        for query in [format!("SELECT {db}"), "KEYS *".to_owned(), "DBSIZE".to_owned()] {
            found.push(normalized_reply(&query, world));
        }
        for key in ["a", "b", "c"] {
            for query in ["TYPE", "GET", "HGETALL", "PTTL"] {
                found.push(normalized_reply(&format!("{query} {key}"), world));
            }
        }
    }
    found
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    /// One node runs the commands singly and another runs them in transactions. Replies and state must match, also
    /// after recovery.
    #[test]
    fn a_transaction_does_what_its_commands_do(
        batches in proptest::collection::vec((proptest::collection::vec(command(), 0..12), 0..40_u64), 1..8)
    ) {
        let mut single = World::new();
        let mut batched = World::new();
        let mut has_results = false;
        for (mut commands, later) in batches {
            // DBSIZE may count an expired result until the log proves that its file is dead. EXEC appends that proof last.
            has_results |= commands.iter().any(|command| command.contains("COMPLETE"));
            commands.retain(|command| !(has_results && command == "DBSIZE"));
            single.now += later;
            batched.now += later;
            let replies: Vec<String> = commands.iter().map(|command| single.line(command).text()).collect();
            prop_assert_eq!(batched.line("MULTI").text(), "OK");
            for command in &commands {
                prop_assert_eq!(batched.line(command).text(), "QUEUED");
            }
            let result = batched.line("EXEC");
            prop_assert_eq!(result.text(), format!("[{}]", replies.join(" ")), "{:?}", commands);
            prop_assert!(result.written.len() <= 1, "one record: {:?}", result.written);
            let db = single.session.db;
            prop_assert_eq!(state(&mut single), state(&mut batched));
            single.line(&format!("SELECT {db}"));
            batched.line(&format!("SELECT {db}"));
        }
        let log = batched.log.prefix(batched.node.appended());
        let mut again = World::open(log, batched.now);
        prop_assert_eq!(state(&mut again), state(&mut batched));
    }
}
