//! Which keys the node evicts, and how eviction affects the command that caused it.

use idem_engine::{EvictionPolicy, MemoryLimit, Retry};

use crate::memory::{OOM, evicted, full, limit};
use crate::support::{World, check_in};

#[test]
fn idem_records_are_evicted_only_with_idem_evictable() {
    let script = r#"
        IDEM held BEGIN f A 100000 HOLD 1 => ["acquired"]
        IDEM a BEGIN f A 100000 => ["acquired"]
        IDEM b BEGIN f A 100000 => ["acquired"]
        IDEM b COMPLETE f A r => 1
        IDEM c BEGIN f A 100000 => ["acquired"]
        PERSIST c => 1
    "#;
    let policy = EvictionPolicy::VolatileTtl;
    let mut world = full(script, policy);
    check_in(
        &mut world,
        &format!("IDEM new BEGIN f A 1000 => {OOM} ~ nothing\nONCE new 1000 => {OOM} ~ nothing"),
    );
    let bytes = world.node.used_bytes() - 1;
    world.node.limit_memory(MemoryLimit {
        bytes,
        policy,
        idem_evictable: true,
    });
    check_in(&mut world, "ONCE new 1000 => 1");
    assert_eq!(world.node.counters().evicted_keys, 1);
}

#[test]
fn only_keys_with_a_deadline_are_evicted() {
    let policy = EvictionPolicy::VolatileTtl;
    let mut world = full(
        "SET a value => OK\nSET b value PX 100000 => OK\nHSET h f v => 1",
        policy,
    );
    check_in(&mut world, "SET c value => OK ~ delete b; put c 0 value");
    let used = world.node.used_bytes();
    limit(&mut world, used - 1, policy);
    check_in(&mut world, &format!("SET d value => {OOM} ~ nothing"));
}

/// The writing command waits for its evictions. A miss on an evicted key waits too.
#[test]
fn replies_depend_on_evictions() {
    let mut world = full("SET a value PX 9000 => OK", EvictionPolicy::VolatileTtl);
    let first = world.log.len();
    let result = world.line("SET b value");
    assert_eq!(result.written, ["delete a", "put b 0 value"]);
    assert_eq!(evicted(&world, first), [(0, b"a".to_vec())]);
    let ends = world.log.ends();
    assert_eq!(result.depends_on, ends[first + 1]);
    let miss = world.line("GET a");
    assert_eq!((miss.text().as_str(), miss.depends_on), ("nil", ends[first]));
}

/// Otherwise, HSET could lose the other fields of its hash.
#[test]
fn a_command_does_not_evict_its_own_key() {
    let mut world = full(
        "HSET h a 1 b 2 => 2\nPEXPIREAT h 9000 => 1",
        EvictionPolicy::VolatileTtl,
    );
    check_in(
        &mut world,
        &format!("HSET h c 3 => {OOM} ~ nothing\nHGET h a => \"1\""),
    );
    let mut world = full(
        "HSET h a 1 b 2 => 2\nPEXPIREAT h 9000 => 1\nSET s value PX 9000 => OK",
        EvictionPolicy::VolatileTtl,
    );
    check_in(&mut world, "HSET h c 3 => 1 ~ delete s; hash h 9000 a=1,b=2,c=3");
    // The same name in another database is not protected.
    let mut world = full(
        "SET k value PX 9000 => OK\nSELECT 1 => OK",
        EvictionPolicy::VolatileTtl,
    );
    check_in(&mut world, "SET k other => OK ~ delete k; put k 0 other");
}

/// After a large value, many small keys must be evicted. The next write retries instead of failing.
#[test]
fn evictions_per_attempt_are_bounded() {
    let mut world = World::new();
    for key in 0..5000 {
        world.line(&format!("SET key{key} value PX 9000"));
    }
    world.sync();
    let bytes = world.node.used_bytes();
    limit(&mut world, bytes, EvictionPolicy::VolatileTtl);
    let large = vec![b'x'; 100_000];
    assert_eq!(world.run(&[b"SET", b"large", &large]).text(), "OK");
    let mut attempts = 0;
    loop {
        let result = world.line("SET small value");
        assert!(
            (1..=129).contains(&result.written.len()),
            "{} records",
            result.written.len()
        );
        world.sync();
        attempts += 1;
        if result.outcome != Err(Retry::Later) {
            assert_eq!(result.text(), "OK");
            break;
        }
    }
    assert!((5..100).contains(&attempts), "{attempts} attempts");
    assert!(world.node.used_bytes() <= bytes + 200);
}

/// The order is approximate, because each eviction samples five keys.
#[test]
fn volatile_ttl_evicts_early_deadlines_first() {
    let mut world = World::new();
    world.now = 1000;
    let keys = 2000;
    for key in 0..keys {
        world.line(&format!("SET key{key} value PX {}", 1_000_000 + key * 1000));
    }
    world.sync();
    let bytes = world.node.used_bytes();
    limit(&mut world, bytes, EvictionPolicy::VolatileTtl);
    for key in 0..keys / 2 {
        world.line(&format!("SET new{key} value"));
        world.sync();
    }
    let exist = |world: &mut World, keys: std::ops::Range<u64>| {
        keys.filter(|key| world.line(&format!("EXISTS key{key}")).text() == "1")
            .count()
    };
    let (early, late) = (
        exist(&mut world, 0..keys / 4),
        exist(&mut world, keys * 3 / 4..keys),
    );
    assert!(
        early < 80 && late > 460,
        "{early} of the first 500, {late} of the last"
    );
}

/// Three of five thousand keys are evictable. Commands get OOM until a sample finds one.
#[test]
fn rare_evictable_keys_are_eventually_found() {
    let mut world = World::new();
    for key in 0..5000 {
        world.line(&format!("IDEM i{key} BEGIN f o 100000"));
    }
    for key in 0..3 {
        world.line(&format!("SET s{key} {} PX 9000", "v".repeat(1000)));
    }
    world.sync();
    let used = world.node.used_bytes();
    for round in 1..=3 {
        limit(&mut world, used - round * 1000, EvictionPolicy::VolatileTtl);
        let commands = (1..10_000).find(|_| world.line("ONCE one 1000").text() != OOM);
        assert!(commands.is_some(), "round {round}");
        world.sync();
        assert_eq!(world.node.counters().evicted_keys, round);
        world.line("DEL one");
    }
    assert_eq!(world.node.keyspace().idem_records(), 5000);
}
