//! EXEC reserves at least the bytes that it logs.
//!
//! The in-memory log panics when a record exceeds its reservation. The tests run every write command inside transactions,
//! on short and long values, with SELECT, expiry and eviction.

use std::collections::BTreeSet;

use idem_engine::EvictionPolicy;
use idem_engine::digest::digest;
use idem_protocol::UnixMs;
use idem_protocol::command::{self, Flags};
use idem_protocol::horizon::Horizon;
use idem_protocol::resp::Args;
use proptest::prelude::*;
use proptest::sample::select;

use crate::memory::limit;
use crate::results::packed;
use crate::support::{World, seeded};

/// At least one example per write command. `$k` and `$j` are keys, `$v` is a value and `$t` is an IDEM token.
/// `$c` is a packed completed record.
const WRITES: &[&str] = &[
    "DECR $k",
    "DECRBY $k 9000000000000000000",
    "DEL $k $j",
    "EXPIRE $k 1",
    "EXPIREAT $k 1",
    "FLUSHALL",
    "FLUSHDB",
    "HORIZON CLEAR",
    "HORIZON DOWNSINCE 0",
    "HORIZON RAISE 1",
    "HORIZON SET 0",
    "IDEM $k BEGIN f o 9 HOLD 1 KEEP",
    "IDEM $k BEGIN f o 9 HOLD 1 KEEP AGE 9",
    "HSET $k f $v a 1 b 2 c 3",
    "IDEM $k ABORT $t $t",
    "IDEM $k BEGIN $t $t 30",
    "IDEM $k BEGIN $t o 9",
    "IDEM $k BEGIN f o 9 HOLD 1 KEEP SLIDING NAME $t NOTE $t",
    "IDEM $k BEGIN $t $t 30 HOLD 1",
    "IDEM $k COMPLETE $t $t $v",
    "IDEM $k EXTEND $t $t HOLD 50",
    "IDEM $k EXTEND $t $t TTL 500",
    "IDEMMERGE $k 99999999999999 $c",
    "INCR $k",
    "INCRBY $k 1",
    "LIMIT $k 9 9",
    "LIMIT $k 9 9 SLIDING",
    "LIMIT $k 9 9 TOKENS",
    "ONCE $k 9",
    "PERSIST $k",
    "PEXPIRE $k 9",
    "PEXPIREAT $k 50",
    "PSETEX $k 9 $v",
    "SET $k $v",
    "SETEX $k 1 $v",
    "SETNX $k $v",
    "UNLINK $k $j",
];

/// The states that a key can be in before a transaction.
const SETUPS: &[&str] = &[
    "DEL $k",
    "SET $k $c",
    "SET $k $c PX 20",
    "SET $k $v PX 20",
    "SET $k -9000000000000000000",
    "HSET $k f $v n -9000000000000000000",
    "IDEM $k BEGIN $t $t 20",
    "IDEM $k BEGIN $t $t 100 HOLD 1",
    "IDEM $k BEGIN $t $t 100 HOLD 1 KEEP SLIDING NAME $t NOTE $t",
];

/// Commands that change which state a later write meets.
const CONTEXT: &[&str] = &["SELECT 0", "SELECT 1", "SELECT 99", "GET $k"];

fn expand(template: &str, long_key: bool, value_bytes: usize) -> String {
    let keys = ["k".to_owned(), "k".repeat(300)];
    template
        .replace("$k", &keys[usize::from(long_key)])
        .replace("$j", &keys[usize::from(!long_key)])
        .replace("$v", &format!("\"{}\"", "v".repeat(value_bytes)))
        .replace("$c", &packed(&"v".repeat(value_bytes)))
        .replace("$t", &"t".repeat(128))
}

/// Runs a transaction and returns whether it logged a Transaction record.
fn exec(world: &mut World, lines: &[String]) -> bool {
    world.line("MULTI");
    for line in lines {
        world.line(line);
    }
    loop {
        let result = world.serve("EXEC");
        if result.outcome.is_ok() {
            return result
                .written
                .last()
                .is_some_and(|record| record.starts_with("all of"));
        }
    }
}

#[test]
fn every_write_command_has_an_example() {
    let mut missing = BTreeSet::new();
    for spec in command::all() {
        let subcommands = spec.subcommands.iter().map(|sub| (sub.full_name, sub.flags));
        let rows = subcommands.chain(spec.subcommands.is_empty().then_some((spec.name, spec.flags)));
        missing.extend(
            rows.filter(|(_, flags)| flags.contains(Flags::WRITE))
                .map(|(name, _)| name),
        );
    }
    for example in WRITES {
        let words: Vec<&[u8]> = example.split(' ').map(str::as_bytes).collect();
        missing.remove(
            command::resolve(Args::from(words.as_slice()))
                .unwrap()
                .full_name(),
        );
    }
    assert!(missing.is_empty(), "add examples to WRITES for {missing:?}");
}

/// Each example first runs alone, so that the slack of other commands cannot hide a bound that is too small.
#[test]
fn the_bound_covers_each_command() {
    for example in WRITES {
        let mut wrote = false;
        for setup in SETUPS {
            for (stored_bytes, value_bytes) in [(2000, 1), (1, 2000)] {
                let mut world = World::new();
                // DOWNSINCE lowers only the horizon of an outage.
                if example.contains("DOWNSINCE") {
                    world
                        .node
                        .recover_horizon(Horizon::of_adoption(UnixMs::MAX, None));
                }
                world.line(&expand(setup, false, stored_bytes));
                world.store();
                wrote |= exec(&mut world, &[expand(example, false, value_bytes)]);
            }
        }
        assert!(wrote, "{example} never writes; add a matching state to SETUPS");
    }
}

fn lines() -> impl Strategy<Value = Vec<String>> {
    let template = prop_oneof![select(WRITES), select(SETUPS), select(CONTEXT)];
    let line = (template, any::<bool>(), select(&[0, 1, 3000][..]));
    prop::collection::vec(
        line.prop_map(|(template, long_key, bytes)| expand(template, long_key, bytes)),
        0..8,
    )
}

proptest! {
    #![proptest_config(seeded(300))]

    #[test]
    fn the_bound_covers_random_transactions(
        rounds in prop::collection::vec((lines(), 0..15_u64, 0..5_u8), 1..10)
    ) {
        let mut world = World::new();
        for (lines, elapsed_ms, pressure) in rounds {
            world.now += elapsed_ms;
            let just_full = world.node.used_bytes().saturating_sub(1);
            limit(&mut world, if pressure == 0 { just_full } else { 0 }, EvictionPolicy::VolatileTtl);
            exec(&mut world, &lines);
        }
        let replayed = world.state_at(world.node.appended());
        let time = world.node.log_time();
        prop_assert_eq!(digest(replayed.node.keyspace(), time), digest(world.node.keyspace(), time));
    }
}
