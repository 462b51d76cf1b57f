//! IDEMSCAN, the count of abandoned records, and the report of expired pending records.

use std::collections::BTreeMap;

use idem_engine::Abandoned;
use idem_protocol::Deadline;
use idem_protocol::resp::value::Value;
use idem_protocol::results::{Bucket, ListedFile};
use idem_protocol::snapshot::SnapshotItem;
use proptest::prelude::*;

use crate::support::{World, check, check_in, seeded};

const START: u64 = 1_000_000;

fn world() -> World {
    let mut world = World::new();
    world.now = START;
    world
}

/// One step. Returns the next cursor and the keys.
fn scan_step(world: &mut World, cursor: &str, options: &str) -> (String, Vec<String>) {
    let text = |value: &Value| {
        String::from_utf8(value.as_bytes().expect("a reply of IDEMSCAN").to_vec())
            .expect("a reply of IDEMSCAN")
    };
    let reply = world
        .line(&format!("IDEMSCAN {cursor} {options}"))
        .reply
        .expect("a reply of IDEMSCAN");
    let [cursor, found] = reply.as_items().expect("a reply of IDEMSCAN") else {
        panic!("{reply:?}");
    };
    let keys = found.as_items().expect("a reply of IDEMSCAN").iter();
    (
        text(cursor),
        keys.map(|found| text(found.entry(b"key").expect("a reply of IDEMSCAN")))
            .collect(),
    )
}

/// The sorted keys of a whole scan. `between` runs after each step.
pub(crate) fn scan(world: &mut World, options: &str, mut between: impl FnMut(&mut World)) -> Vec<String> {
    let mut cursor = "0".to_owned();
    let mut keys = Vec::new();
    loop {
        let (next, found) = scan_step(world, &cursor, options);
        keys.extend(found);
        if next == "0" {
            keys.sort();
            return keys;
        }
        cursor = next;
        between(world);
    }
}

#[test]
fn count_bounds_a_step_that_finds_nothing() {
    let world = &mut world();
    for number in 0..2000 {
        world.line(&format!("IDEM k{number} BEGIN f o 5000"));
    }
    let (cursor, found) = scan_step(world, "0", "MATCH other COUNT 10");
    assert!(cursor != "0" && found.is_empty());
}

#[test]
fn the_worst_pattern_ends_a_step_early_or_fails_it() {
    let world = &mut world();
    let pattern = format!("MATCH *{}b COUNT 10000", "a".repeat(1000));
    let key = |number: u8, end: char| format!("{number}{}{end}", "a".repeat(4094));
    for (number, end) in (0..8).zip("abaaaaba".chars()) {
        world.line(&format!("IDEM {} BEGIN f o 5000", key(number, end)));
    }
    let mut steps = 1;
    assert_eq!(scan(world, &pattern, |_| steps += 1), [key(1, 'b'), key(6, 'b')]);
    assert_eq!(steps, 8, "each of these keys takes the budget of a step");
    let refusal = "MATCH would compare more than 16777216 bytes";
    assert!(world.line(&format!("SCAN 0 {pattern}")).text().contains(refusal));

    // SET can put a record under a key that BEGIN refuses. Its operation still gets its answers, and a prefix still finds it.
    let record = world.line(&format!("GET {}", key(0, 'a'))).reply.unwrap();
    let long = "a".repeat(2 << 20);
    world.line("FLUSHALL");
    world.run(&[
        b"SET",
        long.as_bytes(),
        record.as_bytes().unwrap(),
        b"PX",
        b"5000",
    ]);
    for command in ["IDEMSCAN", "SCAN"] {
        assert!(
            world
                .line(&format!("{command} 0 {pattern}"))
                .text()
                .contains(refusal),
            "{command}"
        );
    }
    assert_eq!(scan(world, "MATCH aaa*", |_| {}).len(), 1);
    assert_eq!(
        world
            .run(&[b"IDEM", long.as_bytes(), b"COMPLETE", b"f", b"o", b"r"])
            .text(),
        "1"
    );
    assert!(
        world
            .run(&[b"IDEM", long.as_bytes(), b"BEGIN", b"f", b"p", b"5000"])
            .text()
            .contains("completed")
    );
}

/// Ticks as the server does. Returns the number of ticks.
pub(crate) fn run_for(world: &mut World, ms: u64) -> u64 {
    let mut ticks = 0;
    for _ in 0..ms / 100 {
        world.now += 100;
        loop {
            ticks += 1;
            let has_more = world.node.tick(world.now(), &mut world.log);
            world.sync();
            if !has_more {
                break;
            }
        }
    }
    ticks
}

fn fill(world: &mut World, keys: std::ops::Range<usize>) {
    for number in keys {
        world.line(&format!("SET filler:{number} v"));
    }
}

#[test]
fn a_scan_that_reveals_the_end_of_a_hold_logs_the_time() {
    check(
        r#"
        @1000
        IDEM k BEGIN f a 5000 HOLD 10 => ["acquired"]
        @1009
        IDEMSCAN 0 ABANDONED => ["0" []] ~ nothing
        @1010
        IDEMSCAN 0 ABANDONED MATCH other => ["0" []] ~ nothing
        IDEMSCAN 0 ABANDONED => ["0" [["key" "k" "state" "pending" "fingerprint" "f" "owner" "a" "deadline_ms" 6000 "ttl_ms" 4990 "result_bytes" 0 "hold_until_ms" 1010]]] ~ clock
        @6000
        IDEMSCAN 0 => ["0" []] ~ clock
        "#,
    );
}

#[test]
fn a_step_returns_about_a_mebibyte_of_keys() {
    let mut world = world();
    for number in 0..300 {
        world.line(&format!("IDEM {number:04096} BEGIN f o 5000"));
    }
    assert_eq!(scan_step(&mut world, "0", "COUNT 10000").1.len(), 256);
    assert_eq!(scan(&mut world, "COUNT 10000", |_| {}).len(), 300);
}

#[test]
fn a_scan_waits_for_the_records_that_it_reveals() {
    let mut world = world();
    for line in ["IDEM k BEGIN f a 5000", "IDEM k COMPLETE f a r"] {
        let end = world.line(line).depends_on;
        assert_eq!(world.line("IDEMSCAN 0").depends_on, end, "{line}");
    }
}

#[test]
fn a_scan_returns_each_lasting_record_once_while_the_table_grows() {
    for count in [1, 7, 1000, 10_000] {
        let mut world = world();
        fill(&mut world, 0..3000);
        let expected: Vec<String> = (100..400).map(|number| format!("op:{number}")).collect();
        for key in &expected {
            world.line(&format!("IDEM {key} BEGIN f o 5000"));
        }
        assert!(scan_step(&mut world, "0", &format!("COUNT {count}")).1.len() <= count);
        let mut added = 3000;
        let found = scan(&mut world, &format!("COUNT {count}"), |world| {
            fill(world, added..added + 40);
            added += 40;
        });
        assert_eq!(found, expected, "COUNT {count}");
    }
}

#[test]
fn a_pass_is_spread_over_many_ticks_and_a_resolved_record_leaves_the_count_at_once() {
    let mut world = world();
    fill(&mut world, 0..100_000);
    for number in 0..50 {
        world.line(&format!("IDEM op:{number} BEGIN f o {} HOLD 1", 600_000 + number));
    }
    world.now += 1;
    world.tick();
    assert_eq!(
        world.node.abandoned(),
        Abandoned::default(),
        "one tick did a whole pass"
    );
    assert!(run_for(&mut world, 1000) > 100_000 / 5000);
    assert_eq!(world.node.abandoned().nearest_deadline_ms, Some(START + 600_000));
    // The resolutions fall before, into and between passes.
    for number in 0..50 {
        assert_eq!(world.node.abandoned().count, 50 - number);
        let action = ["COMPLETE f o r", "ABORT f o"][usize::from(number % 2 == 0)];
        assert_eq!(world.line(&format!("IDEM op:{number} {action}")).text(), "1");
        run_for(&mut world, 100);
    }
    assert_eq!(world.node.abandoned(), Abandoned::default());
}

#[test]
fn the_records_in_files_do_not_speed_up_a_pass() {
    let mut world = world();
    fill(&mut world, 0..100_000);
    world.line("IDEM held BEGIN f o 600000 HOLD 1");
    let file = ListedFile {
        last_deadline: Deadline::NONE,
        ..ListedFile::default()
    };
    let (end, now) = (world.node.appended(), world.now());
    world.node.recover_item(end, now, 0, &SnapshotItem::File(file));
    world
        .node
        .catalog_mut()
        .set_counts(file.id, &vec![(Bucket::of(0, b""), u32::MAX)]);
    assert!(run_for(&mut world, 100) < 10);
}

#[test]
fn a_restart_reports_the_expiries_of_its_downtime_and_of_the_last_moments() {
    let mut world = world();
    world.line("IDEM early BEGIN f o 1000");
    world.line("IDEM late BEGIN f o 9000");
    world.line("IDEM during BEGIN f o 15000");
    run_for(&mut world, 2000);
    assert_eq!(
        world.node.take_expired_pending().without_keep.keys[0].bytes,
        b"early"
    );
    // No tick has seen this expiry, but the log's time has passed it.
    world.now += 7001;
    world.line("SET other write");
    for expected in [&[&b"late"[..], b"during"][..], &[]] {
        world.now += 20_000;
        check_in(&mut world, "!restart");
        run_for(&mut world, 1000);
        let keys = world.node.take_expired_pending().without_keep.keys;
        assert_eq!(
            keys.iter().map(|key| &key.bytes[..]).collect::<Vec<_>>(),
            expected
        );
    }
}

#[test]
fn the_report_of_a_mass_expiry_is_bounded() {
    let mut world = world();
    for number in 0..300 {
        world.line(&format!("IDEM {number}{} BEGIN f o 1", "k".repeat(1000)));
    }
    run_for(&mut world, 1000);
    let expired = world.node.take_expired_pending().without_keep;
    assert_eq!((expired.count, expired.keys.len()), (300, 100));
    assert!(
        expired
            .keys
            .iter()
            .all(|key| key.is_truncated && key.bytes.len() == 256)
    );
    assert_eq!(world.node.counters().idem_expired_pending, 300);
}

#[derive(Clone, Copy, Debug)]
enum PendingAction {
    Begin {
        ttl_ms: u64,
        hold_ms: Option<u64>,
    },
    Complete,
    Abort,
    Extend(u64),
    /// Time passes without a tick, so expired records stay in memory.
    Sleep(u64),
    /// Time passes in ticks, long enough for two passes.
    Run,
}

fn step() -> impl Strategy<Value = PendingAction> {
    let begin = (1_u64..9000, prop::option::weighted(0.8, 1_u64..3000)).prop_map(|(ttl_ms, hold_ms)| {
        let hold_ms = hold_ms.map(|hold_ms| hold_ms.min(ttl_ms));
        PendingAction::Begin { ttl_ms, hold_ms }
    });
    prop_oneof![
        6 => begin,
        1 => Just(PendingAction::Complete),
        1 => Just(PendingAction::Abort),
        1 => (1_u64..9000).prop_map(PendingAction::Extend),
        2 => (1_u64..3000).prop_map(PendingAction::Sleep),
        1 => Just(PendingAction::Run),
    ]
}

proptest! {
    #![proptest_config(seeded(200))]

    /// The model holds the end of the hold and the deadline of each live pending record.
    #[test]
    fn scans_and_figures_follow_a_model(steps in prop::collection::vec((0_u8..2, 0_u8..5, step()), 1..60)) {
        let mut world = world();
        let mut model = BTreeMap::new();
        let mut expired = Vec::new();
        for (db, key, step) in steps {
            let key = format!("k{key}");
            let now = world.now;
            let id = (db * 3, key.clone());
            world.line(&format!("SELECT {}", id.0));
            match step {
                PendingAction::Begin { ttl_ms, hold_ms } => {
                    let hold = hold_ms.map(|ms| format!("HOLD {ms}")).unwrap_or_default();
                    if world.line(&format!("IDEM {key} BEGIN f o {ttl_ms} {hold}")).text().contains("acquired") {
                        model.insert(id.clone(), (hold_ms.map_or(u64::MAX, |ms| now + ms), now + ttl_ms));
                    }
                }
                PendingAction::Complete | PendingAction::Abort => {
                    let action = if matches!(step, PendingAction::Abort) { "ABORT f o" } else { "COMPLETE f o r" };
                    world.line(&format!("IDEM {key} {action}"));
                    model.remove(&id);
                }
                PendingAction::Extend(ms) => {
                    world.line(&format!("PEXPIRE {key} {ms} GT"));
                    model.entry(id.clone()).and_modify(|(_, deadline)| *deadline = (now + ms).max(*deadline));
                }
                PendingAction::Sleep(ms) => world.now += ms,
                PendingAction::Run => _ = run_for(&mut world, 2000),
            }
            let now = world.now;
            if matches!(step, PendingAction::Run) {
                // The last pass began within the last second.
                let count = |at| model.values().filter(|(hold, deadline)| *hold <= at && at < *deadline).count() as u64;
                prop_assert!((0..10).any(|ticks| count(now - ticks * 100) == world.node.abandoned().count));
            }
            expired.extend(model.extract_if(.., |_, (_, deadline)| *deadline <= now).map(|(id, _)| id));
            for (options, held_until) in [("COUNT 2", u64::MAX), ("ABANDONED", now)] {
                let wanted = model.iter().filter(|((db, _), (hold, _))| *db == id.0 && *hold <= held_until);
                let wanted: Vec<String> = wanted.map(|((_, key), _)| key.clone()).collect();
                prop_assert_eq!(scan(&mut world, options, |_| {}), wanted);
            }
        }
        run_for(&mut world, 11_000);
        expired.extend(model.into_keys());
        let reported = world.node.take_expired_pending().without_keep.keys.into_iter();
        let mut reported: Vec<_> = reported.map(|key| (key.db, String::from_utf8(key.bytes).unwrap())).collect();
        expired.sort();
        reported.sort();
        prop_assert_eq!(reported, expired);
        prop_assert_eq!(world.node.abandoned(), Abandoned::default());
    }
}
