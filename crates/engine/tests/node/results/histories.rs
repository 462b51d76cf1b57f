//! All short histories of one key, and seeded long histories of a few keys.

use std::collections::BTreeSet;

use idem_engine::Sabotage;
use idem_wal::storage::sim::SplitMix;

use super::member::{Event, Member, Setup};
use super::model::{Model, scan_all, scan_step};
use super::{Context, KEYS, by_tier, complete, first_seed, lines, packed, pick};

#[derive(Clone, Copy, Debug)]
enum ResultAction {
    Put(u64),
    Run(&'static str),
    Events(&'static [Event]),
    /// One step of a slow BEGIN.
    Begin,
    Scan,
    Advance,
    /// Loses this many unsynced records.
    Crash(usize),
}

const STORE: ResultAction = ResultAction::Events(&[Event::Store]);
const STEPS: [ResultAction; 13] = [
    ResultAction::Put(1000),
    ResultAction::Run("DEL a"),
    ResultAction::Run("PEXPIRE a 3000"),
    ResultAction::Run("PERSIST a"),
    ResultAction::Run("FLUSHDB"),
    ResultAction::Events(&[Event::Seal]),
    ResultAction::Events(&[
        Event::Sync,
        Event::Tick,
        Event::Index,
        Event::Merge,
        Event::Release(0),
    ]),
    ResultAction::Events(&[Event::Compact(0); 3]),
    ResultAction::Events(&[Event::Snapshot(1000); 2]),
    ResultAction::Begin,
    ResultAction::Advance,
    ResultAction::Crash(0),
    ResultAction::Crash(1),
];

fn run_all(prefix: &[ResultAction]) {
    let depth = by_tier(3, 4);
    for number in 0..STEPS.len().pow(depth) {
        let rest = (0..depth).map(|digit| STEPS[number / STEPS.len().pow(digit) % STEPS.len()]);
        let steps = Context(Vec::from_iter(prefix.iter().copied().chain(rest)));
        let mut model = Model::new(Setup::new(number as u64), &KEYS[..1]);
        for step in &steps.0 {
            match *step {
                ResultAction::Put(ttl) => model.run(vec![format!("SET a {} PX {ttl}", packed("r"))]),
                ResultAction::Run(line) => model.run(vec![line.to_owned()]),
                ResultAction::Events(events) => events.iter().for_each(|event| model.primary.handle(*event)),
                ResultAction::Begin => model.step(1, || vec!["IDEM a BEGIN f o 1000".to_owned()]),
                ResultAction::Scan => model.scan(),
                ResultAction::Advance => model.advance(1500),
                ResultAction::Crash(lost) => model.crash(0, lost),
            }
        }
        model.finish();
    }
}

#[test]
#[ignore = "slow"]
fn all_short_histories_of_an_item_in_the_table() {
    run_all(&[ResultAction::Put(1500)]);
}

#[test]
#[ignore = "slow"]
fn all_short_histories_of_an_item_in_a_file_during_a_load_and_a_scan() {
    run_all(&[
        ResultAction::Put(9000),
        STORE,
        ResultAction::Put(1500),
        STORE,
        ResultAction::Begin,
        ResultAction::Scan,
    ]);
}

/// A few commands, or a transaction.
fn script(random: &mut SplitMix, keys: &[&str]) -> Vec<String> {
    let some = |random: &mut SplitMix| match (random.below(12), pick(random, keys)) {
        (0, _) => vec![format!("SELECT {}", pick(random, &[0, 0, 0, 1, 1, 99]))],
        (_, key) => lines(random, key),
    };
    if random.below(4) > 0 {
        return some(random);
    }
    let mut script = Vec::from_iter((random.below(2) == 0).then(|| format!("WATCH {}", pick(random, keys))));
    script.push("MULTI".to_owned());
    (0..=random.below(6)).for_each(|_| script.extend(some(random)));
    script.push("EXEC".to_owned());
    script
}

fn run_seeded(setup: Setup) {
    let _context = Context(setup);
    let random = &mut SplitMix(setup.seed);
    let keys = &KEYS[..pick(random, &[2, 3, 6])];
    let mut model = Model::new(setup, keys);
    for _ in 0..pick(random, &[100, 200, 600]) {
        match random.below(100) {
            0..14 => model.run(script(random, keys)),
            14..32 => model.step(pick(random, &[1, 1, 1, 2]), || script(random, keys)),
            32..68 => model.primary.handle(Event::random(random)),
            68..80 => {
                model.replica.follow(&model.primary);
                model.replica.handle(Event::random(random));
            }
            80..88 => model.scan(),
            88..94 => model.advance(pick(random, &[1, 99, 100, 500, 500, 2000])),
            94..98 => model.check_dependencies(),
            98 => model.check(),
            _ if random.below(4) == 0 => model.replica.crash(random.below(3)),
            _ => model.crash(random.below(3), random.below(5)),
        }
    }
    model.finish();
}

#[test]
#[ignore = "slow"]
fn seeded_histories_agree_with_the_oracle() {
    (first_seed()..)
        .take(by_tier(150, 800))
        .map(Setup::new)
        .for_each(run_seeded);
}

#[test]
#[should_panic(expected = "wrong reply")]
fn the_model_catches_a_release_before_the_index() {
    (0..50).for_each(|seed| {
        run_seeded(Setup {
            sabotage: Sabotage::ReleaseBeforeIndex,
            ..Setup::new(seed)
        })
    });
}

#[test]
#[should_panic(expected = "wrong ")]
fn the_model_catches_a_lost_tombstone() {
    (0..50).for_each(|seed| {
        run_seeded(Setup {
            sabotage: Sabotage::LostTombstone,
            ..Setup::new(seed)
        })
    });
}

#[test]
fn a_scan_misses_no_key_in_files_of_several_blocks() {
    for seed in (0..by_tier(8, 200)).step_by(2) {
        let (_context, random, [mut member, _]) =
            (Context(seed), &mut SplitMix(seed), Member::pair(Setup::new(seed)));
        let keys: Vec<_> = (100..900).map(|n| n.to_string()).collect();
        for span in keys.chunks(390) {
            member.handle(Event::Store);
            span.iter()
                .for_each(|key| complete(&mut member.world, key, 9000, "r"));
        }
        let mut cursor = "0".to_owned();
        let mut seen = BTreeSet::from_iter(scan_step(&mut member.world, &mut cursor));
        for _ in 0..200 {
            if cursor == "0" {
                break;
            }
            let edit = pick(random, &["PERSIST $", "PEXPIRE $ 5000", "SET $ v"]);
            member
                .world
                .serve(&edit.replace('$', &keys[random.below(keys.len())]));
            member.handle(Event::random(random));
            seen.extend(scan_step(&mut member.world, &mut cursor));
        }
        while cursor != "0" {
            seen.extend(scan_step(&mut member.world, &mut cursor));
        }
        assert_eq!(Vec::from_iter(seen), keys);
        assert_eq!(scan_all(&mut member.world), keys);
    }
}
