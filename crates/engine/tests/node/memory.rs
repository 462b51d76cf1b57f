//! The memory limit: which commands are refused, and how memory is freed. `eviction` tests the choice of keys.

use std::collections::BTreeMap;

use idem_engine::digest::digest;
use idem_engine::{EvictionPolicy, MemoryLimit, Retry};
use idem_protocol::wal::{DeleteReason, Record};
use proptest::prelude::*;

use crate::support::{Mode, World, check_in, seeded};

pub(crate) const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";

pub(crate) fn limit(world: &mut World, bytes: u64, policy: EvictionPolicy) {
    let limit = MemoryLimit {
        bytes,
        policy,
        ..MemoryLimit::default()
    };
    world.node.limit_memory(limit);
}

/// Runs `script`, then sets the limit just below the memory in use.
pub(crate) fn full(script: &str, policy: EvictionPolicy) -> World {
    let mut world = World::new();
    check_in(&mut world, script);
    world.sync();
    let used = world.node.used_bytes();
    limit(&mut world, used - 1, policy);
    world
}

/// The keys that were evicted, in order, each with its database.
pub(crate) fn evicted(world: &World, first: usize) -> Vec<(u8, Vec<u8>)> {
    world
        .log
        .records(first)
        .filter_map(|raw| match raw.decode() {
            Ok(Record::Delete {
                reason: DeleteReason::Evicted,
                key,
            }) => Some((raw.db, key.to_vec())),
            _ => None,
        })
        .collect()
}

const SOME_KEYS: &str = r#"
    @1000
    IDEM p BEGIN f A 100000 => ["acquired"]
    IDEM c BEGIN f A 100000 => ["acquired"]
    IDEM c COMPLETE f A r => 1
    ONCE o 100000 => 1
    LIMIT l 1 100000 => 0
    SET s value => OK
    HSET h f v => 1
"#;

/// The log would delay any reservation, so an immediate OOM shows that none was attempted.
#[test]
fn noeviction_refuses_only_writes() {
    let mut world = full(SOME_KEYS, EvictionPolicy::NoEviction);
    world.log.mode = Mode::Wait;
    for line in [
        "IDEM new BEGIN f A 1000",
        "ONCE new 1000",
        "LIMIT new 1 1000",
        "LIMIT l 2 1000",
        "SET s other",
        "SET new value",
        "INCR counter",
        "HSET h g v",
    ] {
        let result = world.line(line);
        assert_eq!(result.text(), OOM, "{line}");
        assert!(result.written.is_empty(), "{line}");
    }
    check_in(
        &mut world,
        r#"
        IDEM p BEGIN f B 1000 => ["pending"] ~ nothing
        IDEM p BEGIN g B 1000 => ["conflict"] ~ nothing
        IDEM c BEGIN f B 1000 => ["completed" "r"] ~ nothing
        IDEM c COMPLETE f A r => 1 ~ nothing
        IDEM c COMPLETE f A other => 0 ~ nothing
        IDEM p COMPLETE g A r => 0 ~ nothing
        ONCE o 1000 => 0 ~ nothing
        LIMIT l 1 1000 => nil ~ nothing
        SET s other NX => nil ~ nothing
        GET s => "value" ~ nothing
        HGET h f => "v" ~ nothing
        SET s => -ERR wrong number
        IDEM s BEGIN f A 1000 => -WRONGTYPE ~ nothing
        "#,
    );
    world.log.mode = Mode::Granted;
    check_in(
        &mut world,
        r"
        IDEM p ABORT f A => 1 ~ idem p 101000 aborted
        PEXPIRE s 1000 => 1
        PERSIST s => 1
        DEL s => 1
        IDEM new BEGIN f A 1000 => [\x22acquired\x22]
        "
        .replace("\\x22", "\"")
        .as_str(),
    );
    assert_eq!(world.node.counters().evicted_keys, 0);
}

#[test]
fn complete_may_exceed_the_memory_limit() {
    for policy in [EvictionPolicy::NoEviction, EvictionPolicy::VolatileTtl] {
        for script in [
            "IDEM p COMPLETE f A r => 1",
            "IDEM p ABORT f A => 1",
            "MULTI => OK\nIDEM p COMPLETE f A r => QUEUED\nEXEC => [1]",
            "MULTI => OK\nIDEM p ABORT f A => QUEUED\nEXEC => [1]",
        ] {
            let mut world = full(SOME_KEYS, policy);
            check_in(&mut world, script);
            assert_eq!(world.node.counters().evicted_keys, 0);
            if policy == EvictionPolicy::NoEviction && script.contains("COMPLETE") {
                check_in(&mut world, &format!("IDEM new BEGIN f A 1000 => {OOM} ~ nothing"));
            }
        }
    }
}

/// OOM for a BEGIN reveals that the old record has expired, so the reply waits for a Clock record.
#[test]
fn a_refusal_depends_on_what_it_reveals() {
    let mut world = full(
        r#"
        @1000
        IDEM k BEGIN f A 100 => ["acquired"]
        SET s value => OK
        "#,
        EvictionPolicy::NoEviction,
    );
    let result = world.line("IDEM k BEGIN f B 100");
    assert_eq!(result.text(), "[\"pending\"]");
    world.now = 1200;
    let result = world.line("IDEM k BEGIN f B 100");
    assert_eq!(
        (result.text().as_str(), result.written.as_slice()),
        (OOM, ["clock".to_owned()].as_slice())
    );
    assert_eq!(result.depends_on, world.node.appended());
}

/// With memory and log both full, `noeviction` gives OOM. `volatile-ttl` gives MISCONF, because eviction needs the log.
#[test]
fn precedence_of_oom_and_misconf() {
    for reports_stall in [false, true] {
        let mut world = full(SOME_KEYS, EvictionPolicy::NoEviction);
        world.log.mode = Mode::NoSpace;
        world.log.reports_stall = reports_stall;
        check_in(
            &mut world,
            &format!("SET new value => {OOM} ~ nothing\nDEL s => -MISCONF ~ nothing"),
        );
        limit(&mut world, 1, EvictionPolicy::VolatileTtl);
        check_in(
            &mut world,
            "SET new value => -MISCONF ~ nothing\nGET s => \"value\" ~ nothing",
        );
        world.log.mode = Mode::Wait;
        world.log.reports_stall = false;
        let result = world.line("SET new value");
        assert_eq!((result.outcome, result.written.len()), (Err(Retry::Later), 0));
        assert_eq!(world.node.counters().evicted_keys, 0);
    }
}

#[test]
fn expired_keys_are_removed_before_oom_or_eviction() {
    for policy in [EvictionPolicy::NoEviction, EvictionPolicy::VolatileTtl] {
        let mut world = World::new();
        world.now = 1000;
        for key in 0..200 {
            world.line(&format!("SET short{key} value PX 100"));
        }
        world.line("SET s value");
        world.sync();
        let used = world.node.used_bytes();
        limit(&mut world, used - 1, policy);
        world.now = 5000;
        check_in(&mut world, "GET short1 => nil ~ clock");
        world.sync();
        check_in(&mut world, "SET t value => OK ~ put t 0 value");
        assert_eq!(world.node.counters().evicted_keys, 0);
    }
}

/// Memory that waits to be freed lazily does not count against the limit.
#[test]
fn a_flush_makes_room_at_once() {
    let mut world = World::new();
    for key in 0..20_000 {
        world.line(&format!("SET key{key} value"));
    }
    world.sync();
    let used = world.node.used_bytes();
    limit(&mut world, used - 1, EvictionPolicy::NoEviction);
    check_in(&mut world, &format!("SET new value => {OOM}\nFLUSHALL => OK"));
    world.sync();
    check_in(&mut world, "SET new value => OK");
}

#[test]
fn a_node_starts_with_more_data_than_the_limit() {
    let mut world = World::new();
    for key in 0..1000 {
        world.line(&format!("SET key{key} value PX 9000"));
    }
    let log = world.log.prefix(world.node.appended());
    let bytes = world.node.used_bytes() / 2;
    let mut world = World::open(log, 2000);
    limit(&mut world, bytes, EvictionPolicy::NoEviction);
    check_in(
        &mut world,
        &format!("GET key7 => \"value\"\nSET key7 other => {OOM}\nDEL key7 => 1"),
    );
    limit(&mut world, bytes, EvictionPolicy::VolatileTtl);
    while world.line("SET new value").outcome == Err(Retry::Later) {
        world.sync();
    }
    world.sync();
    assert!(world.node.used_bytes() <= bytes + 200);
}

#[derive(Clone, Debug)]
enum MemoryAction {
    Run(String),
    Advance(u64),
    Sync,
    Tick,
}

fn steps() -> impl Strategy<Value = Vec<MemoryAction>> {
    let key = || 0..40_u32;
    let step = prop_oneof![
        6 => (key(), 1..300_usize).prop_map(|(k, n)| MemoryAction::Run(format!("SET s{k} {}", "v".repeat(n)))),
        4 => (key(), 1..3000_u32).prop_map(|(k, t)| MemoryAction::Run(format!("SET t{k} value PX {t}"))),
        4 => (key(), 1..3000_u32).prop_map(|(k, t)| MemoryAction::Run(format!("IDEM i{k} BEGIN f o {t}"))),
        2 => (key(), 0..300_usize).prop_map(|(k, n)| MemoryAction::Run(format!("IDEM i{k} COMPLETE f o r{}", "r".repeat(n)))),
        1 => key().prop_map(|k| MemoryAction::Run(format!("IDEM i{k} ABORT f o"))),
        2 => (key(), key()).prop_map(|(k, f)| MemoryAction::Run(format!("HSET h{k} f{f} value"))),
        2 => (key(), 1..3000_u32).prop_map(|(k, t)| MemoryAction::Run(format!("LIMIT l{k} 3 {t}"))),
        1 => key().prop_map(|k| MemoryAction::Run(format!("DEL s{k} t{k}"))),
        2 => key().prop_map(|k| MemoryAction::Run(format!("GET s{k}"))),
        1 => (0..3_u8).prop_map(|db| MemoryAction::Run(format!("SELECT {db}"))),
        1 => Just(MemoryAction::Run("FLUSHDB".to_owned())),
        4 => (0..500_u64).prop_map(MemoryAction::Advance),
        6 => Just(MemoryAction::Sync),
        4 => Just(MemoryAction::Tick),
    ];
    proptest::collection::vec(step, 1..200)
}

proptest! {
    #![proptest_config(seeded(120))]

    /// Under every policy, memory exceeds the limit by at most one command. Refused commands change nothing. Only
    /// eligible keys are evicted. The log replays to the same state.
    #[test]
    fn limits_hold(steps in steps(), policy in 0..EvictionPolicy::ALL.len(), idem_evictable in any::<bool>(), kilobytes in 20..140_u64) {
        let policy = EvictionPolicy::ALL[policy].1;
        let mut world = World::new();
        world.now = 1000;
        let bytes = kilobytes * 1024;
        world.node.limit_memory(MemoryLimit { bytes, policy, idem_evictable });
        for step in steps {
            match step {
                MemoryAction::Run(line) => run(&mut world, &line, bytes, policy, idem_evictable)?,
                MemoryAction::Advance(ms) => world.now += ms,
                MemoryAction::Sync => world.sync(),
                MemoryAction::Tick => _ = world.tick(),
            }
        }
        let end = world.log.ends().last().copied().expect("there are records");
        let replayed = world.state_at(end);
        let time = world.node.log_time();
        prop_assert_eq!(digest(world.node.keyspace(), time), digest(replayed.node.keyspace(), time));
        if policy == EvictionPolicy::NoEviction {
            prop_assert_eq!(world.node.counters().evicted_keys, 0);
        }
    }
}

fn run(
    world: &mut World,
    line: &str,
    bytes: u64,
    policy: EvictionPolicy,
    idem_evictable: bool,
) -> Result<(), TestCaseError> {
    let before = world.node.used_bytes();
    let first = world.log.len();
    // Per key: whether it has a deadline, whether it is an IDEM record.
    let mut kinds = BTreeMap::new();
    for db in 0..3_u8 {
        world.node.keyspace().scan(db, 0, usize::MAX, &mut |entry| {
            kinds.insert(
                (db, entry.key().to_vec()),
                (entry.deadline().is_some(), entry.is_idem()),
            );
        });
    }
    let grows = ["SET", "IDEM", "HSET", "LIMIT"]
        .iter()
        .any(|name| line.starts_with(name))
        && !line.ends_with("ABORT f o")
        && !line.contains("COMPLETE");
    let result = world.line(line);
    let gone = evicted(world, first);
    for key in &gone {
        let (has_deadline, is_idem) = kinds[key];
        prop_assert!(idem_evictable || !is_idem, "{line} evicted a record of IDEM");
        prop_assert!(
            has_deadline && policy == EvictionPolicy::VolatileTtl,
            "{line} evicted {key:?}"
        );
    }
    let wrote_itself = result.written.iter().filter(|record| *record != "clock").count() > gone.len();
    if result.text() == OOM {
        prop_assert!(before > bytes && !wrote_itself, "{line}: {:?}", result.written);
    } else if result.outcome == Err(Retry::Later) {
        prop_assert!(before > bytes && !gone.is_empty() && !wrote_itself);
    } else if grows && wrote_itself && gone.is_empty() && before > bytes {
        // Removing expired keys must have freed the memory.
        prop_assert!(
            world.node.counters().expired_keys > 0,
            "{line} wrote over the limit"
        );
    }
    if grows {
        // A value of 300 bytes, and the first wheel and tables of a database.
        prop_assert!(
            world.node.used_bytes() <= before.max(bytes) + 40_000,
            "{line}: {before} to {}",
            world.node.used_bytes()
        );
    }
    Ok(())
}
