//! Goal: no order of events loses a write, gives a slot two owners, or leaves it without one.
//!
//! Method: a complete search over two real [`Machine`]s that move one slot with one key back and forth.
//!
//! * A shard is its committed log, and the states after each uncommitted record. A failover keeps any prefix of those.
//!   The rest can return with the next failover, until the new primary has committed its EpochStart.
//! * A message stays in the network for ever, so it can be lost, late or repeated. A deposed primary thus acts at any time.
//! * A transfer can fail at any moment.
//!
//! `IDEM_EXHAUSTIVE=1` selects bounds with up to 8.5 million worlds. Random walks over the same events go further still.
//!
//! Each [`Fault`] breaks one rule from outside the machine, and the search must notice.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use hashbrown::HashTable;
use idem_protocol::shard::{Change, Layout, MoveId, MoveStep, Ownership, ShardId, SlotSet};
use idem_protocol::{ClusterId, Epoch, Lsn};
use idem_shard::{Facts, Machine, Request, ShardLog, Stage};

type FastHash = BuildHasherDefault<ahash::AHasher>;

const IDS: [ShardId; 2] = [ClusterId([0; 16]), ClusterId([1; 16])];
const SLOT: u16 = 0;
/// Each world takes about 500 bytes.
const WORLDS_MAX: usize = 10_000_000;
const WALKS: u64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A primary announces this record before its commit.
    EarlyAnnouncement(Change),
    /// A new primary counts its inherited log as committed.
    TrustsInheritedLog,
    /// A deposed primary's record counts as the newest.
    OldRecordCounts,
    /// The target takes the keys of any move.
    KeysOfAnyMove,
    /// The source serves the slot after its last keys.
    NoPause,
}

/// A log up to some record.
#[derive(Clone, PartialEq, Eq)]
struct Log {
    record: Arc<Ownership>,
    /// The number of writes to the key that this log has, or 0 without the key.
    value: u8,
    end: u64,
}

/// Most of a record is its layout, which is slow to hash and seldom the only difference.
impl Hash for Log {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.record.lsn, self.record.change, self.value, self.end).hash(state);
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Shard {
    committed: Log,
    tail: Vec<Log>,
    /// The entries of `tail` up to the EpochStart. They commit together.
    inherited: usize,
    lost_tail: Vec<Log>,
    machine: Machine,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Message {
    Hint(Arc<Ownership>),
    Start(MoveId),
    /// `Keys` and `End`. A link delivers them in order.
    Keys(MoveId, u8),
}

/// Shards and messages are numbers, so that millions of worlds fit into memory.
#[derive(Clone, PartialEq, Eq, Hash)]
struct World {
    shards: [u32; 2],
    /// The messages for each shard, sorted.
    network: [Vec<u32>; 2],
    acknowledged: u8,
    moves: u8,
    writes: u8,
    failovers: u8,
}

/// Numbers values in the order of their first appearance.
struct Numbers<T> {
    values: Vec<Rc<T>>,
    /// Each number with the hash of its value, so that no value is hashed twice.
    numbers: HashTable<(u64, u32)>,
}

impl<T: Eq + Hash> Numbers<T> {
    fn new() -> Self {
        Numbers {
            values: Vec::new(),
            numbers: HashTable::new(),
        }
    }

    fn of(&mut self, value: T) -> u32 {
        let hash = FastHash::default().hash_one(&value);
        let is_equal =
            |&(other, number): &(u64, u32)| other == hash && *self.values[number as usize] == value;
        if let Some(&(_, number)) = self.numbers.find(hash, is_equal) {
            return number;
        }
        let number = u32::try_from(self.values.len()).unwrap();
        self.values.push(Rc::new(value));
        self.numbers
            .insert_unique(hash, (hash, number), |&(hash, _)| hash);
        number
    }

    fn get(&self, number: u32) -> Rc<T> {
        Rc::clone(&self.values[number as usize])
    }
}

impl Shard {
    fn newest(&self) -> &Log {
        self.tail.last().unwrap_or(&self.committed)
    }

    fn append(&mut self, record: Option<Ownership>, value: u8) {
        // Only Ownership records take space here. Otherwise each order of the other records would give other ids.
        let end = self.newest().end + u64::from(record.is_some());
        let record = record.map_or_else(|| Arc::clone(&self.newest().record), Arc::new);
        self.tail.push(Log { record, value, end });
    }

    fn facts(&self) -> Facts<'static> {
        Facts {
            appended: Lsn::new(self.newest().end),
            move_has_keys: self.newest().value > 0,
            ..Facts::default()
        }
    }

    fn step(&self) -> Option<MoveStep> {
        self.newest().record.open.as_ref().map(|open| open.step)
    }

    fn observe(&mut self, fault: Option<Fault>) {
        let is_trusting = fault == Some(Fault::TrustsInheritedLog) && self.tail.len() == self.inherited;
        let newest = self.newest().clone();
        self.machine.observe(ShardLog {
            record: Some(&newest.record),
            epoch: Some(Epoch::default()),
            appended: Lsn::new(newest.end),
            committed: Lsn::new(if is_trusting {
                newest.end
            } else {
                self.committed.end
            }),
        });
    }
}

/// One event on one shard.
#[derive(Clone)]
struct Outcome {
    name: &'static str,
    shard: u32,
    sent: Vec<u32>,
    acknowledged: u8,
}

struct Search {
    fault: Option<Fault>,
    shards: Numbers<Shard>,
    messages: Numbers<Message>,
    /// The events of a shard, without or with a message. Many worlds share them.
    known: HashMap<(u32, Option<u32>), Rc<[Outcome]>, FastHash>,
}

impl Search {
    fn outcomes(&mut self, number: u32, message: Option<u32>) -> Rc<[Outcome]> {
        if let Some(known) = self.known.get(&(number, message)) {
            return Rc::clone(known);
        }
        let before = self.shards.get(number);
        let fault = self.fault;
        let mut events = Vec::new();
        let mut event = |name, change: &dyn Fn(&mut Shard) -> Option<Option<Message>>| {
            let mut after = Shard::clone(&before);
            events.extend(change(&mut after).map(|sent| (name, after, sent)));
        };
        match message {
            Some(message) => receive(&before, &self.messages.get(message), fault, &mut event),
            None => act(&before, fault, &mut event),
        }
        let outcomes = events.into_iter().map(|(name, mut shard, sent)| {
            shard.observe(fault);
            let newest = &shard.newest().record;
            let early = Some(newest).filter(|record| fault == Some(Fault::EarlyAnnouncement(record.change)));
            let committed = if name == "commit" {
                &before.tail[..before.inherited.max(1)]
            } else {
                &[]
            };
            // A real primary skips some committed records. The network can lose them anyway.
            let hints = committed
                .iter()
                .map(|log| &log.record)
                .chain(shard.machine.announced())
                .chain(early);
            let hints = hints.cloned().map(Message::Hint);
            let served = committed.iter().filter(|log| log.record.owned.contains(SLOT));
            Outcome {
                name,
                sent: hints
                    .chain(sent)
                    .map(|message| self.messages.of(message))
                    .collect(),
                acknowledged: served.map(|log| log.value).max().unwrap_or(0),
                shard: self.shards.of(shard),
            }
        });
        let outcomes: Rc<[Outcome]> = outcomes.collect();
        self.known.insert((number, message), Rc::clone(&outcomes));
        outcomes
    }

    fn successors(&mut self, world: &World) -> Vec<(&'static str, World)> {
        let mut successors = Vec::new();
        for me in 0..2 {
            for message in world.network[me].iter().copied().map(Some).chain([None]) {
                for outcome in self.outcomes(world.shards[me], message).iter() {
                    if outcome.name == "failover" && world.failovers == 0 {
                        continue;
                    }
                    let mut next = world.clone();
                    let budget = match outcome.name {
                        "Moving" => &mut next.moves,
                        "write" => &mut next.writes,
                        "failover" => &mut next.failovers,
                        _ => &mut 1,
                    };
                    let Some(left) = budget.checked_sub(1) else {
                        continue;
                    };
                    *budget = left;
                    next.shards[me] = outcome.shard;
                    for message in &outcome.sent {
                        if let Err(index) = next.network[1 - me].binary_search(message) {
                            next.network[1 - me].insert(index, *message);
                        }
                    }
                    next.acknowledged = next.acknowledged.max(outcome.acknowledged);
                    if next.failovers == 0 {
                        self.forget_old_hints(&mut next);
                    }
                    successors.push((outcome.name, next));
                }
            }
        }
        successors
    }

    /// Without a further failover, a machine ignores for ever the hints that it ignores now.
    fn forget_old_hints(&mut self, world: &mut World) {
        for (shard, network) in world.shards.into_iter().zip(&mut world.network) {
            network.retain(|message| {
                !matches!(*self.messages.get(*message), Message::Hint(_))
                    || !self.outcomes(shard, Some(*message)).is_empty()
            });
        }
    }

    fn violation(&self, world: &World) -> Option<&'static str> {
        let logs = world.shards.map(|shard| self.shards.get(shard));
        match Vec::from_iter(
            logs.iter()
                .filter(|shard| shard.committed.record.owned.contains(SLOT)),
        )[..]
        {
            [_, _] => Some("two owners"),
            [owner] if owner.committed.value < world.acknowledged => Some("an acknowledged write is lost"),
            _ => None,
        }
    }

    fn is_settled(&self, world: &World) -> bool {
        let shards = world.shards.map(|shard| self.shards.get(shard));
        shards
            .iter()
            .all(|shard| shard.tail.is_empty() && shard.step().is_none())
            && shards
                .iter()
                .any(|shard| shard.committed.record.owned.contains(SLOT))
    }
}

type Event<'a> = &'a mut dyn FnMut(&'static str, &dyn Fn(&mut Shard) -> Option<Option<Message>>);

/// The events that need no message. A closure returns `None` if its event is impossible.
fn act(before: &Shard, fault: Option<Fault>, event: Event<'_>) {
    let transfer = before.machine.transfer();
    let value = before.newest().value;
    let me = before.committed.record.shard;
    let stage = transfer.map(|transfer| transfer.stage);
    event("commit", &|shard| {
        let count = std::mem::take(&mut shard.inherited).max(1);
        shard.committed = shard.tail.get(count - 1)?.clone();
        shard.tail.drain(..count);
        shard.lost_tail.clear();
        Some(None)
    });
    for tail in [&before.tail, &before.lost_tail] {
        for surviving in 0..=tail.len() {
            event("failover", &|shard| {
                shard.lost_tail = std::mem::replace(&mut shard.tail, tail[..surviving].to_vec());
                shard.append(None, shard.newest().value);
                shard.inherited = shard.tail.len();
                shard.machine = Machine::default();
                Some(None)
            });
        }
    }
    event("write", &|shard| {
        let is_open = stage != Some(Stage::Paused) || fault == Some(Fault::NoPause);
        (shard.machine.view(me)?.owned.contains(SLOT) && is_open).then(|| shard.append(None, value + 1))?;
        Some(None)
    });
    event("Moving", &|shard| {
        let request = Request::Move(IDS[usize::from(me == IDS[0])], SlotSet::from_iter([SLOT]));
        let record = shard.machine.request(&request, shard.facts()).ok()??;
        shard.append(Some(record), value);
        Some(None)
    });
    event("link", &|shard| {
        let id = transfer?.id;
        shard
            .machine
            .finish_stage(id, Stage::Opening)
            .then_some(Some(Message::Start(id)))
    });
    event("record", &|shard| {
        shard.append(Some(shard.machine.next_record(shard.facts())?), value);
        Some(None)
    });
    event("pause", &|shard| {
        let id = transfer?.id;
        shard
            .machine
            .finish_stage(id, Stage::Sending)
            .then_some(Some(Message::Keys(id, value)))
    });
    event("transfer fails", &|shard| {
        transfer.map(|_| shard.machine.abandon_transfer()).map(|()| None)
    });
    event("remove keys", &|shard| {
        let is_leftover = shard.step() == Some(MoveStep::Importing) && stage == Some(Stage::Offered);
        (value > 0 && (is_leftover || shard.step() == Some(MoveStep::Cleaning)))
            .then(|| shard.append(None, 0))?;
        Some(None)
    });
    event("ready", &|shard| {
        (value == 0 && shard.machine.finish_stage(transfer?.id, Stage::Offered)).then_some(None)
    });
}

fn receive(before: &Shard, message: &Message, fault: Option<Fault>, event: Event<'_>) {
    let other = IDS[usize::from(before.committed.record.shard == IDS[0])];
    match message {
        Message::Hint(record)
            if fault == Some(Fault::OldRecordCounts) && record.change == Change::Created =>
        {
            let forged = Arc::new(Ownership {
                lsn: Lsn::new(1000),
                ..Ownership::clone(record)
            });
            // Only a new primary lacks a newer record.
            event("old hint", &|shard| {
                (shard.inherited > 0 && shard.machine.hear(&forged)).then_some(None)
            });
        }
        Message::Hint(record) => event("hint", &|shard| shard.machine.hear(record).then_some(None)),
        Message::Start(id) => event("start", &|shard| {
            shard.machine.offer(other, *id).ok().map(|()| None)
        }),
        Message::Keys(id, value) => event("keys", &|shard| {
            let id = if fault == Some(Fault::KeysOfAnyMove) {
                shard.machine.transfer()?.id
            } else {
                *id
            };
            shard
                .machine
                .finish_stage(id, Stage::Receiving)
                .then(|| shard.append(None, *value))?;
            Some(None)
        }),
    }
}

/// The world after the creation of the shards.
fn start(fault: Option<Fault>, [moves, writes, failovers]: [u8; 3]) -> (Search, World) {
    let mut search = Search {
        fault,
        shards: Numbers::new(),
        messages: Numbers::new(),
        known: HashMap::default(),
    };
    let layout = Layout::new(IDS.map(|id| (id, Vec::new())).to_vec());
    let shards = IDS.map(|id| {
        let owned = layout.slots.slots_of(id);
        let record = Arc::new(Ownership {
            owned,
            ..Ownership::new(id, Change::Created, layout.clone())
        });
        let committed = Log {
            record,
            value: 0,
            end: 1,
        };
        let (tail, lost_tail, machine) = Default::default();
        let mut shard = Shard {
            committed,
            tail,
            inherited: 0,
            lost_tail,
            machine,
        };
        shard.observe(None);
        shard
    });
    let hint_of = |shard: &Shard| Message::Hint(Arc::clone(&shard.committed.record));
    let network = [1, 0].map(|sender| vec![search.messages.of(hint_of(&shards[sender]))]);
    let shards = shards.map(|shard| search.shards.of(shard));
    let world = World {
        shards,
        network,
        acknowledged: 0,
        moves,
        writes,
        failovers,
    };
    (search, world)
}

/// Returns the number of worlds, or a violation with the shortest way to it.
fn search(fault: Option<Fault>, bounds: [u8; 3]) -> Result<usize, String> {
    let ((mut search, first), mut worlds) = (start(fault, bounds), Numbers::new());
    worlds.of(first);
    let mut parents = vec![("", 0)];
    let mut sources = vec![Vec::new()];
    let trace = |parents: &[(&str, u32)], mut at: u32| {
        let steps = std::iter::from_fn(|| {
            (at > 0)
                .then(|| parents[at as usize])
                .inspect(|(_, parent)| at = *parent)
        });
        Vec::from_iter(Vec::from_iter(steps).into_iter().rev().map(|(name, _)| name)).join(", ")
    };
    let mut at = 0;
    let mut settled = Vec::new();
    while (at as usize) < parents.len() {
        assert!(parents.len() < WORLDS_MAX, "the search is too large");
        let world = worlds.get(at);
        if let Some(violation) = search.violation(&world) {
            return Err(format!("{violation}: {}", trace(&parents, at)));
        }
        settled.extend(search.is_settled(&world).then_some(at));
        for (name, next) in search.successors(&world) {
            let next = worlds.of(next) as usize;
            if next == parents.len() {
                parents.push((name, at));
                sources.push(Vec::new());
            }
            sources[next].extend((name != "failover").then_some(at));
        }
        at += 1;
    }
    // Without further failovers, every world must lead to one owner and no open move.
    let mut can_settle = vec![false; parents.len()];
    while let Some(world) = settled.pop() {
        if !std::mem::replace(&mut can_settle[world as usize], true) {
            settled.append(&mut sources[world as usize]);
        }
    }
    match (0..at).find(|world| !can_settle[*world as usize]) {
        Some(stuck) => Err(format!("the move never ends: {}", trace(&parents, stuck))),
        None => Ok(parents.len()),
    }
}

/// Follows random events until the last move has ended. Returns how often the slot changed its owner.
fn walk(fault: Option<Fault>, bounds: [u8; 3], seed: u64) -> Result<usize, String> {
    let ((mut search, mut world), mut trace) = (start(fault, bounds), Vec::new());
    let random =
        |input: (usize, &str, usize)| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, input));
    let mut owner = 0;
    let mut changes = 0;
    while world.moves > 0 || !search.is_settled(&world) {
        // Each kind of event draws one number, so that many old hints do not crowd out the others. Faults are rare.
        let rank = |(index, (name, _)): &(usize, (&str, World))| {
            let is_rare = matches!(*name, "failover" | "transfer fails" | "write");
            let is_skipped = is_rare && random((trace.len(), name, usize::MAX)) % 6 > 0;
            (
                is_skipped,
                random((trace.len(), name, 0)),
                random((trace.len(), "", *index)),
            )
        };
        let events = search
            .successors(&world)
            .into_iter()
            .filter(|(_, next)| *next != world);
        let Some((_, (name, next))) = events
            .enumerate()
            .min_by_key(rank)
            .filter(|_| trace.len() < 10_000)
        else {
            return Err(format!("the move never ends: {}", trace.join(", ")));
        };
        trace.push(name);
        world = next;
        if let Some(violation) = search.violation(&world) {
            return Err(format!("{violation}: {}", trace.join(", ")));
        }
        if search
            .shards
            .get(world.shards[1 - owner])
            .committed
            .record
            .owned
            .contains(SLOT)
        {
            owner = 1 - owner;
            changes += 1;
        }
    }
    Ok(changes)
}

#[expect(clippy::disallowed_methods, reason = "the ban is for the library")]
fn is_set(variable: &str) -> bool {
    std::env::var(variable).is_ok_and(|value| value == "1")
}

/// `cargo xtask ci search` sets `IDEM_SEED`.
#[expect(clippy::disallowed_methods, reason = "the ban is for the library")]
fn first_seed() -> u64 {
    std::env::var("IDEM_SEED").map_or(0, |seed| seed.parse().expect("IDEM_SEED is a number"))
}

#[test]
fn no_order_of_events_loses_a_write_or_a_slot() {
    let small = [[1, 1, 1], [2, 1, 0]];
    let large = [[1, 1, 2], [2, 1, 1]];
    for bounds in if is_set("IDEM_EXHAUSTIVE") { large } else { small } {
        eprintln!(
            "{bounds:?} moves, writes and failovers: {} worlds",
            search(None, bounds).unwrap()
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_search_notices_each_broken_rule() {
    for (fault, bounds) in [
        (Fault::EarlyAnnouncement(Change::Received), [1, 1, 1]),
        (Fault::EarlyAnnouncement(Change::Given), [1, 1, 1]),
        (Fault::EarlyAnnouncement(Change::Owned), [1, 1, 1]),
        (Fault::TrustsInheritedLog, [1, 1, 2]),
        (Fault::OldRecordCounts, [1, 1, 1]),
        (Fault::KeysOfAnyMove, [2, 1, 0]),
        (Fault::NoPause, [1, 1, 0]),
    ] {
        assert!(search(Some(fault), bounds).is_err(), "{fault:?}");
        // Walks seldom have the two failovers in a row that this fault needs.
        let is_noticed = |seed| walk(Some(fault), [5, 4, 5], seed).is_err();
        assert!(
            fault == Fault::TrustsInheritedLog || (0..WALKS).any(is_noticed),
            "{fault:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_random_order_of_several_moves_and_failovers_loses_a_write_or_a_slot() {
    let seeds = if is_set("IDEM_LONG") { 5 * WALKS } else { WALKS };
    for bounds in [[2, 1, 2], [5, 4, 5]] {
        let changes = |seed| {
            walk(None, bounds, seed).unwrap_or_else(|error| panic!("{bounds:?}, seed {seed}: {error}"))
        };
        let returns = (0..seeds)
            .filter(|offset| changes(first_seed() + offset) >= 2)
            .count();
        eprintln!("{bounds:?}: the slot moved there and back in {returns} of {seeds} walks");
        assert!(returns > 0);
    }
}
