//! Every reply depends on all the records that it reveals.
//!
//! Method: run random commands while the disk lags randomly. For each read, recover a node from the log truncated at
//! the reply's lsn, with the earliest possible clock. That node must give the same reply, because any later crash keeps
//! at least this prefix.

use idem_engine::Log;
use idem_protocol::Lsn;
use proptest::prelude::*;

use crate::support::{World, check_in, parse, seeded};

#[derive(Clone, Debug)]
enum ReplyAction {
    Run(String),
    /// Advance the clock by this many milliseconds.
    Advance(u64),
    /// Advance the written and synced lsns by these thousandths of their lag.
    Progress(u64, u64),
    Tick,
}

fn command() -> impl Strategy<Value = String> {
    let key = || prop_oneof![Just("a"), Just("b"), Just("c")];
    let word = || prop_oneof![Just("x"), Just("y")];
    let ttl = || 1..30_u64;
    prop_oneof![
        3 => (key(), word()).prop_map(|(k, v)| format!("SET {k} {v}")),
        3 => (key(), word(), ttl()).prop_map(|(k, v, t)| format!("SET {k} {v} PX {t}")),
        1 => (key(), word()).prop_map(|(k, v)| format!("SET {k} {v} NX")),
        1 => (key(), word()).prop_map(|(k, v)| format!("SET {k} {v} XX KEEPTTL GET")),
        2 => key().prop_map(|k| format!("DEL {k} c")),
        2 => (key(), ttl()).prop_map(|(k, t)| format!("PEXPIRE {k} {t} NX")),
        1 => key().prop_map(|k| format!("PERSIST {k}")),
        3 => (key(), word(), word()).prop_map(|(k, f, v)| format!("HSET {k} {f} {v}")),
        2 => (key(), word(), word(), ttl()).prop_map(|(k, f, o, t)| format!("IDEM {k} BEGIN {f} {o} {t}")),
        4 => (key(), word(), ttl()).prop_map(|(k, o, t)| format!("IDEM {k} BEGIN x {o} 60 HOLD {t}")),
        2 => (key(), word()).prop_map(|(k, o)| format!("IDEM {k} BEGIN x {o} 60 RETRYABLE")),
        2 => (key(), word(), word(), word()).prop_map(|(k, f, o, r)| format!("IDEM {k} COMPLETE {f} {o} {r}")),
        1 => (key(), word(), word()).prop_map(|(k, f, o)| format!("IDEM {k} ABORT {f} {o}")),
        1 => Just("FLUSHDB".to_owned()),
        1 => Just("FLUSHALL".to_owned()),
        1 => prop_oneof![Just("SELECT 0"), Just("SELECT 1")].prop_map(str::to_owned),
        4 => key().prop_map(|k| format!("GET {k}")),
        2 => key().prop_map(|k| format!("EXISTS {k} a b")),
        2 => key().prop_map(|k| format!("TYPE {k}")),
        1 => key().prop_map(|k| format!("STRLEN {k}")),
        2 => (key(), word()).prop_map(|(k, f)| format!("HGET {k} {f}")),
        1 => key().prop_map(|k| format!("HGETALL {k}")),
        2 => key().prop_map(|k| format!("PTTL {k}")),
        2 => key().prop_map(|k| format!("IDEM {k} INSPECT")),
        2 => Just("SCAN 0 COUNT 100".to_owned()),
    ]
}

fn steps() -> impl Strategy<Value = Vec<ReplyAction>> {
    let step = prop_oneof![
        10 => command().prop_map(ReplyAction::Run),
        3 => prop_oneof![4 => 0..12_u64, 1 => 250..600_u64].prop_map(ReplyAction::Advance),
        3 => (0..=1000_u64, 0..=1000_u64).prop_map(|(w, s)| ReplyAction::Progress(w, s)),
        2 => Just(ReplyAction::Tick),
    ];
    proptest::collection::vec(step, 1..70)
}

/// Removes the remaining TTL from a reply, because it depends on the clock.
fn without_ttl(line: &str, text: &str) -> String {
    if line.starts_with("PTTL") {
        return if text.starts_with('-') {
            text.to_owned()
        } else {
            "some time".to_owned()
        };
    }
    match text.find("\"ttl_ms\"") {
        Some(from) => format!(
            "{}{}",
            &text[..from],
            &text[text.find("\"result_bytes\"").expect("after it")..]
        ),
        None => text.to_owned(),
    }
}

/// The record boundary at or below a share of the way from `from` to `to`.
fn part_way(world: &World, from: Lsn, to: Lsn, share: u64) -> Lsn {
    let wanted = from.plus(to.bytes_since(from) * share / 1000);
    world
        .log
        .ends()
        .into_iter()
        .rev()
        .find(|end| *end <= wanted)
        .map_or(from, |end| end.max(from))
}

fn replies_reveal_only_what_they_depend_on(steps: Vec<ReplyAction>) -> Result<(), TestCaseError> {
    let mut world = World::new();
    world.sync();
    let opened = world.node.appended();
    world.now = 100;
    for step in steps {
        match step {
            ReplyAction::Advance(ms) => world.now += ms,
            ReplyAction::Tick => _ = world.tick(),
            ReplyAction::Progress(written, synced) => {
                let written = part_way(&world, world.node.written(), world.node.appended(), written);
                let synced = part_way(
                    &world,
                    world.node.synced(),
                    written.max(world.node.synced()),
                    synced,
                );
                world.node.progress(written, synced);
            }
            ReplyAction::Run(line) => {
                let db = world.session.db;
                let barrier = world.node.barrier();
                let result = world.line(&line);
                if line.starts_with("SELECT") {
                    prop_assert_eq!(result.depends_on, Lsn::ZERO);
                    continue;
                }
                prop_assert!(
                    result.depends_on >= opened,
                    "{} depends on at least the EpochStart",
                    line
                );
                if result.written.iter().any(|record| record != "clock") {
                    // A write's reply depends on its own record.
                    prop_assert_eq!(result.depends_on, world.node.appended(), "{}", line);
                    continue;
                }
                let mut recovered = world.state_at(result.depends_on);
                recovered.session.db = db;
                let again = recovered.line(&line);
                prop_assert_eq!(
                    without_ttl(&line, &again.text()),
                    without_ttl(&line, &result.text()),
                    "{}",
                    line
                );
                prop_assert!(again.written.is_empty(), "{} found nothing new to write", line);
                // A read waits only for a record above the barrier.
                if result.depends_on > barrier && !line.starts_with("SCAN") {
                    let ends = world.log.ends();
                    let before = ends
                        .into_iter()
                        .rev()
                        .find(|end| *end < result.depends_on)
                        .expect("the log starts with an EpochStart");
                    prop_assert!(before >= barrier);
                }
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(seeded(300))]

    #[test]
    fn every_reply_waits_for_what_it_reveals(steps in steps()) {
        replies_reveal_only_what_they_depend_on(steps)?;
    }
}

/// Checks for each command whether its reply must wait.
fn check_waits(world: &mut World, table: &[(&str, bool)]) {
    for (line, waits) in table {
        let result = world.line(line);
        let barrier = world.node.barrier();
        assert_eq!(
            result.depends_on > barrier,
            *waits,
            "{line} answered {}",
            result.text()
        );
    }
}

/// Reads wait only for keys with unsynced changes.
#[test]
fn stable_keys_do_not_wait() {
    let mut world = World::new();
    check_in(
        &mut world,
        r#"
        @1000
        SET old v => OK
        HSET oldhash f v => 1
        IDEM oldidem BEGIN f a 5000 => ["acquired"]
        SET removed v => OK
        !sync
        SET new v => OK
        DEL removed => 1
        HSET newhash f v => 1
        IDEM newidem BEGIN f a 5000 => ["acquired"]
        "#,
    );
    check_waits(
        &mut world,
        &[
            ("GET old", false),
            ("GET missing", false),
            ("GET oldhash", false),
            ("IDEM old BEGIN f a 5", false),
            ("IDEM oldidem BEGIN f b 5", false),
            ("IDEM oldidem BEGIN g b 5", false),
            ("IDEM oldidem COMPLETE f b r", false),
            ("IDEM missing ABORT f b", false),
            ("EXPIRE old 10 XX", false),
            ("SET old v NX", false),
            ("DEL missing", false),
            ("TTL oldhash", false),
            // Values, misses, errors and refusals all reveal state that a crash could undo.
            ("GET new", true),
            ("GET removed", true),
            ("GET newhash", true),
            ("HGET new f", true),
            ("IDEM new BEGIN f a 5", true),
            ("IDEM newidem BEGIN f b 5", true),
            ("IDEM newidem BEGIN g b 5", true),
            ("IDEM newidem COMPLETE f b r", true),
            ("IDEM removed ABORT f b", true),
            ("IDEM removed INSPECT", true),
            ("SET new v NX", true),
            ("EXPIRE new 10 XX", true),
            ("DEL removed", true),
            ("EXISTS old removed", true),
            ("EXISTS old missing", false),
            ("SCAN 0", true),
            ("DBSIZE", true),
        ],
    );
    world.sync();
    check_waits(
        &mut world,
        &[
            ("GET new", false),
            ("GET removed", false),
            ("SCAN 0", false),
            ("DBSIZE", false),
        ],
    );
    // FLUSHDB affects every key of its own database only.
    check_in(&mut world, "SELECT 1 => OK\nFLUSHDB => OK");
    check_waits(&mut world, &[("GET anything", true)]);
    check_in(&mut world, "SELECT 0 => OK");
    check_waits(&mut world, &[("GET anything", false)]);
    check_in(&mut world, "FLUSHALL => OK");
    check_waits(&mut world, &[("GET anything", true)]);
    world.sync();
    check_waits(&mut world, &[("GET anything", false)]);
}

/// A repeated COMPLETE that finds its result in flight waits for it, although it writes nothing.
#[test]
fn a_repeated_complete_waits_for_the_first() {
    let mut world = World::new();
    check_in(
        &mut world,
        "@1000\nIDEM k BEGIN f a 5000 => [\"acquired\"]\n!sync\nIDEM k COMPLETE f a r => 1",
    );
    let end = world.node.appended();
    assert_eq!(world.line("IDEM k COMPLETE f a r").depends_on, end);
    assert_eq!(world.line("IDEM k BEGIN f b 5").depends_on, end);
}

#[test]
fn reads_depend_on_at_least_the_epoch_start() {
    let mut world = World::new();
    let opened = world.log.appended();
    assert_eq!(world.line("GET k").depends_on, opened);
    assert_eq!(world.node.barrier(), opened);
    assert_eq!(parse("GET \"a b\"").len(), 2);
}
