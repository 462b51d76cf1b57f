//! Compares IDEM with a naive model. Runs include exact deadline hits, ticks, a full log and restarts with earlier
//! clocks.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::support::{Mode, ResultFiles, World, seeded};

#[derive(Clone, Debug)]
enum ModelAction {
    Begin {
        key: u8,
        fingerprint: u8,
        owner: u8,
        ttl: u64,
    },
    Complete {
        key: u8,
        fingerprint: u8,
        owner: u8,
        result: u8,
    },
    Abort {
        key: u8,
        fingerprint: u8,
        owner: u8,
    },
    Inspect {
        key: u8,
    },
    /// Advance the clock by this many milliseconds.
    Advance(u64),
    /// Advance the clock to within 1 ms of a key's deadline.
    ToDeadline {
        key: u8,
        offset: u64,
    },
    Sync,
    Tick,
    Space(Mode),
    /// Restart from the whole log, with the wall clock set back by `behind` milliseconds.
    Restart {
        behind: u64,
    },
}

fn steps() -> impl Strategy<Value = Vec<ModelAction>> {
    let token = || 0..2_u8;
    let key = || 0..3_u8;
    let step = prop_oneof![
        8 => (key(), token(), token(), 1..40_u64)
            .prop_map(|(key, fingerprint, owner, ttl)| ModelAction::Begin { key, fingerprint, owner, ttl }),
        6 => (key(), token(), token(), token())
            .prop_map(|(key, fingerprint, owner, result)| ModelAction::Complete { key, fingerprint, owner, result }),
        2 => (key(), token(), token()).prop_map(|(key, fingerprint, owner)| ModelAction::Abort { key, fingerprint, owner }),
        2 => key().prop_map(|key| ModelAction::Inspect { key }),
        2 => (0..50_u64).prop_map(ModelAction::Advance),
        4 => (key(), 0..3_u64).prop_map(|(key, offset)| ModelAction::ToDeadline { key, offset }),
        2 => Just(ModelAction::Sync),
        2 => Just(ModelAction::Tick),
        1 => prop_oneof![Just(Mode::Granted), Just(Mode::NoSpace)].prop_map(ModelAction::Space),
        1 => (0..100_u64).prop_map(|behind| ModelAction::Restart { behind }),
    ];
    proptest::collection::vec(step, 1..120)
}

struct Record {
    fingerprint: u8,
    owner: u8,
    deadline: u64,
    result: Option<u8>,
}

/// A direct implementation of the contract's tables.
#[derive(Default)]
struct Model {
    records: BTreeMap<u8, Record>,
    /// The latest deadline that a reply treated as expired.
    revealed_expiry: u64,
}

impl Model {
    fn live(&mut self, key: u8, now: u64) -> Option<&mut Record> {
        let record = self.records.get_mut(&key)?;
        if now < record.deadline {
            return Some(record);
        }
        self.revealed_expiry = self.revealed_expiry.max(record.deadline);
        None
    }

    /// The expected reply. With `full`, writes are refused.
    fn reply(&mut self, step: &ModelAction, now: u64, full: bool) -> String {
        const FULL: &str = "-MISCONF";
        match *step {
            ModelAction::Begin {
                key,
                fingerprint,
                owner,
                ttl,
            } => match self.live(key, now) {
                None if full => FULL.to_owned(),
                None => {
                    self.records.insert(
                        key,
                        Record {
                            fingerprint,
                            owner,
                            deadline: now + ttl,
                            result: None,
                        },
                    );
                    "[\"acquired\"]".to_owned()
                }
                Some(record) if record.fingerprint != fingerprint => "[\"conflict\"]".to_owned(),
                Some(Record { result: None, .. }) => "[\"pending\"]".to_owned(),
                Some(Record {
                    result: Some(result), ..
                }) => format!("[\"completed\" \"{result}\"]"),
            },
            ModelAction::Complete {
                key,
                fingerprint,
                owner,
                result,
            } => match self.live(key, now) {
                Some(record) if (record.fingerprint, record.owner) == (fingerprint, owner) => {
                    match record.result {
                        None if full => FULL.to_owned(),
                        None => {
                            record.result = Some(result);
                            "1".to_owned()
                        }
                        Some(stored) => u8::from(stored == result).to_string(),
                    }
                }
                _ => "0".to_owned(),
            },
            ModelAction::Abort {
                key,
                fingerprint,
                owner,
            } => match self.live(key, now) {
                Some(Record {
                    result: None,
                    fingerprint: f,
                    owner: o,
                    ..
                }) if (*f, *o) == (fingerprint, owner) => {
                    if full {
                        return FULL.to_owned();
                    }
                    self.records.remove(&key);
                    "1".to_owned()
                }
                _ => "0".to_owned(),
            },
            ModelAction::Inspect { key } => match self.live(key, now) {
                None => "nil".to_owned(),
                Some(record) => {
                    let state = if record.result.is_some() {
                        "completed"
                    } else {
                        "pending"
                    };
                    format!(
                        "[\"state\" \"{state}\" \"fingerprint\" \"{}\" \"owner\" \"{}\" \"deadline_ms\" {} \"ttl_ms\" {} \
                         \"result_bytes\" {}]",
                        record.fingerprint,
                        record.owner,
                        record.deadline,
                        record.deadline - now,
                        u8::from(record.result.is_some())
                    )
                }
            },
            _ => unreachable!("no command"),
        }
    }
}

fn line(step: &ModelAction) -> Option<String> {
    Some(match step {
        ModelAction::Begin {
            key,
            fingerprint,
            owner,
            ttl,
        } => format!("IDEM k{key} BEGIN {fingerprint} {owner} {ttl}"),
        ModelAction::Complete {
            key,
            fingerprint,
            owner,
            result,
        } => {
            format!("IDEM k{key} COMPLETE {fingerprint} {owner} {result}")
        }
        ModelAction::Abort {
            key,
            fingerprint,
            owner,
        } => format!("IDEM k{key} ABORT {fingerprint} {owner}"),
        ModelAction::Inspect { key } => format!("IDEM k{key} INSPECT"),
        _ => return None,
    })
}

proptest! {
    #![proptest_config(seeded(400))]

    #[test]
    fn idem_agrees_with_the_model(steps in steps(), reports_stall in any::<bool>(), seals in any::<bool>(), collides in any::<bool>()) {
        let mut world = World::new();
        world.results = ResultFiles::new(if collides { 3 } else { 64 });
        world.log.reports_stall = true;
        world.now = 1000;
        let mut model = Model::default();
        for step in steps {
            match &step {
                ModelAction::Advance(ms) => world.now += ms,
                ModelAction::ToDeadline { key, offset } => {
                    // The server's clock never runs backwards.
                    let deadline = model.records.get(key).map_or(0, |record| record.deadline);
                    world.now = world.now.max((deadline + offset).saturating_sub(1));
                }
                ModelAction::Sync => world.sync(),
                ModelAction::Tick => _ = world.tick(),
                ModelAction::Space(mode) => world.log.mode = *mode,
                ModelAction::Restart { behind } => {
                    let mode = world.log.mode;
                    let log = world.log.prefix(world.node.appended());
                    let wall = world.now.saturating_sub(*behind);
                    let opened = World::open(log, wall);
                    prop_assert_eq!(opened.contents(opened.now()), world.contents(opened.now()), "state equals replay");
                    world = opened;
                    world.results = ResultFiles::new(if collides { 3 } else { 64 });
                    world.log.mode = mode;
                    prop_assert!(world.now >= model.revealed_expiry, "the clock restarts after every revealed expiry");
                }
                command => {
                    world.log.reports_stall = reports_stall || matches!(command, ModelAction::Inspect { .. });
                    let full = world.log.mode == Mode::NoSpace;
                    let now = if full { world.node.log_time().get() } else { world.now };
                    let expected = model.reply(command, now, full);
                    let line = line(command).expect("a command");
                    let result = world.serve(&line);
                    if seals {
                        world.store();
                    }
                    let actual = result.text();
                    let same = if expected == "-MISCONF" { actual.starts_with(&expected) } else { actual == expected };
                    prop_assert!(same, "{} at {}: {} instead of {}", line, now, actual, expected);
                    if !matches!(command, ModelAction::Begin { .. } | ModelAction::Complete { .. } | ModelAction::Abort { .. }) {
                        prop_assert!(result.written.iter().all(|record| record == "clock"));
                    }
                    prop_assert!(result.written.len() <= 1, "one record per transition");
                }
            }
        }
    }
}
