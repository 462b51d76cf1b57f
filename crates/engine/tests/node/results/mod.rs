//! No reply depends on where a record lives. The oracle is a node that never seals, so its table is a plain map.

mod checks;
mod commands;
mod histories;
mod member;
mod model;
mod moves;

use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_wal::storage::sim::SplitMix;

use self::commands::{OTHERS, READERS};
use crate::support::World;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "g"];

pub(crate) fn complete(world: &mut World, key: &str, ttl_ms: u64, result: &str) {
    world.serve(&format!("IDEM {key} BEGIN f o {ttl_ms}"));
    assert_eq!(
        world.serve(&format!("IDEM {key} COMPLETE f o {result}")).text(),
        "1"
    );
}

/// A node whose only key, `a`, has left the table.
pub(crate) fn stored() -> World {
    let mut world = World::new();
    complete(&mut world, "a", 5000, "result");
    world.store();
    assert_eq!(world.node.keyspace().residents(), 0);
    world
}

/// A completed record as an argument of an inline command.
pub(crate) fn packed(result: &str) -> String {
    let mut bytes = Vec::new();
    IdemRecord {
        state: IdemState::Completed,
        fingerprint: b"f",
        owner: b"o",
        result: result.as_bytes(),
        label: Label::NONE,
    }
    .encode(&mut bytes);
    format!("\"{}\"", bytes.escape_ascii())
}

#[allow(
    clippy::disallowed_methods,
    reason = "the tier changes only the number of cases"
)]
fn by_tier<T>(short: T, long: T) -> T {
    if std::env::var_os("IDEM_LONG").is_some() {
        long
    } else {
        short
    }
}

/// `cargo xtask ci search` sets `IDEM_SEED`.
#[expect(clippy::disallowed_methods, reason = "the ban is for the library")]
fn first_seed() -> u64 {
    std::env::var("IDEM_SEED").map_or(0, |seed| seed.parse().expect("IDEM_SEED is a number"))
}

fn pick<T: Copy>(random: &mut SplitMix, all: &[T]) -> T {
    all[random.below(all.len())]
}

/// One or two random commands for `key`. About half of them create or edit an item.
fn lines(random: &mut SplitMix, key: &str) -> Vec<String> {
    let ttl = pick(random, &[100, 500, 1000, 2000, 3000, 4000, 9000, 60_000]);
    let result = random.below(1000);
    // A key has either option. KEEPTTL would give an item the deadline of a kept record, and its file would never expire.
    let (options, keep_ttl) = if key == KEYS[1] {
        ("HOLD 10 KEEP", "")
    } else {
        ("", "KEEPTTL")
    };
    let line = match random.below(12) {
        0 | 1 => {
            return vec![
                format!("IDEM {key} BEGIN f o {ttl} {options}"),
                format!("IDEM {key} COMPLETE f o {result}"),
            ];
        }
        2..5 => format!("SET {key} {} PX {ttl}", packed(&"r".repeat(result))),
        5 => format!(
            "SET {key} {} {}",
            packed("r"),
            pick(random, &["", keep_ttl, "NX EX 3", "XX GET EX 3"])
        ),
        6 => format!("PEXPIRE {key} {}", pick(random, &[0, ttl, ttl])),
        kind => pick(random, if kind < 9 { READERS } else { OTHERS }).replace(" a", &format!(" {key}")),
    };
    // DBSIZE may include expired items, so `Member::check_counts` checks it instead.
    // `Model` reads HORIZON itself. The history begins a record instead, which a later ABORT can release.
    vec![
        line.replace("DBSIZE", "FLUSHDB")
            .replace("HORIZON", &format!("IDEM {key} BEGIN f o {ttl} {options}")),
    ]
}

/// Names the history of a failed test.
struct Context<T: std::fmt::Debug>(T);

impl<T: std::fmt::Debug> Drop for Context<T> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("history: {:?}", self.0);
        }
    }
}
