//! Recovery from a fuzzy snapshot and the log reproduces the state, even if it removes expired keys along the way.
//! A replica that receives the log reproduces it too.

use idem_engine::NotReplicated;
use idem_engine::digest::digest;
use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::wal::RawRecord;
use proptest::prelude::*;

use crate::support::{World, seeded};

#[derive(Clone, Debug)]
enum RecoveryAction {
    Run(String),
    /// Run the commands in one transaction.
    Transaction(Vec<String>),
    Advance(u64),
    /// Start or continue the snapshot.
    Snapshot,
    Tick,
}

fn command() -> impl Strategy<Value = String> {
    let key = || prop_oneof![Just("a"), Just("b"), Just("c"), Just("d")];
    let ttl = || 1..800_u64;
    prop_oneof![
        4 => (key(), ttl()).prop_map(|(k, t)| format!("SET {k} v PX {t}")),
        4 => (key(), ttl()).prop_map(|(k, t)| format!("PEXPIRE {k} {t}")),
        1 => key().prop_map(|k| format!("PERSIST {k}")),
        1 => key().prop_map(|k| format!("DEL {k}")),
        2 => (key(), ttl()).prop_map(|(k, t)| format!("IDEM {k} BEGIN f o {t}")),
        1 => (key(), ttl()).prop_map(|(k, t)| format!("IDEM {k} BEGIN f o {t} HOLD 1")),
        1 => key().prop_map(|k| format!("HSET {k} f v")),
        2 => (0..3_u8).prop_map(|db| format!("SELECT {db}")),
        1 => Just("FLUSHDB".to_owned()),
    ]
}

fn steps() -> impl Strategy<Value = Vec<RecoveryAction>> {
    let step = prop_oneof![
        16 => command().prop_map(RecoveryAction::Run),
        3 => proptest::collection::vec(command(), 1..6).prop_map(RecoveryAction::Transaction),
        4 => (0..400_u64).prop_map(RecoveryAction::Advance),
        4 => Just(RecoveryAction::Snapshot),
        2 => Just(RecoveryAction::Tick),
    ];
    proptest::collection::vec(step, 1..80)
}

proptest! {
    #![proptest_config(seeded(300))]

    /// The replica also receives every command and tick, on a clock that is an hour fast. It must append nothing.
    #[test]
    fn a_replica_appends_only_the_records_of_its_primary(steps in steps()) {
        let (mut primary, mut replica) = (World::new(), World::new());
        replica.node.demote();
        for step in steps {
            replica.now = primary.now + 3_600_000;
            let lines = match step {
                RecoveryAction::Run(line) => vec![line],
                RecoveryAction::Transaction(lines) => [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat(),
                RecoveryAction::Advance(ms) => {
                    primary.now += ms;
                    continue;
                }
                RecoveryAction::Snapshot | RecoveryAction::Tick => vec!["EXISTS a b c d".to_owned()],
            };
            for line in &lines {
                primary.line(line);
                prop_assert!(replica.line(line).written.is_empty());
            }
            primary.sync();
            primary.tick();
            prop_assert!(replica.tick().1.is_empty());
            for raw in primary.log.records(replica.log.len()) {
                prop_assert_eq!(replica.node.replicate(&raw, &mut replica.log), Ok(raw.end()));
                prop_assert_eq!(replica.node.replicate(&raw, &mut replica.log), Err(NotReplicated::OutOfOrder));
            }
            replica.sync();
            let state = |world: &World| digest(world.node.keyspace(), world.node.log_time());
            prop_assert_eq!(state(&replica), state(&primary));
        }
    }

    #[test]
    fn state_equals_snapshot_and_replay(steps in steps()) {
        let mut world = World::new();
        world.now = 1000;
        let mut cursor = SnapshotCursor::default();
        let mut items = Vec::new();
        let mut start = None;
        let mut done = false;
        for step in steps {
            match step {
                RecoveryAction::Run(line) => _ = world.line(&line),
                RecoveryAction::Transaction(lines) => {
                    world.line("MULTI");
                    lines.iter().for_each(|line| _ = world.line(line));
                    world.line("EXEC");
                }
                RecoveryAction::Advance(ms) => world.now += ms,
                RecoveryAction::Tick => {
                    world.sync();
                    world.tick();
                }
                RecoveryAction::Snapshot if !done => {
                    let (at, time) = (world.node.appended(), world.node.log_time());
                    start.get_or_insert(at);
                    // Write one item per step, so that commands interleave with the snapshot.
                    done = cursor.step(world.node.keyspace(), at, time, 1, &mut items);
                }
                RecoveryAction::Snapshot => {}
            }
        }
        while !done {
            let (at, time) = (world.node.appended(), world.node.log_time());
            start.get_or_insert(at);
            done = cursor.step(world.node.keyspace(), at, time, 1, &mut items);
        }
        let start = start.expect("the snapshot has begun");

        let mut recovered = World::new();
        recovered.node.reset();
        let mut rest = items.as_slice();
        while !rest.is_empty() {
            let raw = RawRecord::parse(rest).expect("items are records");
            recovered.node.recover(raw.lsn, raw.time, raw.db, &raw.decode().expect("items are records"));
            rest = &rest[raw.bytes.len()..];
        }
        for raw in world.log.records(0).filter(|raw| raw.lsn >= start) {
            recovered.node.recover(raw.end(), raw.time, raw.db, &raw.decode().expect("whole records"));
            recovered.node.expire_recovered(raw.time);
        }
        let time = world.node.log_time();
        prop_assert_eq!(digest(recovered.node.keyspace(), time), digest(world.node.keyspace(), time));
    }
}

#[test]
fn recovery_removes_expired_keys_without_changing_the_result() {
    let mut world = World::new();
    for index in 0..20_000_u64 {
        world.now += 1;
        world.line(&format!("SET key{index} v PX {}", 1 + index % 50));
        if index % 100 == 0 {
            world.line(&format!("SET lasting{index} v PX 10"));
            world.line(&format!("PEXPIRE lasting{index} 1000000"));
        }
    }
    let mut plain = world.state_at(world.node.appended());
    let mut expiring = World::new();
    expiring.node.reset();
    let mut peak = 0;
    for (index, raw) in world.log.records(0).enumerate() {
        expiring
            .node
            .recover(raw.end(), raw.time, raw.db, &raw.decode().unwrap());
        if index % 500 == 0 {
            expiring.node.expire_recovered(raw.time);
        }
        peak = peak.max(expiring.node.keyspace().len(0));
    }
    assert!(peak < 2000, "{peak} entries at a time");
    assert!(plain.node.keyspace().len(0) > 20_000);
    let digest = |world: &World| idem_engine::digest::digest(world.node.keyspace(), world.node.log_time());
    assert_eq!(digest(&expiring), digest(&plain));
    assert_eq!(plain.line("EXISTS lasting0 lasting19900").text(), "2");
}
