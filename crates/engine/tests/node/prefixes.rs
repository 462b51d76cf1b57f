//! The option `key-prefixes`: its syntax, its limit and its figures.

use idem_engine::PrefixFigures;
use idem_engine::counters::IdemMetric;
use idem_engine::prefixes::{KeyPrefixes, MemoryCounts, PendingCounts};
use proptest::prelude::*;
use proptest::sample::select;

use crate::pending::{run_for, scan};
use crate::support::{World, seeded};

fn world(prefixes: &str) -> World {
    let mut world = World::new();
    world.now = 1_000_000;
    world
        .node
        .set_prefixes(prefixes.parse().expect("the list is valid"));
    world
}

fn figures<'w>(world: &'w World, name: &str) -> PrefixFigures<'w> {
    let mut all = world.node.prefix_figures();
    all.find(|figures| figures.prefix.name == name)
        .expect("the prefix is listed")
}

#[track_caller]
fn expect(world: &mut World, line: &str, part: &str) {
    let reply = world.line(line).text();
    assert!(reply.contains(part), "{line}: {reply}");
}

#[test]
fn a_backlog_in_doubt_has_its_own_limit_and_keeps_no_new_operation_out() {
    let world = &mut world("shop:=2");
    let begin =
        |key: &str, age_ms: u64| format!("IDEM shop:{key} BEGIN f o 600000 HOLD 1000 KEEP AGE {age_ms}");
    expect(world, "HORIZON SET 0", "OK");
    expect(world, &begin("old-1", 5000), r#"["pending"]"#);
    expect(world, &begin("old-2", 5000), r#"["pending"]"#);
    expect(
        world,
        &begin("old-3", 5000),
        "limit of 2 operations whose record may be lost",
    );
    expect(world, &begin("new-1", 0), "acquired");
    expect(world, &begin("new-2", 0), "acquired");
    expect(world, &begin("new-3", 0), "limit of 2 pending operations");

    // An operation whose doubt has ended is a new one.
    expect(world, "HORIZON CLEAR", "OK");
    expect(world, &begin("old-1", 5000), "limit of 2 pending operations");
    expect(world, "IDEM shop:new-1 COMPLETE f o r", "1");
    expect(world, &begin("old-1", 5000), "acquired");
    let pending = figures(world, "shop:").pending;
    assert_eq!((pending.operations, pending.forgotten), (2, 1));
}

#[test]
fn a_list_has_one_spelling_and_bad_entries_are_named() {
    for (text, shown) in [("", ""), ("b:=7,\n a:,", "*,a:,b:=7"), ("a,*=1", "*=1,a")] {
        let list: KeyPrefixes = text.parse().unwrap();
        assert_eq!(list.to_string(), shown);
        assert_eq!(shown.parse(), Ok(list));
    }
    let many: String = (0..256).map(|number| format!("{number},")).collect();
    for (text, part) in [
        ("a:*", "`a:*` is not a prefix"),
        ("a b", "`a b` is not a prefix"),
        ("é", "`é` is not a prefix"),
        ("=5", "* alone"),
        ("a=0", "`a=0`"),
        ("a=-1", "`a=-1`"),
        ("a=", "`a=`"),
        ("a=1k", "`a=1k`"),
        ("a=1,b,a", "`a` is listed twice"),
        (&many, "256 prefixes"),
        (&"a".repeat(70_000), "4096 bytes"),
    ] {
        let error = text.parse::<KeyPrefixes>().unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn running_operations_finish_above_the_limit() {
    let world = &mut world("a:=4");
    for key in ["a:1", "a:2", "a:3", "a:4"] {
        expect(
            world,
            &format!("IDEM {key} BEGIN f o 9000 HOLD 10 KEEP"),
            "acquired",
        );
    }
    world.node.set_prefixes("a:=1".parse().unwrap());
    expect(world, "IDEM a:5 BEGIN f o 9000", "OOM");
    expect(world, "IDEM a:5 BEGIN f o 9000 HOLD 10 KEEP AGE 0", "OOM");
    expect(
        world,
        "IDEM a:1 BEGIN f o 9000 HOLD 10 KEEP RETRYABLE",
        "acquired",
    );
    assert_eq!(world.line("IDEM a:1 COMPLETE f o done").text(), "1");
    expect(world, "IDEM a:1 BEGIN f p 9000", "done");

    world.now += 10;
    expect(world, "IDEM a:2 BEGIN f p 9000 HOLD 10 KEEP", "abandoned");
    assert_eq!(world.line("IDEM a:2 ABORT f o").text(), "1");
    expect(world, "IDEM a:2 BEGIN f p 9000 HOLD 10 KEEP", "acquired");
    expect(
        world,
        "IDEM a:3 BEGIN f p 9000 HOLD 10 KEEP REPEAT 9000",
        "acquired",
    );
    assert_eq!(figures(world, "a:").activity.idem(IdemMetric::Limited), 2);
    assert_eq!(world.node.counters().memory_refusals(), 0);
}

#[test]
fn no_character_in_a_key_escapes_the_limit() {
    let world = &mut world("a:=1");
    expect(world, "IDEM a:#1 BEGIN f o 9000", "acquired");
    for character in b'!'..=b'~' {
        let key = [b'a', b':', character, b'2'];
        let reply = world.run(&[b"IDEM", &key, b"BEGIN", b"f", b"o", b"9000"]).text();
        assert!(
            reply.contains("limit of 1 pending operations"),
            "{}: {reply}",
            key.escape_ascii()
        );
    }
    assert_eq!(figures(world, "a:").pending.operations, 1);
}

#[test]
fn the_limit_covers_transactions_and_all_databases() {
    let world = &mut world("a:=1");
    for line in [
        "MULTI",
        "IDEM a:1 BEGIN f o 9000",
        "SELECT 1",
        "IDEM a:2 BEGIN f o 9000",
    ] {
        world.line(line);
    }
    expect(world, "EXEC", "OOM");
    assert_eq!(figures(world, "a:").pending.operations, 1);

    let refusal = world.line("IDEM a:3 BEGIN f o 9000");
    assert!(refusal.written.is_empty());
    assert_eq!(refusal.depends_on, world.node.appended());
}

#[test]
fn a_transaction_replaces_a_result_at_the_limit() {
    let world = &mut world("a:=1");
    for line in [
        "IDEM a:1 BEGIN f o 9000",
        "IDEM a:1 COMPLETE f o old",
        "IDEM a:2 BEGIN f o 9000",
        "MULTI",
        "DEL a:1",
        "IDEM a:1 BEGIN f o 9000",
        "IDEM a:1 COMPLETE f o new",
        "IDEM a:3 BEGIN f o 9000",
        "EXEC",
    ] {
        world.line(line);
    }
    expect(world, "IDEM a:1 BEGIN f p 9000", "new");
    assert_eq!(figures(world, "a:").pending.operations, 1);
}

#[test]
fn written_bytes_and_abandoned_records_belong_to_their_prefix() {
    let world = &mut world("a:,b:");
    for (prefix, line) in [
        ("a:", "IDEM a:1 BEGIN f o 9000 HOLD 1"),
        ("b:", "IDEM b:1 BEGIN f o 9000 HOLD 1"),
        ("*", "SET \"a\\xff\" value"),
    ] {
        let start = world.node.appended().get();
        world.line(line);
        assert_eq!(
            figures(world, prefix).activity.written_bytes,
            world.node.appended().get() - start
        );
    }
    run_for(world, 2000);
    world.line("IDEM a:1 COMPLETE f o done");
    assert_eq!(
        ["a:", "b:", "*"].map(|name| figures(world, name).abandoned.count),
        [0, 1, 0]
    );

    world.node.reset_counters();
    assert_eq!(figures(world, "b:").activity, Default::default());
    assert_eq!(figures(world, "b:").pending.operations, 1);
}

/// The longest prefix comes first.
const LIMITS: [(&str, u64); 4] = [("abb", 1), ("ba", u64::MAX), ("a", 2), ("*", 1)];

fn limit_of(key: &str) -> (&'static str, u64) {
    let listed = LIMITS.into_iter().find(|(name, _)| key.starts_with(name));
    listed.unwrap_or(LIMITS[3])
}

const COMMANDS: &[&str] = &[
    "IDEM KEY BEGIN f o 2500",
    "IDEM KEY BEGIN f o 90500",
    "IDEM KEY BEGIN f o 9500 HOLD 10 KEEP",
    "IDEM KEY BEGIN f o 9500 HOLD 10 KEEP AGE 9500",
    "IDEM KEY COMPLETE f o done",
    "IDEM KEY ABORT f o",
    "SET KEY value PX 2500",
    "HSET KEY KEY value",
    "DEL KEY",
];

proptest! {
    #![proptest_config(seeded(64))]

    #[test]
    fn counts_and_refusals_agree_with_a_scan(
        commands in prop::collection::vec((prop_oneof![30 => select(COMMANDS), 1 => Just("FLUSHALL")], "[ab]{1,3}c?"), 100)
    ) {
        let world = &mut world("a=2,abb=1,ba,*=1");
        for (command, key) in commands {
            let (name, limit) = limit_of(&key);
            let is_new = world.line(&format!("EXISTS {key}")).text() == "0";
            let pending = figures(world, name).pending;
            let is_at_limit = limit <= if command.contains("AGE") { pending.forgotten } else { pending.operations };
            let must_refuse = command.contains("BEGIN") && is_new && is_at_limit;
            let reply = world.line(&command.replace("KEY", &key)).text();
            prop_assert_eq!(reply.contains("OOM"), must_refuse, "{} {}: {}", command, key, reply);

            // Each deadline falls in the middle of a second, so the ticks remove all expired records.
            run_for(world, 1000);
            let keys = scan(world, "", |_| {});
            for (name, _) in LIMITS {
                let mut expected = PendingCounts::default();
                for key in keys.iter().filter(|key| limit_of(key).0 == name) {
                    if world.line(&format!("IDEM {key} INSPECT")).text().contains("o-forgotten") {
                        expected.forgotten += 1;
                    } else {
                        expected.operations += 1;
                    }
                }
                prop_assert_eq!(figures(world, name).pending, expected, "{}", name);
                let entries = world.node.keyspace().iter().map(|(_, entry)| str::from_utf8(entry.key()).unwrap());
                let records = entries.filter(|key| limit_of(key).0 == name).count();
                prop_assert_eq!(figures(world, name).memory.records, records as u64, "{}", name);
            }
            let released = world.node.prefix_figures().map(|figures| figures.memory.released);
            prop_assert_eq!(released.sum::<u64>(), world.node.keyspace().idem_released_records());
        }
        let keys = Vec::from_iter(world.node.keyspace().iter().map(|(_, entry)| entry.key().to_vec()));
        for key in keys {
            prop_assert!(figures(world, limit_of(str::from_utf8(&key).unwrap()).0).memory.bytes > 0);
            world.run(&[b"DEL", &key]);
        }
        prop_assert!(world.node.prefix_figures().all(|figures| figures.memory == MemoryCounts::default()));
    }
}
