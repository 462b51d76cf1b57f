//! `KEYS`, `TOUCH`, `RANDOMKEY` and `OBJECT`.

use std::collections::BTreeMap;

use idem_engine::{Durability, EvictionPolicy, MemoryLimit};

use crate::support::{World, check, check_in};

#[test]
fn keys_omits_expired_keys() {
    check(
        r#"
        @1000
        KEYS * => []
        SET a 1 => OK
        SET gone 1 PX 10 => OK
        KEYS a => ["a"] ~ nothing
        KEYS g* => ["gone"]
        KEYS "" => []
        TOUCH a gone gone none => 3
        @1010
        KEYS * => ["a"] ~ clock
        TOUCH a gone => 1 ~ nothing
        SELECT 3 => OK
        KEYS * => []
        "#,
    );
}

#[test]
fn randomkey_returns_every_live_key_and_no_expired_key() {
    let mut world = World::new(Durability::Always);
    check_in(&mut world, "@1000\nRANDOMKEY => nil");
    for number in 0..20 {
        world.line(&format!("SET live{number} v"));
        world.line(&format!("SET gone{number} v PX 10"));
    }
    world.now = 1010;
    let mut counts = BTreeMap::new();
    for _ in 0..4000 {
        let result = world.line("RANDOMKEY");
        assert_eq!(
            result.depends_on,
            world.node.appended(),
            "RANDOMKEY depends on all keys"
        );
        *counts.entry(result.text()).or_insert(0_u32) += 1;
    }
    assert!(counts.keys().all(|key| key.starts_with("\"live")), "{counts:?}");
    assert_eq!(counts.len(), 20, "{counts:?}");
    // The distribution is uneven, because an expired key is replaced by its neighbour.
    assert!(
        counts.values().all(|times| (20..1200).contains(times)),
        "{counts:?}"
    );
    for number in 0..20 {
        world.line(&format!("PEXPIRE live{number} 5"));
    }
    world.now = 1015;
    assert_eq!(
        world.line("RANDOMKEY").text(),
        "nil",
        "all keys are expired but still in memory"
    );
    assert_eq!(world.node.keyspace().len(0), 40);
}

#[test]
fn randomkey_follows_its_seed() {
    let names = || {
        let mut world = World::new(Durability::Always);
        for number in 0..100 {
            world.line(&format!("SET k{number} v"));
        }
        (0..50)
            .map(|_| world.line("RANDOMKEY").text())
            .collect::<Vec<_>>()
    };
    let first = names();
    assert_eq!(first, names());
    assert!(first.iter().any(|name| *name != first[0]), "{first:?}");
}

#[test]
fn encodings() {
    check(
        r#"
        @1000
        OBJECT ENCODING k => nil
        SET k 12345678901 => OK
        OBJECT ENCODING k => "int"
        SET k 1.5 => OK
        OBJECT ENCODING k => "embstr"
        IDEM i BEGIN f o 1000 => ["acquired"]
        OBJECT ENCODING i => "embstr"
        OBJECT REFCOUNT k => 1
        OBJECT IDLETIME k => -ERR
        OBJECT FREQ k => -ERR An LFU maxmemory policy is not selected
        OBJECT NOSUCH k => -ERR unknown subcommand 'NOSUCH'. Try OBJECT HELP.
        "#,
    );
}

/// OBJECT IDLETIME itself does not count as an access.
#[test]
fn idle_time_is_tracked_under_an_lru_policy() {
    let mut world = World::new(Durability::Always);
    world.node.limit_memory(MemoryLimit {
        bytes: 1 << 30,
        policy: EvictionPolicy::AllkeysLru,
        ..MemoryLimit::default()
    });
    check_in(
        &mut world,
        r#"
        @1000
        SET a v => OK
        SET b v => OK
        OBJECT IDLETIME a => 0
        @61100
        OBJECT IDLETIME a => 60
        OBJECT IDLETIME a => 60
        TOUCH a => 1
        OBJECT IDLETIME a => 0
        OBJECT IDLETIME b => 60
        OBJECT IDLETIME none => nil
        "#,
    );
}
